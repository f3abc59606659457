//! Crashes the program's next run in a test with a written check.
//!
//! Such a check was written for a single run, and may reject what any second one does. So a failure counts
//! only if the next run passes after the *twins* of its kill, which have the same data: the kill after a sync
//! that the first has prevented, or those before and after the life of a transient entry, which may commit a save.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::time::Duration;

use afterimage_disk::explain::{self, CheckError, CheckRequest, Crash, Progress, StateChecker};
use afterimage_disk::explore::Level;
use afterimage_disk::recording::{Outline, role};

use super::rerun::{Rerunner, executor_of, has_temp_files};
use super::restarts::{filled_at, runnable};
use super::search::{NewSaves, search_saves};
use super::transient::Transients;
use super::{Stop, Tested, Untested};
use crate::capture::acks::AckTexts;
use crate::check::{Acks, Cache, Check, Checker, Checking, Executor, NextRun, Trouble, first_word};
use crate::faults::moment;
use crate::omission::Omission;
use crate::recording::{Op, Recording};
use crate::recovery::Recovery;
use crate::report::LaterSaveStart;
use crate::resume::Pass;

/// So many kills of either kind are tried for each level of the search.
const KILLS_PER_LEVEL: usize = 4;

/// The numbers of events before a kill, and before its twins.
struct Twins {
    kill: usize,
    twins: Vec<usize>,
    /// What only the first leaves, in words.
    leaves: String,
}

enum Outcome {
    Passed,
    Failed(Box<Recovery>),
    /// The search of the first run reports that, or has suppressed it.
    KillFails,
    RunFails,
    NeedsTmpdir,
}

/// Begins no new kill once the search has spent `until`. Returns whether none is left.
pub(super) fn crash_next_runs(
    checker: &Checker<'_>,
    recording: &Recording,
    checking: &Checking,
    tested: &mut Tested,
    until: Duration,
) -> Result<bool, Trouble> {
    let (explore, budget) = (checker.explore, checker.budget);
    let mut kills = kills(recording, explore.options.level);
    kills.retain(|twins| explore.options.shard.has(twins.kill));
    let Ok(Some(program)) = runnable(recording, checking) else {
        return Ok(true);
    };
    if tested.checked_kills == kills.len() || tested.failed.is_some() || tested.fails_first_crash {
        return Ok(true);
    }
    let mut search = |executor: &Executor<'_>| {
        budget.has_time().ok_or(Stop::OutOfTime)?;
        let mut rerunner = Rerunner::new(checker, executor, recording, program, None)?;
        while let Some(next) = kills.get(tested.checked_kills)
            && tested.failed.is_none()
            && budget.spent() < until
        {
            test_after(checker, recording, &mut rerunner, next, tested)?;
            tested.checked_kills += 1;
        }
        Ok(rerunner.end()?)
    };
    let searched = if let Check::Function(_) = explore.check {
        let restart = Check::Restart(program.to_vec());
        search(&Executor::of_check(
            &restart, explore, checking, recording, budget,
        )?)
    } else {
        search(executor_of(checker))
    };
    match searched {
        Ok(()) | Err(Stop::OutOfTime) => (),
        Err(Stop::LeftOut(why)) => {
            tested.left_out.insert(why);
            tested.checked_kills = kills.len();
        }
        Err(Stop::Trouble(trouble)) => return Err(trouble),
    }
    Ok(tested.checked_kills == kills.len() || tested.failed.is_some())
}

/// Lists the kill in the report: as a start if its next run has a verdict, and else as not tested.
fn test_after(
    checker: &Checker<'_>,
    recording: &Recording,
    rerunner: &mut Rerunner<'_, '_, '_>,
    next: &Twins,
    tested: &mut Tested,
) -> Result<(), Stop> {
    let crash = Crash::kill(checker.explore.options.profile, next.kill).to_string();
    let earlier = checker.budget.earlier;
    let is_reused = earlier.is_some_and(|earlier| earlier.next_runs.contains_key(&crash));
    let (mut gaps, known) = (BTreeSet::new(), checker.set_aside());
    let mut after = |at: usize| after_kill(checker, recording, rerunner, at, &mut gaps);
    let untested: Option<fn(String) -> Untested> =
        match (!is_reused).then(|| after(next.kill)).transpose()? {
            None | Some(Outcome::Passed) => None,
            Some(Outcome::KillFails) => return Ok(()),
            Some(Outcome::RunFails) => Some(Untested::RunFails),
            Some(Outcome::NeedsTmpdir) => Some(Untested::NeedsTmpdir),
            Some(Outcome::Failed(run)) => {
                let mut twins_pass = true;
                for twin in &next.twins {
                    twins_pass = twins_pass && matches!(after(*twin)?, Outcome::Passed);
                }
                tested.failed = twins_pass.then_some(*run);
                (!twins_pass).then_some(Untested::CheckKnowsOneRun)
            }
        };
    if let Some(reason) = untested {
        let reason = reason(next.leaves.clone());
        // One example of each reason is enough.
        if !(tested.untested.iter()).any(|known| discriminant(known) == discriminant(&reason)) {
            tested.untested.insert(reason);
        }
        return Ok(());
    }
    if tested.failed.is_none() && gaps.is_empty() && checker.set_aside() == known {
        tested.passed.insert(crash.clone(), Pass::Saved);
    }
    tested.reused += u64::from(is_reused);
    tested.left_out.extend(gaps);
    let what = format!("a kill that leaves {}", next.leaves);
    tested.report.starts.push(LaterSaveStart { crash, what });
    Ok(())
}

