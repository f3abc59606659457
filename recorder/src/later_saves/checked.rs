//! Crashes the program's next run in a test with a written check.
//!
//! Such a check was written for a single run, and may reject what any second one does. So a failure counts
//! only if the next run passes after the *twins* of its kill, which have the same data: the kill after a sync
//! that the first has prevented, or those before and after the life of a transient entry, which may commit a save.
//! If a twin fails too, the run after the clean exit decides: the twin of the kill at the last acknowledgement.

use std::collections::BTreeSet;
use std::time::Duration;

use afterimage_disk::explain::{self, CrashSpec, FindingKind};
use afterimage_disk::explore::Level;
use afterimage_disk::recording::{Outline, role};

use super::later_check::{LaterCheck, LaterLines};
use super::rerun::{Rerunner, executor_of, has_temp_files};
use super::restarts::{filled_at, runnable};
use super::search::{NewSaves, search_saves};
use super::transient::Transients;
use super::{Stop, Tested, Untested};
use crate::check::{Cache, Check, Checker, Checking, Executor, SearchOptions, Trouble};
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
    is_beside_leftover: bool,
}

enum Outcome {
    Passed,
    Failed(Box<Recovery>),
    /// The search of the first run reports that, or has suppressed it.
    KillFails,
    /// With the program's exit in words.
    RunFails(String),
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
    let crash = CrashSpec::kill(checker.explore.options.profile, next.kill).to_string();
    let earlier = checker.budget.earlier;
    let is_reused = earlier.is_some_and(|earlier| earlier.next_runs.contains_key(&crash));
    let (mut gaps, known) = (BTreeSet::new(), checker.set_aside());
    let mut after = |at: usize| after_kill(checker, recording, rerunner, at, &mut gaps);
    let conclusion = if is_reused {
        Conclusion::Passed
    } else {
        conclude(checker.explore, recording, next, &mut after)?
    };
    match conclusion {
        Conclusion::Passed => (),
        Conclusion::Failed(run) => tested.failed = Some(*run),
        Conclusion::Blind(gap) => drop(gaps.insert(gap)),
        Conclusion::Untested(fact) => {
            tested.untested.extend(fact);
            return Ok(());
        }
        Conclusion::Known(texts) => {
            tested.known += 1;
            tested.matched.extend(texts);
            return Ok(());
        }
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

/// What the run after a kill means, beside the runs that it is compared with.
enum Conclusion {
    Passed,
    Failed(Box<Recovery>),
    Blind(Omission),
    /// `None` if another part of the report has the reason.
    Untested(Option<Untested>),
    /// The program refuses to run, with a message that has these texts of `--known`.
    Known(Vec<String>),
}

/// `after` gives the outcome of the run that follows so many events.
fn conclude(
    explore: &SearchOptions,
    recording: &Recording,
    next: &Twins,
    after: &mut dyn FnMut(usize) -> Result<Outcome, Stop>,
) -> Result<Conclusion, Stop> {
    let exit = recording.events.len();
    let run = match after(next.kill)? {
        Outcome::Passed => return Ok(Conclusion::Passed),
        Outcome::KillFails => return Ok(Conclusion::Untested(None)),
        Outcome::NeedsTmpdir => {
            let fact = Untested::NeedsTmpdir(next.leaves.clone());
            return Ok(Conclusion::Untested(Some(fact)));
        }
        // The restarts beside leftovers have their own controls and advice.
        Outcome::RunFails(_) if next.is_beside_leftover => return Ok(Conclusion::Untested(None)),
        Outcome::RunFails(how) => {
            let mut known = explore.known.clone();
            known.retain(|text| how.contains(text));
            return Ok(if !known.is_empty() {
                Conclusion::Known(known)
            } else if let Outcome::RunFails(_) = after(exit)? {
                Conclusion::Untested(Some(Untested::RunsOnlyOnce))
            } else {
                Conclusion::Blind(Omission::FailsAfterKill(how))
            });
        }
        Outcome::Failed(run) => run,
    };
    let mut twins_pass = true;
    for twin in &next.twins {
        twins_pass = twins_pass && matches!(after(*twin)?, Outcome::Passed);
    }
    if twins_pass {
        return Ok(Conclusion::Failed(run));
    }
    let last_line = recording
        .events
        .iter()
        .rposition(|event| event.op.is_print());
    match (after(exit)?, last_line) {
        (Outcome::Failed(second), _) if lacks_only_syncs(&second) => {
            return Ok(Conclusion::Failed(second));
        }
        (Outcome::Failed(_), _) => {
            return Ok(Conclusion::Untested(Some(Untested::CheckKnowsOneRun)));
        }
        (Outcome::Passed, Some(line)) if let Outcome::Failed(run) = after(line + 1)? => {
            return Ok(Conclusion::Failed(run));
        }
        _ => (),
    }
    Ok(Conclusion::Blind(Omission::RejectedAfterKill(
        run.first.to_string(),
    )))
}

/// Syncs make the check pass, so it does know a second run.
fn lacks_only_syncs(run: &Recovery) -> bool {
    let mut findings = run.explained.findings.iter();
    findings.len() > 0 && findings.all(|found| found.kind == FindingKind::MissingSync)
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
        is_beside_leftover: true,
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
            is_beside_leftover: false,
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
    let run = match rerunner.after_kill(&killed)? {
        Ok(run) => run,
        Err(how) => return Ok(Outcome::RunFails(how)),
    };
    let crash = CrashSpec::kill(profile, at);
    let mut search = |lines: Vec<usize>| {
        let check = LaterCheck::new(checker, recording, &run, lines);
        search_saves(checker, &crash, &run, NewSaves::of(&run), &check, gaps)
    };
    let lines = LaterLines::of(recording, &run);
    if let Some(failed) = search(lines.acknowledgements.clone())? {
        return Ok(Outcome::Failed(Box::new(failed)));
    }
    if let Some(unclear) = lines.unclear.first() {
        let mut all = [&lines.acknowledgements[..], &lines.unclear].concat();
        all.sort_unstable();
        if search(all)?.is_some() {
            let line = run.recording.printed().nth(*unclear);
            let line = line.expect("the index is that of a line");
            gaps.insert(Omission::UnclearLaterLine(format!("{line:?}")));
        }
    }
    Ok(Outcome::Passed)
}
