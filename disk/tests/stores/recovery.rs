//! What a store acknowledges after a recovery is looked for after the next crash.

use afterimage_disk::explore::Explore;
use afterimage_disk::std_fs as fs;

use super::log::Variant;
use super::{assert_explains, explore, explore_with_check, failure};
use crate::lines::unnumbered;

#[test]
fn correct_stores_pass() {
    for variant in [Variant::Correct, Variant::Truncates] {
        explore(Explore::new(), variant).assert();
    }
    explore(Explore::new().depth(4).seeds(100), Variant::Truncates).assert();
}

#[test]
fn a_repair_without_a_directory_sync_loses_later_puts() {
    let variant = Variant::RepairWithoutDirSync;
    let explored = explore_with_check(Explore::new(), variant);
    explored.assert();
    let limit =
        "not tried: acknowledgements after a recovery (see `run_with_recovery`); I/O faults";
    assert!(explored.to_string().contains(limit), "{explored}");

    let found = failure(explore(Explore::new(), variant));
    insta::assert_snapshot!(unnumbered(&found.to_string()));
}

#[test]
fn random_crashes_name_the_missing_sync_too() {
    let sampled = Explore::new().seeds(500);
    let found = failure(explore(sampled, Variant::RepairWithoutDirSync));
    assert_explains(&found, &["fsync the directory \".\"", "in replace"]);
}

#[test]
fn a_repair_without_a_file_sync_is_named() {
    let found = failure(explore(Explore::new(), Variant::RepairWithoutFileSync));
    assert_explains(&found, &["fix: fsync log.tmp", "before the rename"]);
}

#[test]
fn a_repair_in_place_is_not_taken_for_a_missing_sync() {
    let found = failure(explore(Explore::new(), Variant::RepairInPlace));
    assert_explains(
        &found,
        &[
            "truncate log",
            "rewritten in place",
            "fix: write a temporary file",
        ],
    );
    assert!(!found.explanation.contains("fsync log"), "{found}");
}

#[test]
fn an_append_after_a_torn_record_is_not_blamed_on_a_buffer() {
    let found = failure(explore(Explore::new(), Variant::NoRepair));
    assert_explains(
        &found,
        &["kill or power cut", "#unsafe-intermediate-states"],
    );
    assert!(!found.explanation.contains("buffer"), "{found}");
}

#[test]
fn a_record_without_a_checksum_gets_the_facts_and_no_verified_fix() {
    let found = failure(explore(Explore::new(), Variant::NoChecksum));
    assert_explains(&found, &["no fsync helps", "#torn-writes"]);
    assert_explains(&found, &["= unverified fix: give each record of log"]);
    assert!(!found.explanation.contains("= fix:"), "{found}");
}

/// The recovery acknowledges what it finds, and writes nothing.
#[test]
fn a_recovery_must_sync_what_a_killed_process_left() {
    let explore = |variant| {
        Explore::new().no_later_saves(true).run_with_recovery(
            |_, acks| super::workload(variant, acks),
            |_, acked, acks| {
                let log = super::Log::open(variant)?;
                super::verify(&log, acked)?;
                for key in log.keys {
                    acks.ack(key);
                }
                Ok(())
            },
        )
    };
    explore(Variant::Truncates).assert();
    let found = failure(explore(Variant::TrustsKilledProcess));
    assert!(found.crashes.contains(":kill "), "{found}");
    assert_explains(&found, &["fix: fsync log after the write", "was killed"]);
}

#[test]
fn a_failure_that_takes_bytes_deleted_before_the_recovery_says_so() {
    let explored = Explore::new().run_with_recovery(
        |_, acks| {
            fs::write("old", [7; 512])?;
            fs::remove_file("old")?;
            fs::File::open(".")?.sync_all()?;
            acks.ack("deleted");
            Ok(())
        },
        |_, acked, _| match fs::read("new") {
            Ok(bytes) if bytes.contains(&7) => Err("the old bytes are back".into()),
            Err(_) if !acked.is_empty() => Ok(fs::write("new", [1; 2048])?),
            _ => Ok(()),
        },
    );
    assert_explains(&failure(explored), &["old bytes of a deleted file"]);
}

#[test]
fn one_crash_does_not_claim_to_test_a_recovery() {
    let explored = explore(Explore::new().depth(1), Variant::RepairWithoutDirSync);
    explored.assert();
    let untested = "a crash after a recovery's acknowledgement";
    assert!(explored.not_covered.contains(&untested), "{explored}");
    assert!(!explored.to_string().contains("also tried"), "{explored}");
}
