//! Crashes the program's next run in a test with a written check.
//!
//! Such a check may reject what any second run does. So a rejected run is a finding only if the runs after the
//! *twins* of its kill pass, which have the same data, or if syncs alone make the check pass. Any other failure
//! makes the test blind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use afterimage_disk::explain::{self, CrashSpec, FindingKind};
use afterimage_disk::explore::Level;
use afterimage_disk::recording::{Outline, role};

use super::growth::starts_over;
use super::later_check::{LaterCheck, LaterLines};
use super::rerun::{Rerunner, executor_of};
use super::restarts::{filled_at, runnable};
use super::search::{NewSaves, search_saves};
use super::transient::Transients;
use super::{Stop, Tested, Untested};
use crate::capture::acks::AckTexts;
use crate::check::{Cache, Check, Checker, Checking, Executor, NextRun, Trouble};
use crate::faults::moment;
use crate::omission::Omission;
use crate::originals::named;
use crate::recording::{Op, Recording};
use crate::recovery::Recovery;
use crate::report::LaterSaveStart;
use crate::resume::Pass;
use crate::temp_files::{self, Kill};

/// The numbers of events before a kill, and before its twins. The clean exit has no twins.
struct Twins {
    kill: usize,
    twins: Vec<usize>,
    /// What the kill leaves outside of the recorded disk. Its twins leave nothing there.
    temp_files: Option<Kill>,
    /// The kill and what only it leaves, in words.
    what: String,
}

enum Outcome {
    Passed,
    /// The search of the first run reports that, or has suppressed it.
    KillFails,
    /// The check rejects a crash state of the next run.
    Rejected(Box<Recovery>),
    /// The program fails, and keeps the data. With its exit in words.
    Refused(String),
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
    kills.retain(|next| next.twins.is_empty() || explore.options.shard.has(next.kill));
    let Ok(Some(program)) = runnable(recording, checking) else {
        return Ok(true);
    };
    if tested.checked_kills == kills.len() || tested.failed.is_some() || tested.fails_first_crash {
        return Ok(true);
    }
    let mut search = |executor: &Executor<'_>| {
        budget.has_time().ok_or(Stop::OutOfTime)?;
        let mut runs = NextRuns {
            checker,
            recording,
            rerunner: Rerunner::new(checker, executor, recording, program, None)?,
            gaps: BTreeSet::new(),
            acks: BTreeSet::new(),
            exemptions: BTreeSet::new(),
            starts_over: tested.untested.contains(&Untested::StartsOver),
        };
        while let Some(next) = kills.get(tested.checked_kills)
            && tested.failed.is_none()
            && budget.spent() < until
        {
            runs.test_after(next, tested)?;
            tested.checked_kills += 1;
        }
        Ok(runs.rerunner.end()?)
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

struct NextRuns<'a, 'c, 'e> {
    checker: &'a Checker<'c>,
    recording: &'a Recording,
    rerunner: Rerunner<'a, 'c, 'e>,
    /// What the runs for the current kill have left untested.
    gaps: BTreeSet<Omission>,
    /// Their part of [`Tested::later_acks`].
    acks: BTreeSet<String>,
    /// What the check was excused for in those runs. A resumed search repeats them, so that its report says so too.
    exemptions: BTreeSet<Untested>,
    /// The run after the clean exit has shown that the workload replaces its data.
    starts_over: bool,
}

