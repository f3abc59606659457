//! A call through `tokio::fs` has the line that has asked for it, or an unknown caller, but never another line.
//!
//! This tests the recorders. It is here because the tests of this crate are built with line tables.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::{env, thread};

use afterimage_disk::recording::{Origin, Outline, UNKNOWN_CALLER};
use afterimage_prerequisites::require;
use afterimage_recorder::{Backend, Program, record};
use tokio::runtime::Builder;

const IS_RECORDED: &str = "IS_RECORDED";
const TASKS: usize = 8;

/// The place of the line of this file that ends with the comment `mark`.
fn place_of(mark: &str) -> String {
    let mut lines = (1..).zip(include_str!("pools.rs").lines());
    let found = lines.find(|(_, line)| line.ends_with(&format!("// {mark}")));
    format!("pools.rs:{} ", found.unwrap().0)
}

/// Two lines call the same function of tokio. The name of each file ends with the mark of its line.
async fn write_from_two_lines(prefix: &'static str) {
    let tasks = Vec::from_iter((0..TASKS).map(|task| {
        tokio::spawn(async move {
            if task % 2 == 0 {
                tokio::fs::write(format!("{prefix}-{task}-even"), "x").await // even
            } else {
                tokio::fs::write(format!("{prefix}-{task}-odd"), "x").await // odd
            }
        })
    }));
    for task in tasks {
        task.await.unwrap().unwrap();
    }
}

fn recorded_by(backend: Backend) {
    if env::var_os(IS_RECORDED).is_some() {
        // The only thread of this pool takes its further jobs without being woken.
        let queued = Builder::new_current_thread()
            .max_blocking_threads(1)
            .build();
        queued.unwrap().block_on(write_from_two_lines("queued"));
        let parallel = Builder::new_multi_thread().worker_threads(2).build();
        return parallel.unwrap().block_on(write_from_two_lines("parallel"));
    }
    let never = AtomicBool::new(false);
    require!(record(&Program::new(["true"]).recorder(backend), &never));
    let (binary, test) = (env::current_exe().unwrap(), thread::current());
    let command = [binary.to_str().unwrap(), "--exact", test.name().unwrap()];
    let program = Program::new(command)
        .recorder(backend)
        .env(IS_RECORDED, "1");
    let recording = record(&program, &never).unwrap();

    let outline = Outline::of(&recording);
    let mut places = BTreeMap::<&str, BTreeSet<_>>::new();
    for (event, step) in recording.events.iter().zip(&outline.steps) {
        if !event.op.is_print() {
            let place = Origin::of(&recording, event.stack).place().unwrap();
            places.entry(&step.path).or_default().insert(place);
        }
    }
    assert_eq!(places.len(), 2 * TASKS, "{places:#?}");
    for (path, of_file) in &places {
        let line = place_of(path.rsplit('-').next().unwrap());
        let is_right = |place: &&str| {
            place.contains(&line) || path.starts_with("parallel") && *place == UNKNOWN_CALLER
        };
        assert!(of_file.iter().all(is_right), "{path}: {places:#?}");
    }
}

#[test]
fn recorded_by_fuse() {
    recorded_by(Backend::Fuse);
}

#[test]
fn recorded_by_ptrace() {
    recorded_by(Backend::Ptrace);
}
