//! Tests `Explore` as its users meet it: on small stores, correct ones and ones with a seeded bug.

mod faults;
mod first_failure;
mod known;
#[cfg(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
mod listener;
mod log;
mod new_directory;
mod on_ext4;
mod recovery;
mod replay;
mod vacuous;

use afterimage_disk::explore::{Acks, Explore, Explored, Failure, Inconsistent, Outcome};

use log::{Log, Variant};

/// Goes on after an error, so the acknowledgements may have gaps.
fn put_all(log: &mut Log, keys: &[u8], acks: &Acks<u8>) {
    for key in keys {
        if log.put(*key).is_ok() {
            acks.ack(*key);
        }
    }
}

fn verify(log: &Log, acked: &[u8]) -> Outcome {
    let keys = &log.keys;
    if acked.iter().all(|key| keys.contains(key)) && !keys.contains(&0) {
        Ok(())
    } else {
        Err(Inconsistent::new(format!("acknowledged {acked:?}, found {keys:?}")).into())
    }
}

fn workload(variant: Variant, acks: &Acks<u8>) -> Outcome {
    put_all(&mut Log::open(variant)?, &[1, 2], acks);
    Ok(())
}

/// The template of the tutorial.
fn explore(explore: Explore, variant: Variant) -> Explored {
    explore.run_with_recovery(
        |_, acks| workload(variant, acks),
        |_, acked, acks| {
            let mut log = Log::open(variant)?;
            verify(&log, acked)?;
            let next = log.keys.last().map_or(10, |last| last + 10);
            put_all(&mut log, &[next], acks);
            Ok(())
        },
    )
}

/// With a check that writes and reopens the store, but cannot acknowledge.
fn explore_with_check(explore: Explore, variant: Variant) -> Explored {
    explore.run(
        |_, acks| workload(variant, acks),
        |_, acked| {
            Log::open(variant)?.put(9)?;
            let log = Log::open(variant)?;
            verify(&log, acked)?;
            verify(&log, &[9])
        },
    )
}

#[track_caller]
fn failure(explored: Explored) -> Failure {
    let text = explored.to_string();
    explored.failure.expect(&text)
}

/// The text without its line breaks and indentation.
fn unwrapped(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[track_caller]
fn assert_explains(failure: &Failure, parts: &[&str]) {
    for part in parts {
        let is_there = unwrapped(&failure.explanation).contains(part);
        assert!(is_there, "no {part:?} in:\n{failure}");
    }
}