impl NextRuns<'_, '_, '_> {
    fn test_after(&mut self, next: &Twins, tested: &mut Tested) -> Result<(), Stop> {
        let checker = self.checker;
        let crash = CrashSpec::kill(checker.explore.options.profile, next.kill).to_string();
        let key = temp_files::key(&crash, next.temp_files.as_ref());
        let earlier = checker.budget.earlier;
        let is_reused = earlier.is_some_and(|earlier| earlier.next_runs.contains_key(&key));
        let set_aside = checker.set_aside();
        let outcome = if is_reused {
            Outcome::Passed
        } else {
            self.after(next.kill, next.temp_files.as_ref())?
        };
        let is_plain = self.gaps.is_empty() && self.acks.is_empty() && self.exemptions.is_empty();
        if matches!(outcome, Outcome::Passed) {
            tested.untested.append(&mut self.exemptions);
        }
        let has_run = matches!(outcome, Outcome::Passed | Outcome::Rejected(_));
        match outcome {
            Outcome::Passed if is_plain && checker.set_aside() == set_aside => {
                tested.passed.insert(key, Pass::Saved);
            }
            Outcome::Passed | Outcome::KillFails => (),
            Outcome::Rejected(run) => self.judge_rejection(next, *run, tested)?,
            // The restarts beside leftovers report a refusal that the files cause.
            Outcome::Refused(_)
                if next.temp_files.is_some()
                    && !matches!(self.after(next.kill, None)?, Outcome::Refused(_)) => {}
            Outcome::Refused(how) => self.judge_refusal(next, how, tested)?,
        }
        self.exemptions.clear();
        tested.reused += u64::from(is_reused);
        tested.left_out.append(&mut self.gaps);
        tested.later_acks.append(&mut self.acks);
        let what = next.what.clone();
        (tested.report.starts).extend(has_run.then_some(LaterSaveStart { crash, what }));
        Ok(())
    }

    fn judge_rejection(
        &mut self,
        next: &Twins,
        run: Recovery,
        tested: &mut Tested,
    ) -> Result<(), Stop> {
        let mut is_proved = !next.twins.is_empty() || lacks_only_syncs(&run);
        for twin in &next.twins {
            is_proved = is_proved && matches!(self.after(*twin, None)?, Outcome::Passed);
        }
        if is_proved {
            tested.failed = Some(run);
        } else if next.twins.is_empty() {
            // The check would reject the runs after the kills as well.
            return Err(Stop::LeftOut(Omission::SecondRunRejected));
        } else {
            (self.gaps).insert(Omission::RejectedAfterKill(run.first.to_string()));
        }
        Ok(())
    }

    fn judge_refusal(
        &mut self,
        next: &Twins,
        how: String,
        tested: &mut Tested,
    ) -> Result<(), Stop> {
        let mut known = self.checker.explore.known.clone();
        known.retain(|text| how.contains(text));
        if !known.is_empty() {
            tested.known += 1;
            tested.matched.extend(known);
        } else if next.twins.is_empty() {
            return Err(Stop::LeftOut(Omission::LaterRunFails(how)));
        } else {
            self.gaps.insert(Omission::FailsAfterKill(how));
        }
        Ok(())
    }

    /// `at`: the number of events before the kill. A run that fails is searched too, because it may do harm first.
    fn after(&mut self, at: usize, temp_files: Option<&Kill>) -> Result<Outcome, Stop> {
        let checker = self.checker;
        let profile = checker.explore.options.profile;
        let killed = moment(self.recording, profile, at).map_err(Trouble::Play)?;
        checker.budget.has_time().ok_or(Stop::OutOfTime)?;
        let of_kill = (checker.oracle).check(&killed.disk, killed.acknowledged, Cache::Use);
        match checker.conclude(&killed.disk, of_kill)? {
            explain::Verdict::Pass => (),
            explain::Verdict::Stopped => return Err(Stop::OutOfTime),
            _ => return Ok(Outcome::KillFails),
        }
        let (run, failure) = self.rerunner.after_kill(&killed, temp_files)?;
        (self.acks).extend(AckTexts::only_later(self.recording, &run.recording));
        let mut rejected = self.search(&run)?;
        if at == self.recording.events.len()
            && temp_files.is_none()
            && !self.starts_over
            && rejected.as_ref().is_some_and(|run| !lacks_only_syncs(run))
            && starts_over(self.recording, &run, profile).map_err(Trouble::Play)?
        {
            self.starts_over = true;
            self.exemptions.insert(Untested::StartsOver);
            rejected = self.search(&run)?;
        }
        Ok(match (rejected, failure) {
            (Some(run), _) => Outcome::Rejected(Box::new(run)),
            (None, Some(how)) => Outcome::Refused(how),
            (None, None) => Outcome::Passed,
        })
    }

    fn search(&mut self, run: &NextRun) -> Result<Option<Recovery>, Stop> {
        let (checker, recording, gaps) = (self.checker, self.recording, &mut self.gaps);
        let crash = CrashSpec::kill(checker.explore.options.profile, run.earlier_events);
        let mut search = |lines: Vec<usize>| {
            let check = LaterCheck::new(checker, recording, run, lines, self.starts_over);
            let failed = search_saves(checker, &crash, run, NewSaves::of(run), &check, gaps);
            (self.exemptions).extend(check.has_read_ahead().then_some(Untested::ReadsAhead));
            failed
        };
        let lines = LaterLines::of(recording, run);
        if let Some(failed) = search(lines.acknowledgements.clone())? {
            return Ok(Some(failed));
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
        Ok(None)
    }
}

