//! Finds tests that cannot fail: the store is not on the simulated disk, or the check does not
//! notice when that disk loses everything.

use super::coverage::Seen;
use super::excuses::{AmbiguousStop, Excuses};
use super::process::{self, ProcessRun};
use super::store::{Ack, Role, StopKind};
use super::under_test::{StoreUnderTest, lock};
use super::{Failure, coverage};
use crate::disk::unverified::{Save, ignored_kind, saves_of_each_kind};
use crate::disk::{OpKind, OpOutcome, OpRecord, SimFs, Spoiled, saves_only_names};
use crate::explore::point::CrashKind;
use crate::explore::search::Counts;
use crate::interposer::INTERPOSER;
use crate::lines::wrapped;
use crate::numbers::plural;
use crate::real_io::{RealIoError, RealIoGuard};
use crate::recording::torn_logs;
use crate::recording::{Recording, role};

const NOT_SIMULATED: &str = "Only `afterimage_disk::std_fs` and the `Fs` that the closures are \
    given reach the simulated disk. If the store imports `std_fs` under `cfg(test)`, the test must \
    be in `src/`: for a test in `tests/`, the library is compiled without `cfg(test)`, and uses \
    `std::fs`. There, select the import with a Cargo feature. `afterimage_libc::mount` simulates \
    `std::fs` itself.";

/// The workload may delete its data, so the files at so many acknowledgements are spoiled too.
const SPOILED_ACKS_MAX: usize = 8;

const ONLY_CONSISTENCY: &str = "To test only consistency, set `Explore::integrity`.";

fn not_simulated(under_test: &StoreUnderTest<'_>) -> &'static str {
    if under_test.store.is_scheduled() {
        "Only the files below the directory of the mount are simulated."
    } else {
        NOT_SIMULATED
    }
}

/// What to add to the error of a workload that failed without any crash.
pub(super) fn hint(workload: &ProcessRun) -> String {
    if workload.ops.is_empty() {
        let text = format!("It has not touched the simulated disk. {NOT_SIMULATED}");
        format!("\n{}", wrapped("", "", &text).join("\n"))
    } else {
        String::new()
    }
}

/// Runs `work`, which calls the test's closures. Fails if those try to change a real file.
pub(super) fn on_simulated_disk<T: Send>(
    under_test: &StoreUnderTest<'_>,
    work: impl FnOnce() -> T + Send,
) -> Result<T, Failure> {
    // A scheduled closure has a process of its own, which its launcher guards.
    if under_test.explore.allow_real_io || under_test.store.is_scheduled() {
        return Ok(work());
    }
    let guard = RealIoGuard::of_this_test();
    let verified = |done| {
        guard
            .verify_lookups(&lock(&under_test.files))
            .map(|()| done)
    };
    guard.run(work).and_then(verified).map_err(|error| {
        let allow = "If the store keeps no data in real files, set `Explore::allow_real_io`.";
        let remedy = match error {
            RealIoError::Refused(_) if INTERPOSER.get().is_some() => {
                "Move the file below the mount, or exempt it with `Mount::allow_real`.".to_owned()
            }
            RealIoError::Refused(_) => format!("{NOT_SIMULATED} {allow}"),
            RealIoError::LooksUp(_) => {
                "Call `fs::exists` or `fs::metadata` of `std_fs` instead, or use `afterimage_libc::mount`.".to_owned()
            }
            RealIoError::Server(_) => {
                "If that server gets no data, set `Explore::allow_real_io`.".to_owned()
            }
            _ => allow.to_owned(),
        };
        vacuous(&error.to_string(), &remedy)
    })
}

/// Fails if the store's files are elsewhere. A search would then report crashes that mean nothing.
/// Otherwise returns what is untested.
pub(super) fn before_search(
    under_test: &StoreUnderTest<'_>,
    workload: &ProcessRun,
) -> Result<Option<&'static str>, Failure> {
    if !workload.ops.iter().any(is_change) {
        let acks = plural(workload.acks.len() as u64, "acknowledgement");
        return Err(vacuous(
            &format!("the workload made {acks}, and changed nothing on the simulated disk"),
            not_simulated(under_test),
        ));
    }
    Ok(under_test
        .explore
        .allow_real_io
        .then_some(coverage::REAL_FILES))
}

