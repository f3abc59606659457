//! `case-engine run`: the workload that is recorded. It runs the steps of `model.rs` on a store,
//! and prints each step's number once it is durable. After a crash, `check.rs` checks these steps.

use std::path::Path;

use afterimage_engine::store::Batch;
use afterimage_engine::threads::Threads;
use afterimage_engine::{Entry, HardState, Index};

use crate::check::position;
use crate::model::{Model, Step, machine};
use crate::{Result, open};

/// Runs `count` steps, from the one that an earlier run has not finished: `--faults` restarts the
/// workload. `mode` chooses the kind of I/O: `direct` or `buffered`.
pub fn run(mode: &str, count: u64) -> Result<()> {
    let start = || Result::Ok(Threads::start(open(mode, Path::new("log"))?.0)?);
    let (store, report) = open(mode, Path::new("log"))?;
    let (first, has_snapshot) = position(&store, &report, 2 * count + 1)?;
    let mut threads = Threads::start(store)?;
    let mut model = Model::default();
    for number in 1..first + count {
        let mut step = model.next(number);
        model = model.after(step);
        match step {
            _ if number < first => continue,
            Step::SnapshotBeside(entries) if number == first && has_snapshot => {
                step = Step::Append(entries);
            }
            _ => (),
        }
        if let Step::Reopen = step {
            threads.close()?;
            threads = start()?;
        } else {
            carry_out(&threads, step, &model)?;
        }
        println!("{number}");
    }
    Ok(threads.close()?)
}

/// Runs one step. `after` is the model after the step, and so has the entries to append.
fn carry_out(threads: &Threads, step: Step, after: &Model) -> Result<()> {
    match step {
        Step::Append(count) => append(threads, None, after.tail(count))?,
        Step::Replace { by, .. } => {
            append(threads, Some(after.hard_state()), after.tail(by))?;
        }
        Step::Together(count) => std::thread::scope(|scope| {
            let mut callers = Vec::new();
            for entry in after.tail(count) {
                let ticket = threads.append(Batch::from(vec![entry]))?;
                callers.push(scope.spawn(move || threads.wait(ticket)));
            }
            for caller in callers {
                caller.join().map_err(|_| "a caller panicked")??;
            }
            Result::Ok(())
        })?,
        Step::Unsynced(count) => {
            for entry in after.tail(count) {
                threads.append_unsynced(vec![entry])?;
            }
            threads.sync()?;
        }
        Step::Truncate(_) => {
            let ticket = threads.truncate_suffix(Index(after.last() + 1))?;
            threads.wait(ticket)?;
        }
        Step::SnapshotBeside(count) => std::thread::scope(|scope| {
            let data = std::io::Cursor::new(machine(after.snapshot));
            let save = scope.spawn(|| threads.save_snapshot(after.meta(), Box::new(data)));
            for entry in after.tail(count) {
                append(threads, None, vec![entry])?;
            }
            save.join().map_err(|_| "saving the snapshot panicked")??;
            Result::Ok(())
        })?,
        Step::Reopen => (),
    }
    // Committed entries are final, so the hint stays behind those that later steps may replace.
    threads.hint_commit(Index(after.last().saturating_sub(3)));
    Ok(())
}

/// Appends a batch, and waits until it is durable.
pub fn append(threads: &Threads, hard_state: Option<HardState>, entries: Vec<Entry>) -> Result<()> {
    let ticket = threads.append(Batch {
        hard_state,
        entries,
    })?;
    Ok(threads.wait(ticket)?)
}
