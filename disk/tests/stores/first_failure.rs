//! The work up to the first failure grows with the workload, and not with its crash states.

use std::io::Write;

use afterimage_disk::explore::{Explore, Explored};
use afterimage_disk::std_fs as fs;

const RECORD: usize = 100;

/// A log that is never synced, with one acknowledgement at its end. Returns the number of states
/// that were listed until the log was found `is_broken`.
fn states_until(records: u8, is_broken: fn(&[u8], usize) -> bool) -> u64 {
    let options = Explore::new().integrity(true).no_later_saves(true);
    let Explored {
        counts, failure, ..
    } = options.run(
        |_, acks| {
            let mut log = fs::File::create("log")?;
            for byte in 1..=records {
                log.write_all(&[byte; RECORD])?;
            }
            acks.ack(usize::from(records) * RECORD);
            Ok(())
        },
        |_, acked| match acked {
            [len] if is_broken(&fs::read("log").unwrap_or_default(), *len) => Err("broken".into()),
            _ => Ok(()),
        },
    );
    assert_eq!(failure.expect("a failure").what, "broken");
    counts.states
}

#[test]
fn a_lost_log_takes_three_states_for_each_further_write() {
    let states = |records| states_until(records, |log, len| log.len() < len);
    assert_eq!(states(20) - states(10), 3 * 10);
}

#[test]
fn a_lost_last_record_is_found_before_two_losses_are_combined() {
    let states = |records| states_until(records, |log, len| log.len() == len - RECORD);
    // Each crash point has a few likely states for each write before it.
    assert!(states(20) - states(10) < 10 * 20 * 8);
}