/// Fails if the check could not have failed. Otherwise returns what is untested.
pub(super) fn after_pass(
    under_test: &StoreUnderTest<'_>,
    workload: &ProcessRun,
    counts: &Counts,
    seen: &Seen,
    excuses: &Excuses,
) -> Result<Option<&'static str>, Failure> {
    let (name, advice) = (under_test.recovery_name(), not_simulated(under_test));
    if counts.recoveries == 0 {
        return Err(vacuous("no crash was tried", "Ask for at least one seed."));
    }
    if !seen.contains(coverage::RECOVERY_USES_DISK) {
        return Err(vacuous(
            &format!("the {name} never touched the simulated disk"),
            &format!("It has to open the store anew, and not use one in memory. {advice}"),
        ));
    }
    if let Some(stop) = &excuses.ambiguous {
        return Err(ambiguous(stop, name));
    }
    if under_test.explore.integrity {
        return Ok(Some(coverage::DURABILITY));
    }
    let (Some(first), Some(last)) = (workload.acks.first(), workload.acks.last()) else {
        return Err(vacuous(
            "the workload acknowledges nothing, so it may lose all that it saves",
            &format!("Call `Acks::ack` after each save. {ONLY_CONSISTENCY}"),
        ));
    };
    // A check that works rejects a disk that lacks what was acknowledged. Each prefix is tried,
    // because the workload may delete what it wrote.
    let rejections = |disk: SimFs, skipped: usize| {
        let acks = workload.acks[skipped..].iter().rev();
        acks.filter_map(move |ack| process::check(under_test, &disk.fork(), ack.acked).err())
    };
    let between = &workload.ops[first.ops_before..last.ops_before];
    let next_change = between.iter().find(|op| is_change(op));
    let of_stale = || next_change.map(|op| rejections(workload.point(op.n).disk.fork(), 1));
    let of_empty = || rejections(under_test.new_disk(), 0);
    let rejects_stale = of_stale().map(|mut rejections| rejections.next().is_some());
    if rejects_stale != Some(true) && of_empty().next().is_none() {
        return Err(vacuous(
            &format!("the {name} passes on an empty disk, whatever was acknowledged"),
            &format!(
                "So it would not notice a loss. Either it does not look for what was \
                 acknowledged, or it finds that in memory or in real files. {ONLY_CONSISTENCY} {advice}"
            ),
        ));
    }
    if rejects_stale == Some(false) {
        return Err(vacuous(
            &format!("the {name} passes if all that follows the first acknowledgement is lost"),
            &format!(
                "It has to look for the data of each acknowledgement. If the later ones stand for no \
                 data, leave them out. {ONLY_CONSISTENCY}"
            ),
        ));
    }
    let mut all_rejections = std::iter::once_with(of_stale)
        .flatten()
        .flatten()
        .chain(of_empty());
    if excuses.recovery_has_own_error && !all_rejections.any(|stop| stop.kind == StopKind::Failure)
    {
        return Err(vacuous(
            &format!("after an I/O fault, the {name} can't tell lost data from an error"),
            "It has failed after a fault, with another error than the injected one. That passes for \
             the store's report of the fault, but lost data gives such an error or panic too. Return \
             `Inconsistent` for a wrong answer.",
        ));
    }
    require_each_kind(under_test, workload)?;
    require_contents(under_test, workload)?;
    require_later_saves(under_test)
}

fn require_each_kind(
    under_test: &StoreUnderTest<'_>,
    workload: &ProcessRun,
) -> Result<(), Failure> {
    let acks = &workload.acks;
    let probed = saves_of_each_kind(&Vec::from_iter(acks.iter().map(|ack| &*ack.text)));
    let at_ack = |ack: &Ack| {
        let next = workload.ops[ack.ops_before..]
            .iter()
            .find(|op| op.kind.mutates());
        workload
            .point(next.map_or(u64::MAX, |op| op.n))
            .crashed(&CrashKind::Kill)
    };
    let before = |index: usize| match index.checked_sub(1) {
        Some(previous) => at_ack(&acks[previous]),
        None => under_test.new_disk(),
    };
    let saves = Vec::from_iter(probed.iter().map(|&index| {
        let disk = at_ack(&acks[index]);
        Save::new(
            &acks[index].text,
            &before(index).entries(),
            &disk.entries(),
            disk,
        )
    }));
    let Ok(ignored) = ignored_kind(&saves, |save, files| {
        let index = probed[save];
        let files = files.map_or_else(|| before(index), SimFs::fork);
        Ok::<_, !>(process::check(under_test, &files, acks[index].acked).is_ok())
    });
    ignored.map_or(Ok(()), |save| {
        let (name, text) = (under_test.recovery_name(), saves[save].text);
        Err(vacuous(
            &format!("the {name} passes without the files of the acknowledgement {text}, and of each like it"),
            &format!("It has to look for their data too. If they stand for none, leave them out. {ONLY_CONSISTENCY}"),
        ))
    })
}

