//! `Explore::io_faults` finds stores that mishandle an error, and passes those that report it.

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::{Explore, Failure, Level};

use super::log::Variant;
use super::{assert_explains, explore, explore_with_check, failure};
use crate::lines::unnumbered;

fn with_faults(depth: u32) -> Explore {
    Explore::new().io_faults(true).depth(depth)
}

/// The failure of a store that only a fault can trip.
#[track_caller]
fn found(depth: u32, variant: Variant) -> Failure {
    let found = failure(explore(with_faults(depth), variant));
    assert!(found.crashes.contains('@'), "{found}");
    found
}

#[test]
fn a_store_that_returns_the_error_passes_and_the_pass_says_what_was_tried() {
    let explored = explore(with_faults(2).level(Level::Prefixes), Variant::Correct);
    insta::assert_snapshot!(explored.to_string());
}

#[test]
fn a_store_is_not_restarted_on_a_read_only_filesystem() {
    let journaled = || with_faults(1).profile(Profile::EXT4_JOURNAL);
    explore(journaled(), Variant::Correct).assert();
    explore(journaled().seeds(200), Variant::Correct).assert();
    // An endless retry must end in a finding.
    failure(explore(journaled(), Variant::RetriesSync));
    let found = failure(explore(journaled(), Variant::IgnoresSyncError));
    assert!(!found.crashes.contains("kill"), "{found}");
}

#[test]
fn a_store_that_panics_passes() {
    explore(with_faults(1), Variant::Panics).assert();
    explore(with_faults(3).seeds(200), Variant::Panics).assert();
}

#[test]
fn an_ignored_sync_error_is_found() {
    let variant = Variant::IgnoresSyncError;
    insta::assert_snapshot!(unnumbered(&found(1, variant).to_string()));
    failure(explore_with_check(with_faults(1), variant));
    failure(explore(with_faults(2).seeds(300), variant));
}

#[test]
fn each_mishandled_fault_is_named() {
    for (variant, parts) in [
        (Variant::RetriesSync, ["it is retried", "#failed-syncs"]),
        (
            Variant::IgnoresDirSyncError,
            ["fsync directory .", "in sync_dir"],
        ),
        (
            Variant::IgnoresWriteError,
            ["write log (", "is acknowledged"],
        ),
        (
            Variant::IgnoresShortWrite,
            ["stops short", "#failed-writes"],
        ),
        (
            Variant::AppendsAfterError,
            ["\"2\" is acknowledged", "#failed-writes"],
        ),
    ] {
        assert_explains(&found(1, variant), &parts);
    }
}

#[test]
fn a_restart_that_trusts_the_page_cache_after_a_failed_sync_is_found() {
    let found = found(2, Variant::Truncates);
    assert!(found.crashes.contains(":kill "), "{found}");
    assert_explains(&found, &["fsync log (", "With these pages evicted"]);
}

#[test]
fn a_recovery_that_takes_an_unreadable_file_for_an_empty_one_is_found() {
    let found = found(2, Variant::UnreadableIsEmpty);
    assert_explains(&found, &["in the recovery after crash 1", "#failed-reads"]);
}

#[test]
fn a_bug_that_needs_no_fault_is_reported_without_one() {
    let found = failure(explore(with_faults(2), Variant::RepairWithoutDirSync));
    assert!(!found.crashes.contains('@'), "{found}");
    assert_explains(&found, &["fix: fsync the directory \".\""]);
}

#[test]
fn threads_change_nothing() {
    let run = |jobs| {
        let explored = explore(with_faults(1).jobs(jobs), Variant::AppendsAfterError);
        (explored.counts, explored.to_string())
    };
    assert_eq!(run(1), run(3));
}
