//! What an exploration has tried and what it has not: the items of `Explored::not_covered`, and
//! the lines that a pass prints for them.

use std::collections::BTreeSet;
use std::fmt;

use super::Explore;
use super::process::ProcessRun;
use super::store::Role;
use crate::disk::{FaultKind, OpKind, OpOutcome};

/// What has happened in some process.
pub(super) type Seen = BTreeSet<&'static str>;

const RENAME: &str = "a rename";
const TRUNCATION: &str = "a truncation";
const DELETION: &str = "a deletion";
const SECOND_FILE: &str = "a second file";
const SYNC: &str = "a sync";
const ACK: &str = "an acknowledgement";
const COMMON: [&str; 6] = [RENAME, TRUNCATION, DELETION, SECOND_FILE, SYNC, ACK];

const RECOVERY_ACK: &str = "a crash after a recovery's acknowledgement";

const IO_ERROR: &str = "an I/O error";
const FAILED_SYNC: &str = "a failed sync";
const SHORT_WRITE: &str = "a short write";
const FULL_DISK: &str = "a full disk";
const RECOVERY_FAULT: &str = "a fault during a recovery";
const FAULTS: [&str; 5] = [
    IO_ERROR,
    FAILED_SYNC,
    SHORT_WRITE,
    FULL_DISK,
    RECOVERY_FAULT,
];

pub(super) const RECOVERY_USES_DISK: &str = "a file operation after a crash";

// Each option has a limit, which is listed whenever it is on. That is also how the text of
// `Explored` tells which options were on.
const FAULT_LIMIT: &str =
    "two faults in one process, corrupted data, and a read error below a memory map";
const RECOVERY_LIMIT: &str = "more crashes in a row than `depth`";

pub(super) const CAPPED: &str =
    "separate losses among the oldest of more than 120 unsynced changes";
const _: () = assert!(crate::choices::GROUPS_MAX == 120);
pub(super) const REPLAYED: &str = "all but the replayed crashes";
pub(super) const REAL_FILES: &str = "data outside the simulated disk (`allow_real_io`)";
pub(super) const DURABILITY: &str = "whether acknowledged data survives (`integrity`)";
pub(super) const LATER_SAVES: &str = "saving after a crash has torn a log (`no_later_saves`)";
pub(super) const KNOWN_FAILURES: &str = "what follows a known failure";
pub(super) const REST_OF_WORKLOAD: &str = "the rest of the workload, which has a known failure";
pub(super) const OUT_OF_TIME: &str = "the rest of the search, because `time_limit` was reached";
pub(super) const BLOCKED_WORKERS: &str = "whether the workers that wait for a lock or a full channel at the \
                                          end are deadlocked (join them)";
/// What the test has declared, or what hides no loss. A blind test has failed in `vacuity`.
const FACTS: [&str; 3] = [REAL_FILES, DURABILITY, LATER_SAVES];
/// These, `OVER_BUDGET` and `SOME_SCHEDULES` are the sampled gaps.
const INCOMPLETE: [&str; 4] = [BLOCKED_WORKERS, CAPPED, REST_OF_WORKLOAD, OUT_OF_TIME];
/// The summary of the schedules has a line for it.
pub(super) const SOME_SCHEDULES: &str = "some schedules with at most 1 preemption";

pub(super) const SOME_FAULTS: &str = "some I/O faults";
pub(super) const SOME_PLAIN_CRASHES: &str = "some crashes of the first schedule";
pub(super) const SOME_OTHER_CRASHES: &str = "some crashes after a thread switch or a fault";
pub(super) const SOME_DEEP_CRASHES: &str = "some crashes or faults during a recovery";
const OVER_BUDGET: [&str; 4] = [
    SOME_FAULTS,
    SOME_PLAIN_CRASHES,
    SOME_OTHER_CRASHES,
    SOME_DEEP_CRASHES,
];

