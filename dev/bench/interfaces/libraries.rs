//! `libraries INTERFACE SIZE correct|broken` tests a program through one of the libraries, for `run`
//! to time. It prints the result, and ends with status 1 after a finding.

#[rustfmt::skip]
#[path = "../../../examples/journal/src/lib.rs"]
mod journal;
#[path = "../../../examples/register/tests/register/mod.rs"]
mod register;

use std::io::Write;
use std::process::ExitCode;
use std::sync::Mutex;
use std::{env, fs, thread};

use afterimage_disk::explore::{Explore, Outcome};
use afterimage_disk::std_fs;
use afterimage_sim::Campaign;

use crate::journal::Journal;
use crate::register::Register;

const RECORD_BYTES: usize = 100;
/// By default the search has a budget of work, which would hide the growth.
const SCHEDULES: u64 = 30;

fn main() -> ExitCode {
    let args = Vec::from_iter(env::args().skip(1));
    let [interface, size, variant] = &args[..] else {
        eprintln!("`just bench-interfaces` runs this program");
        return ExitCode::from(2);
    };
    let size = size.parse().expect("the size is a number");
    let is_broken = variant == "broken";
    let has_finding = match interface.as_str() {
        "explore" => explore(size, 1, is_broken),
        "explore-batch" => explore(1, size, is_broken),
        "threads" => threads(size, is_broken),
        "campaign" => campaign(size, is_broken),
        other => panic!("no interface {other}"),
    };
    ExitCode::from(u8::from(has_finding))
}

/// A log that acknowledges each batch. The broken log does not sync its last batch.
fn explore(batches: usize, records_per_batch: usize, is_broken: bool) -> bool {
    let batch = |number: usize| vec![number as u8 | 1; records_per_batch * RECORD_BYTES];
    let explored = Explore::new().jobs(1).no_later_saves(true).run(
        |_, acks| {
            let mut log = std_fs::File::create("log")?;
            std_fs::File::open(".")?.sync_all()?;
            for number in 0..batches {
                for record in batch(number).chunks(RECORD_BYTES) {
                    log.write_all(record)?;
                }
                if !is_broken || number + 1 < batches {
                    log.sync_data()?;
                }
                acks.ack(number);
            }
            Ok(())
        },
        |_, acked| {
            let found = std_fs::read("log").unwrap_or_default();
            let last = acked.last().map_or(Vec::new(), |number| batch(*number));
            let end = acked.len() * last.len();
            require(found.get(end - last.len()..end) == Some(&last))
        },
    );
    println!("{explored}");
    explored.failure.is_some()
}

/// Two threads commit to the tutorial's journal. Its race needs commits that overlap.
fn threads(commits_per_thread: usize, is_broken: bool) -> bool {
    let mount = afterimage_libc::mount("/sim");
    let search = mount.schedule_threads(Explore::new().jobs(1));
    let explored = search.schedules(SCHEDULES).run(
        |_, acks| {
            let journal = Journal::create("/sim".as_ref())?;
            let turn = Mutex::new(());
            let commit = |number: usize| {
                let byte = u8::try_from(number).expect("each commit has a byte of its own");
                let _turn = (!is_broken).then(|| turn.lock());
                journal.commit(byte).map(|()| acks.ack(byte))
            };
            let commit_from =
                |first: usize| (first..first + commits_per_thread).try_for_each(commit);
            thread::scope(|scope| {
                let other = scope.spawn(|| commit_from(1 + commits_per_thread));
                commit_from(1).and(other.join().unwrap())
            })?;
            Ok(())
        },
        |_, acked| {
            let found = fs::read("/sim/journal").unwrap_or_default();
            require(acked.iter().all(|byte| found.contains(byte)))
        },
    );
    println!("{explored}");
    explored.explored.failure.is_some()
}

fn require(is_kept: bool) -> Outcome {
    if is_kept {
        Ok(())
    } else {
        Err("an acknowledged record is lost".into())
    }
}

/// The tutorial's replicated register.
fn campaign(seeds: usize, is_broken: bool) -> bool {
    let mut campaign = Campaign::new().jobs(1).seeds(seeds as u64).report_dir(".");
    if is_broken {
        campaign = campaign.mutant("answers-early");
    }
    let result = campaign.run::<Register>();
    println!("{result}");
    result.failure.is_some()
}
