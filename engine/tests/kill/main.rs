//! Kills real processes on a real disk. A child appends entries, prints which are acknowledged, and
//! is killed while it works. The next open must find them all. All rounds use one directory, so
//! each child recovers from the previous kill.
//!
//! A kill keeps the page cache, so this does not test syncs; the simulator does. It tests the parts
//! that are not simulated: processes, signals, locks, the log thread, `OsFs`.
//!
//! `just kill 1000` runs it for longer. `just shutdown 160` kills the filesystem instead,
//! which loses what was not synced; it needs root. This is its own test harness, since the
//! test runs itself as the child.

mod child;
mod disk;
mod parent;

use std::path::Path;

use afterimage_engine::{Entry, Index, Term};

const NAME: &str = "what_was_acknowledged_survives_the_kill_of_its_process";
const ROUNDS_DEFAULT: u64 = 20;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["child", dir, seed] => child::run(Path::new(dir), seed.parse().expect("a number")),
        ["rounds" | "shutdowns", n] => {
            let shuts_down = args[0] == "shutdowns";
            parent::run(n.parse().expect("a number of rounds"), shuts_down);
        }
        _ => {
            // Called by `cargo test`, with libtest's arguments: options, and filters on the name.
            if args.contains(&"--list") {
                println!("{NAME}: test");
            } else if is_selected(&args) {
                let shuts_down = false;
                parent::run(ROUNDS_DEFAULT, shuts_down);
                println!("test {NAME} ... ok");
            }
        }
    }
}

/// Whether libtest would run this test with these arguments.
fn is_selected(args: &[&str]) -> bool {
    let mut filters = Vec::new();
    let mut args = args.iter();
    while let Some(&arg) = args.next() {
        match arg {
            "--skip" => {
                if args.next().is_some_and(|skipped| NAME.contains(skipped)) {
                    return false;
                }
            }
            // These options have a value, which is not a filter.
            "--test-threads" | "--color" | "--format" => _ = args.next(),
            _ if arg.starts_with('-') => {}
            _ => filters.push(arg),
        }
    }
    filters.is_empty() || filters.iter().any(|filter| NAME.contains(filter))
}

/// An entry whose content follows from its term and index.
fn entry(term: u64, index: u64) -> Entry {
    let len = draw(term ^ (index << 20)) % 3000;
    let data = [term as u8, index as u8, 0xa5].repeat(len as usize / 3);
    Entry {
        timestamp_ms: index as i64,
        ..Entry::command(Index(index), Term(term), data)
    }
}

/// A pseudo-random function of `seed` (splitmix64).
fn draw(seed: u64) -> u64 {
    let mut z = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