/// What happened in this run, if crashes follow it.
pub(super) fn seen_in(explore: &Explore, role: Role, run: &ProcessRun) -> Seen {
    let is_recovery = matches!(role, Role::Recovery(_));
    // What a mere check writes is never looked for, so its operations are not tested.
    let is_tested = !is_recovery || explore.recovery_acks;
    let mut seen = Seen::new();
    let mut files = 0;
    for op in &run.ops {
        seen.extend(match (op.outcome, op.kind) {
            (OpOutcome::Injected(_), OpKind::Sync | OpKind::SyncDir) => Some(FAILED_SYNC),
            (OpOutcome::Injected(FaultKind::Short), _) => Some(SHORT_WRITE),
            (OpOutcome::Injected(FaultKind::Enospc), _) => Some(FULL_DISK),
            (OpOutcome::Injected(_), _) => Some(IO_ERROR),
            (outcome, _) if outcome != OpOutcome::Ok || !is_tested => None,
            (_, OpKind::Rename) => Some(RENAME),
            (_, OpKind::SetLen) => Some(TRUNCATION),
            (_, OpKind::Unlink) => Some(DELETION),
            (_, OpKind::Sync | OpKind::SyncDir) => Some(SYNC),
            (_, OpKind::Create) => {
                files += 1;
                (files > 1).then_some(SECOND_FILE)
            }
            _ => None,
        });
    }
    let events = [
        (ACK, !run.acks.is_empty()),
        (RECOVERY_ACK, is_recovery && !run.acks.is_empty()),
        (RECOVERY_FAULT, is_recovery && run.first_fault().is_some()),
        (RECOVERY_USES_DISK, is_recovery && !run.ops.is_empty()),
    ];
    let happened = events.into_iter().filter(|(_, happened)| *happened);
    seen.extend(happened.map(|(what, _)| what));
    seen
}

pub(super) fn not_covered(explore: &Explore, seen: &Seen) -> Vec<&'static str> {
    let mut items = COMMON.to_vec();
    if explore.recovery_acks {
        items.extend([RECOVERY_ACK, RECOVERY_LIMIT]);
    }
    if explore.io_faults {
        items.extend(FAULTS);
        items.push(FAULT_LIMIT);
    }
    items.retain(|item| !seen.contains(item));
    items
}

/// Those of the items that make a search incomplete.
pub(super) fn omissions(not_covered: &[&'static str]) -> Vec<&'static str> {
    let is_omission = |item: &&str| {
        INCOMPLETE.contains(item) || OVER_BUDGET.contains(item) || *item == SOME_SCHEDULES
    };
    not_covered.iter().copied().filter(is_omission).collect()
}

/// Writes the lines of a pass that follow its counts.
pub(super) fn write(f: &mut fmt::Formatter<'_>, not_covered: &[&'static str]) -> fmt::Result {
    let (mut tried, mut not_tried) = (Vec::<&str>::new(), Vec::new());
    let options = [
        (
            RECOVERY_LIMIT,
            &[RECOVERY_ACK][..],
            "acknowledgements after a recovery (see `run_with_recovery`)",
        ),
        (FAULT_LIMIT, &FAULTS[..], "I/O faults (see `io_faults`)"),
    ];
    for (limit, events, option) in options {
        if not_covered.contains(&limit) {
            tried.extend(events.iter().filter(|event| !not_covered.contains(event)));
            not_tried.push(limit);
        } else {
            not_tried.push(option);
        }
    }
    not_tried.extend(not_covered.iter().filter(|item| FACTS.contains(item)));
    let (incomplete, mut absent): (Vec<&str>, Vec<&str>) = not_covered
        .iter()
        .partition(|item| INCOMPLETE.contains(item));
    absent.retain(|item| {
        !not_tried.contains(item) && ![SOME_SCHEDULES, KNOWN_FAILURES].contains(item)
    });
    if not_covered.contains(&KNOWN_FAILURES) {
        write!(
            f,
            "\nONLY KNOWN FAILURES FOUND; not tried: {KNOWN_FAILURES}"
        )?;
    }
    let over_budget = Vec::from_iter(absent.extract_if(.., |item| OVER_BUDGET.contains(item)));
    let lines = [
        ("also tried", tried.join(", ")),
        ("not covered, because it did not happen", absent.join(", ")),
        ("not tried", not_tried.join("; ")),
        ("INCOMPLETE, not tried", incomplete.join("; ")),
        (
            if not_covered.contains(&OUT_OF_TIME) {
                "INCOMPLETE, left out for lack of time"
            } else {
                "INCOMPLETE, left out for lack of `effort`"
            },
            over_budget.join("; "),
        ),
    ];
    let mut lines = lines.iter().filter(|(_, items)| !items.is_empty());
    lines.try_for_each(|(title, items)| write!(f, "\n{title}: {items}"))
}