/// Fails if the recovery accepts zeros in the files: at the end, and at the first acknowledgements.
fn require_contents(under_test: &StoreUnderTest<'_>, workload: &ProcessRun) -> Result<(), Failure> {
    let at_ack = |ack: &Ack| {
        let mut later = workload.ops[ack.ops_before..].iter();
        later
            .find(|op| op.kind.mutates())
            .map(|op| workload.point(op.n))
    };
    let early = workload
        .acks
        .iter()
        .take(SPOILED_ACKS_MAX)
        .filter_map(at_ack);
    let no_copy = |error| {
        Failure::without_replay(format!("the workload's files can't be copied: {error}"), "")
    };
    let mut may_be_unrelated = false;
    if let [first, _, ..] = &workload.acks[..]
        && let Some((first, end)) = at_ack(first).zip(workload.points.last())
    {
        may_be_unrelated =
            saves_only_names(&first.disk, &end.disk, &end.disk.entries()).map_err(no_copy)?;
    }
    let mut has_accepted = false;
    for point in workload.points.last().into_iter().chain(early) {
        let disk = point.crashed(&CrashKind::Kill);
        let spoiled = Spoiled::of(&[], &disk, &disk.entries()).map_err(no_copy)?;
        let Some(spoiled) = spoiled else {
            continue;
        };
        let accepts = |copy: &SimFs| {
            Ok::<_, !>(process::check(under_test, &copy.fork(), point.promised).is_ok())
        };
        let Ok(are_verified) = spoiled.are_verified(may_be_unrelated, accepts);
        match are_verified {
            Some(true) => return Ok(()),
            Some(false) => has_accepted = true,
            None => (),
        }
    }
    if !has_accepted {
        return Ok(());
    }
    let name = under_test.recovery_name();
    Err(vacuous(
        &format!("the {name} passes even if all files have only zeros"),
        "It has to verify their contents. If the store may drop any of them, set `Explore::integrity`.",
    ))
}

fn require_later_saves(under_test: &StoreUnderTest<'_>) -> Result<Option<&'static str>, Failure> {
    let name = under_test.recovery_name();
    if under_test.explore.no_later_saves {
        return Ok(Some(coverage::LATER_SAVES));
    }
    match log_that_is_only_read(under_test)? {
        Some(log) => Err(vacuous(
            &format!(
                "a crash can tear the end of {log}, and the {name} reads that log but saves nothing to it that is looked for"
            ),
            "So it would not notice if the torn record spoils the next one. Use `run_with_recovery`, and let \
             the recovery save and acknowledge a record. If the store never saves after a crash, set \
             `Explore::no_later_saves`.",
        )),
        None => Ok(None),
    }
}

/// The recovery gets each log whole, so that a repair does not count as a save. A new segment does count.
fn log_that_is_only_read(under_test: &StoreUnderTest<'_>) -> Result<Option<String>, Failure> {
    let empty = under_test.new_disk();
    let mut recording = Recording::starting_on(&empty);
    let workload = ProcessRun::recorded(under_test, &empty, Role::Workload, &mut recording);
    let logs = torn_logs(&recording, under_test.explore.profile).map_err(|error| {
        Failure::without_replay(
            format!("the workload's recording can't be played: {error}"),
            "",
        )
    })?;
    let mut paths = logs.into_iter().map(|log| log.path);
    Ok(paths.find(|log| {
        let is_append = |op: &&OpRecord| op.kind == OpKind::Write && op.path == *log;
        let Some(last_append) = workload.ops.iter().rfind(is_append) else {
            return false;
        };
        let whole = workload.point(last_append.n + 1);
        let disk = whole.crashed(&CrashKind::Kill);
        let recovery = ProcessRun::new(under_test, &disk, Role::Recovery(whole.promised), &[]);
        let is_read = |op: &OpRecord| op.kind == OpKind::Read && op.path == *log;
        // Many recoveries truncate a log to its valid length at each start.
        let is_save = |op: &OpRecord| {
            let mut paths = op.to.iter().chain([&op.path]);
            is_change(op) && op.kind != OpKind::SetLen && paths.any(|path| role(path) == role(log))
        };
        // Only the next recovery, or this one's own reading, would miss a record that is lost.
        let is_looked_for = |save: usize| {
            let reads_back = |op: &OpRecord| op.kind == OpKind::Read && role(&op.path) == role(log);
            recovery.acks.iter().any(|ack| ack.ops_before > save)
                || recovery.ops[save..].iter().any(reads_back)
        };
        // One that has a known failure there may end before its save.
        recovery.stop.is_none()
            && recovery.ops.iter().any(is_read)
            && !recovery
                .ops
                .iter()
                .position(is_save)
                .is_some_and(is_looked_for)
    }))
}

fn ambiguous(stop: &AmbiguousStop, recovery_name: &str) -> Failure {
    let name = if stop.is_recovery {
        recovery_name
    } else {
        "workload"
    };
    let faults = Vec::from_iter(stop.faults.iter().map(ToString::to_string)).join(" ");
    vacuous(
        &format!(
            "after the I/O fault `{faults}`, the {name} ends with what may be a wrong answer: {}",
            stop.message
        ),
        "That message lacks the injected error, so it may be a failed assertion as well as the store's \
         report of the fault. Return `Inconsistent` for a wrong answer, and pass the store's errors on \
         with `?`. If the store reports a fault in this way, list the text in `Explore::fault_reports`.",
    )
}

fn is_change(op: &OpRecord) -> bool {
    let is_sync = matches!(op.kind, OpKind::Sync | OpKind::SyncDir);
    op.kind.mutates() && !is_sync && op.outcome == OpOutcome::Ok
}

fn vacuous(cause: &str, remedy: &str) -> Failure {
    Failure::without_replay(format!("vacuous: {cause}"), remedy)
}