/// Syncs make the check pass, so it does know a second run.
fn lacks_only_syncs(run: &Recovery) -> bool {
    let mut findings = run.explained.findings.iter();
    findings.len() > 0 && findings.all(|found| found.kind == FindingKind::MissingSync)
}

/// The clean exit, the last acknowledgement, the first and the last time of each transient entry and temporary file,
/// and the first sync of each kind of file.
fn kills(recording: &Recording, level: Level) -> Vec<Twins> {
    let transients = Transients::of(recording, level);
    // At the first time, there may be no data to lose yet.
    let mut times = BTreeMap::new();
    for &(path, event) in &transients.created {
        let time = (event, path);
        times.entry(transients.identity(path)).or_insert([time; 2])[1] = time;
    }
    let created = BTreeSet::from_iter(times.into_values().flatten()).into_iter();
    let beside_leftovers = created.map(|(event, path)| Twins {
        kill: filled_at(recording, path, event),
        twins: [event]
            .into_iter()
            .chain(gone_at(recording, path, event))
            .collect(),
        temp_files: None,
        what: format!("a kill that leaves {path}"),
    });
    let outside = temp_files::kills(recording).into_iter();
    let outside = outside.filter(|kill| !kill.files.is_empty());
    let beside_temp_files = outside.map(|kill| Twins {
        kill: kill.at,
        twins: vec![kill.at],
        what: format!("a kill that leaves {}", named(kill.names.iter())),
        temp_files: Some(kill),
    });
    let outline = Outline::of(recording);
    let mut roles = BTreeSet::new();
    let before_syncs = (1..recording.events.len()).filter_map(|event| {
        let (op, path) = (&recording.events[event].op, &outline.steps[event].path);
        let is_new = matches!(op, Op::Sync { .. } | Op::SyncDir { .. }) && roles.insert(role(path));
        is_new.then(|| Twins {
            kill: event,
            twins: vec![event + 1],
            temp_files: None,
            what: format!(
                "a kill that leaves {} unsynced",
                if path.is_empty() { "." } else { path }
            ),
        })
    });
    let exit = recording.events.len();
    let at_exit = (exit > 0).then(|| Twins {
        kill: exit,
        twins: Vec::new(),
        temp_files: None,
        what: "the clean exit".to_owned(),
    });
    let last_line = recording
        .events
        .iter()
        .rposition(|event| event.op.is_print());
    let at_last_line = last_line.filter(|line| line + 1 < exit).map(|line| Twins {
        kill: line + 1,
        twins: vec![exit],
        temp_files: None,
        what: "a kill at the last acknowledgement".to_owned(),
    });
    let others = (beside_leftovers.chain(beside_temp_files)).chain(before_syncs);
    at_exit
        .into_iter()
        .chain(at_last_line)
        .chain(others)
        .collect()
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
