//! The check that `afterimage test --server` runs on each crash state of the workload in `run.rs`.
//! The store must hold every step that the workload printed as durable, and may hold part of the
//! next. `model.rs` computes the allowed states.

use std::io::BufRead;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use afterimage_engine::Index;
use afterimage_engine::store::{Report, Store};
use afterimage_engine::threads::Threads;

use crate::model::{Model, entry, machine};
use crate::run::append;
use crate::{Result, open};

/// Answers each line `DIR<TAB>ACKS` with `ok` or an error. `ACKS` is a file with the step numbers
/// printed before the crash. `mode` is `direct` or `buffered`.
pub fn serve(mode: &str, also_write: bool) -> Result<()> {
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let (dir, acks) = line.split_once('\t').ok_or("expected DIR<TAB>ACKS")?;
        let printed = std::fs::read_to_string(acks)?;
        let promised = printed.lines().last().map_or(Ok(0), str::parse)?;
        let checked = catch_unwind(AssertUnwindSafe(|| {
            check(mode, Path::new(dir), promised, also_write)
        }));
        match checked {
            Ok(Ok(())) => println!("ok"),
            Ok(Err(error)) => println!("{}", error.to_string().replace('\n', " ")),
            Err(_) => println!("panic"),
        }
    }
    Ok(())
}

fn check(mode: &str, dir: &Path, promised: u64, also_write: bool) -> Result<()> {
    let mut model = Model::default();
    for number in 1..=promised {
        model = model.after(model.next(number));
    }
    // The crash may have interrupted this step. `during` lists the states that it passes through.
    let step = model.next(promised + 1);

    let log = dir.join("log");
    let (store, report) = open(mode, &log).map_err(|error| format!("opening: {error}"))?;
    let found = read(&store, &report)?;
    let possible = model
        .during(step)
        .into_iter()
        .find(|state| is_same(state, &found, &report));
    let Some(mut state) = possible else {
        return Err(format!(
            "after step {promised} there is term {}, a snapshot to {} and a log of {}..{}, in {step:?}",
            found.term, found.snapshot, report.first_index, report.last_index,
        )
        .into());
    };

    if !also_write {
        return Ok(());
    }

    // The recovered store must accept new entries, and still have them after a reopen.
    let threads = Threads::start(store)?;
    state.term += 1;
    state.log.extend([state.term; 2]);
    append(&threads, Some(state.hard_state()), state.tail(2))?;
    threads.close()?;
    let (store, report) = open(mode, &log).map_err(|error| format!("opening again: {error}"))?;
    if is_same(&state, &read(&store, &report)?, &report) {
        Ok(())
    } else {
        Err("what was written after the crash is not there at the next start".into())
    }
}

/// The number of the last step, up to `steps_max`, that the store may be in the middle of, and
/// whether it has that step's snapshot already.
pub fn position(store: &Store, report: &Report, steps_max: u64) -> Result<(u64, bool)> {
    let found = read(store, report)?;
    let (mut model, mut position) = (Model::default(), None);
    for number in 1..=steps_max {
        let step = model.next(number);
        let states = model.during(step);
        if states.iter().any(|state| is_same(state, &found, report)) {
            position = Some((number, found.snapshot > model.snapshot));
        }
        model = model.after(step);
    }
    Ok(position.ok_or("the store is in no state of the workload")?)
}

/// Reads the store into a model, and verifies its data. The terms of purged entries are 0.
fn read(store: &Store, report: &Report) -> Result<Model> {
    let mut log = vec![0; report.first_index.0 as usize - 1];
    for index in report.first_index.0..=report.last_index.0 {
        let found = store.entry(Index(index))?;
        if found != entry(index, found.term.0) {
            return Err(format!("entry {index} has other bytes").into());
        }
        log.push(found.term.0);
    }
    let snapshot = report.snapshot.as_ref().map_or(0, |meta| meta.last_index.0);
    if let Some(reader) = store.open_snapshot()? {
        let mut data = Vec::new();
        while data.len() < reader.data_len() as usize {
            data.extend(reader.read(data.len() as u64)?);
        }
        if data != machine(snapshot) {
            return Err(format!("the snapshot to {snapshot} has other bytes").into());
        }
    }
    Ok(Model {
        term: report.hard_state.term.0,
        log,
        snapshot,
    })
}

/// Compares all but the purged entries, which the snapshot must cover.
fn is_same(state: &Model, found: &Model, report: &Report) -> bool {
    let purged = report.first_index.0 as usize - 1;
    state.hard_state() == report.hard_state
        && state.snapshot == found.snapshot
        && purged as u64 <= found.snapshot
        && state.log.len() == found.log.len()
        && state.log[purged..] == found.log[purged..]
}