/// One for each transient entry, and for the first sync of each kind of file.
fn kills(recording: &Recording, level: Level) -> Vec<Twins> {
    let max = KILLS_PER_LEVEL * level.number() as usize;
    let transients = Transients::of(recording, level);
    let mut identities = BTreeSet::new();
    let created = transients.created.iter();
    let created = created.filter(|(path, _)| identities.insert(transients.identity(path)));
    let beside_leftovers = created.map(|&(path, event)| Twins {
        kill: filled_at(recording, path, event),
        twins: [event]
            .into_iter()
            .chain(gone_at(recording, path, event))
            .collect(),
        leaves: path.to_owned(),
    });
    let outline = Outline::of(recording);
    let mut roles = BTreeSet::new();
    let before_syncs = (1..recording.events.len()).filter_map(|event| {
        let (op, path) = (&recording.events[event].op, &outline.steps[event].path);
        let is_new = matches!(op, Op::Sync { .. } | Op::SyncDir { .. }) && roles.insert(role(path));
        is_new.then(|| Twins {
            kill: event,
            twins: vec![event + 1],
            leaves: format!("{} unsynced", if path.is_empty() { "." } else { path }),
        })
    });
    (beside_leftovers.take(max).chain(before_syncs.take(max))).collect()
}

/// The number of events after which the entry is gone that the event `creation` has made.
fn gone_at(recording: &Recording, path: &str, creation: usize) -> Option<usize> {
    let removes = |event: &usize| match &recording.events[*event].op {
        Op::Unlink { path: gone }
        | Op::RemoveDir { path: gone }
        | Op::Rename { from: gone, .. } => gone == path,
        _ => false,
    };
    Some((creation..recording.events.len()).find(removes)? + 1)
}

fn after_kill(
    checker: &Checker<'_>,
    recording: &Recording,
    rerunner: &mut Rerunner<'_, '_, '_>,
    at: usize,
    gaps: &mut BTreeSet<Omission>,
) -> Result<Outcome, Stop> {
    let profile = checker.explore.options.profile;
    let killed = moment(recording, profile, at).map_err(Trouble::Play)?;
    if !checker.budget.has_time() {
        return Err(Stop::OutOfTime);
    }
    let of_kill = (checker.oracle).check(&killed.disk, killed.acknowledged, Cache::Use);
    if !matches!(
        checker.conclude(&killed.disk, of_kill)?,
        explain::Verdict::Pass
    ) {
        return Ok(Outcome::KillFails);
    }
    if has_temp_files(&killed.disk) {
        return Ok(Outcome::NeedsTmpdir);
    }
    let Some(run) = rerunner.after_kill(&killed)? else {
        return Ok(Outcome::RunFails);
    };
    let check = LaterCheck::new(checker, recording, &run);
    let crash = Crash::kill(profile, at);
    let failed = search_saves(checker, &crash, &run, NewSaves::of(&run), &check, gaps)?;
    Ok(failed.map_or(Outcome::Passed, |run| Outcome::Failed(Box::new(run))))
}

/// Gives the check the lines of both runs.
struct LaterCheck<'a, 'c> {
    first: &'a Checker<'c>,
    earlier_lines: usize,
    /// The next run's lines, without those that are unlike any of the first run: a recovery may print its own.
    lines: Vec<Vec<u8>>,
    /// For each of those, its index among the lines of both runs.
    indexes: Vec<usize>,
}

impl<'a, 'c> LaterCheck<'a, 'c> {
    fn new(first: &'a Checker<'c>, recording: &Recording, run: &NextRun) -> Self {
        let kinds = BTreeSet::from_iter(recording.printed().map(first_word));
        let is_known = |line: &str| kinds.contains(first_word(line));
        let earlier_lines = run.earlier_lines();
        // Each line may begin with a new key.
        let takes_all = AckTexts::of(recording).are_given()
            || !run.recording.printed().skip(earlier_lines).any(is_known);
        let all = run.recording.printed().zip(run.recording.printed_bytes());
        let taken = (all.enumerate().skip(earlier_lines))
            .filter(|(_, (line, _))| takes_all || is_known(line));
        let (indexes, lines) = taken.map(|(index, (_, bytes))| (index, bytes)).unzip();
        LaterCheck {
            first,
            earlier_lines,
            lines,
            indexes,
        }
    }
}

impl StateChecker for LaterCheck<'_, '_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<explain::Verdict, CheckError> {
        let executor = executor_of(self.first);
        let verdict = self.first.with_integrity(request.acknowledged, |count| {
            let first = count.min(self.earlier_lines);
            let acks = Acks {
                first,
                later: &self.lines[..count - first],
            };
            Ok(executor
                .observe(request.disk, acks, Cache::of(request))?
                .verdict)
        });
        Ok(self.first.conclude(request.disk, verdict)?)
    }

    fn acknowledged(&self, _events: usize, printed: usize) -> usize {
        printed.min(self.earlier_lines) + self.indexes.partition_point(|index| *index < printed)
    }

    fn may_reject_initial_files(&self) -> bool {
        true
    }

    fn go_on(&self, _progress: &Progress) -> bool {
        self.first.budget.has_time()
    }
}
