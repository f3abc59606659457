//! Stores with their own threads, unmodified, under `Mount::schedule_threads`. Their settings are the
//! defaults, except for memtables so small that the workload flushes and compacts. `SCHEDULES` sets
//! the number of schedules, and `CRASHES` a number of random crashes in each.
#![cfg(all(not(madsim), target_os = "linux", target_arch = "x86_64"))]
#![allow(clippy::disallowed_methods, reason = "`std::fs` is what is tested")]

#[cfg(feature = "c-stores")]
mod c_stores;
mod on_real_files;
mod rust_stores;

use std::error::Error;

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::{Explore, ExploredSchedules, Inconsistent, Outcome};

const DIR: &str = "/sim";
const PUTS: u8 = 6;

/// The keys that a store has, and the function that adds one.
type Opened = Result<(Vec<u8>, Box<dyn FnMut(u8) -> Outcome>), Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Durable,
    Buffered,
}

/// Several of these stores can't open after a crash during their creation, so the check begins with
/// the first acknowledgement.
fn explore_with(explore: Explore, open: impl Fn() -> Opened + Sync) -> ExploredSchedules {
    let mount = afterimage_libc::mount(DIR);
    let explore = explore.depth(1).profile(Profile::EXT4_ORDERED);
    let number = |name| std::env::var(name).ok().map(|text| text.parse().unwrap());
    let explore = number("CRASHES").map_or(explore, |seeds| explore.seeds(seeds));
    let schedules = number("SCHEDULES").unwrap_or(2);
    mount.schedule_threads(explore).schedules(schedules).run(
        |_, acks| {
            let (_, mut put) = open()?;
            (1..=PUTS).try_for_each(|key| put(key).map(|()| acks.ack(key)))
        },
        |_, acked| {
            let found = if acked.is_empty() {
                Vec::new()
            } else {
                open()?.0
            };
            match acked.iter().find(|key| !found.contains(key)) {
                Some(key) => Err(Inconsistent::new(format!("{key} is lost")).into()),
                None => Ok(()),
            }
        },
    )
}

fn explore(open: impl Fn() -> Opened + Sync) -> ExploredSchedules {
    explore_with(Explore::new(), open)
}

/// Flushes and compactions leave thousands of crash states in each schedule.
fn sample(open: impl Fn() -> Opened + Sync) -> ExploredSchedules {
    explore_with(Explore::new().seeds(60), open)
}

/// The digest covers each call of each schedule, with its thread and its bytes.
#[track_caller]
fn assert_passes(explored: &ExploredSchedules) {
    explored.assert();
    println!("digest {:016x}", explored.digest);
}

#[track_caller]
fn assert_finds(explored: &ExploredSchedules, words: &[&str]) {
    let text = explored.to_string();
    println!("{text}");
    assert!(explored.explored.failure.is_some(), "it passes");
    assert!(words.iter().all(|word| text.contains(word)), "{words:?}");
}
