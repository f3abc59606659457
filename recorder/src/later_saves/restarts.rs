//! Starts the program again beside what a kill leaves, in a test that has no observer.
//!
//! A check that only reads, and `--old-or-new`, accept a stale lock or a stale temporary file, although
//! it may stop each later save. So the program runs on a kill that has such a *leftover*, and on a kill
//! that differs in nothing else. Without an observer, its exit, the files that it changes, and the bytes of
//! those that old-or-new tests are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use afterimage_disk::disk::{Kind, SimFs};
use afterimage_disk::recording::{Existing, Node, role};

use super::leftovers::{Files, files_of};
use super::transient::Transients;
use crate::check::{
    Budget, Check, Checking, Comparison, Executor, LaterSaves, SearchOptions, Trouble,
};
use crate::faults::moment;
use crate::omission::Omission;
use crate::originals::named;
use crate::recording::{End, Event, Op, Recording, prepare};
use crate::temp_files::{self, Kill, is_lock};
use crate::tmpdir;

struct Leftover {
    names: Vec<String>,
    /// The number of events before the kill that leaves it, and before the kill that does not.
    with_at: usize,
    without_at: usize,
    /// Set if it is outside of the recorded disk.
    temp_files: Option<Kill>,
    /// The program renames it, so it is a new version in the making.
    is_draft: bool,
}

impl Leftover {
    fn has_lock(&self) -> bool {
        self.names.iter().any(|name| is_lock(name))
    }

    /// The gap if the program can't be run.
    fn untried(&self, why: String) -> Omission {
        let names = named(self.names.iter());
        Omission::LeftoverUntried { names, why }
    }
}

/// The result of [`restart_beside_leftovers`].
#[derive(Default)]
pub(crate) struct Restarts {
    pub omissions: Vec<Omission>,
    /// The restarts that a `--known` text has excused, and those texts.
    pub known: u64,
    pub matched: BTreeSet<String>,
}

/// `end`: the files at the exit of the recorded run.
pub(crate) fn restart_beside_leftovers(
    recording: &Recording,
    end: &SimFs,
    explore: &SearchOptions,
    checking: &Checking,
    budget: &Budget<'_>,
) -> Result<Restarts, Trouble> {
    let mut restarts = Restarts::default();
    let transients = Transients::of(recording, explore.options.level);
    let leftovers = leftovers(recording, &transients, explore, checking);
    let Some(first) = leftovers.first() else {
        return Ok(restarts);
    };
    // A resumed search repeats these runs, so its checkpoint does not depend on what they look up.
    let mut checking = checking.clone();
    checking.sandbox.inputs = None;
    let program = match runnable(recording, &checking) {
        Ok(Some(program)) => program,
        Ok(None) => return Ok(restarts),
        Err(why) => {
            // A lock is there to stop a run, so it must be tried.
            restarts
                .omissions
                .extend(first.has_lock().then(|| first.untried(why)));
            return Ok(restarts);
        }
    };
    restarts.omissions.extend(transients.gap());
    let check = Check::Restart(program.to_vec());
    let is_old_or_new = checking.comparison == Some(Comparison::OldOrNew);
    let initial = files_of(&prepare(recording, explore.options.profile).map_err(Trouble::Play)?);
    let lasting = files_of(end);
    let mut kept = kept_files(&initial, &lasting);
    kept.retain(|path| is_old_or_new && !checking.is_in_cache(path));
    let mut restarter = Restarter {
        controls: BTreeMap::new(),
        kept,
        executor: Executor::of_check(&check, explore, &checking, recording, budget)?,
        program,
        recording,
        saved: saved_roles(&initial, &lasting),
        explore,
    };
    for leftover in &leftovers {
        if !budget.has_time() || budget.spent() > explore.time / 4 {
            restarts.omissions.push(Omission::LaterSavesStopped);
            break;
        }
        let mut is_known = |text: &str| {
            let known = Vec::from_iter(explore.known.iter().filter(|known| text.contains(*known)));
            restarts.matched.extend(known.iter().copied().cloned());
            restarts.known += u64::from(!known.is_empty());
            !known.is_empty()
        };
        let names = named(leftover.names.iter());
        let gap = match restarter.outcome(leftover)? {
            Outcome::Works => match leftover.temp_files.as_ref().and_then(Kill::gap) {
                None => continue,
                gap => gap,
            },
            // The signal that cancels the search may have killed the program.
            _ if budget.is_cancelled() => Some(Omission::LaterSavesStopped),
            Outcome::Stops(text)
            | Outcome::Fails(text)
            | Outcome::Skips(text)
            | Outcome::StopsAnyway(text)
            | Outcome::CannotRun(text)
                if is_known(&text) =>
            {
                continue;
            }
            // An editor that stops with an error has kept the old file, which is all that this rule asks.
            Outcome::Stops(message)
                if is_old_or_new && leftover.is_draft && !leftover.has_lock() =>
            {
                restarts
                    .omissions
                    .push(Omission::RefusesDraft { names, message });
                continue;
            }
            Outcome::Stops(message) | Outcome::Fails(message) | Outcome::Skips(message) => {
                Some(Omission::FailsBesideLeftovers { names, message })
            }
            // With a written check, `checked` has the gap of a program that fails in its next run.
            Outcome::StopsAnyway(_) | Outcome::CannotRun(_)
                if !is_old_or_new && !leftover.has_lock() =>
            {
                continue;
            }
            Outcome::StopsAnyway(why) if !leftover.has_lock() => {
                let is_first = restarts
                    .omissions
                    .iter()
                    .all(|earlier| matches!(earlier, Omission::ManyLeftovers { .. }));
                (restarts.omissions).extend(is_first.then_some(Omission::RefusesRestart(why)));
                continue;
            }
            Outcome::StopsAnyway(why) | Outcome::CannotRun(why) => {
                Some(leftover.untried(format!("it fails without that too: {why}")))
            }
            Outcome::TooSlow => Some(Omission::LaterSavesStopped),
        };
        restarts.omissions.extend(gap);
        break;
    }
    Ok(restarts)
}

/// The program, unless the user wants no further run. An error says why it can't run.
pub(super) fn runnable<'c>(
    recording: &Recording,
    checking: &'c Checking,
) -> Result<Option<&'c [OsString]>, String> {
    match &checking.later_saves {
        LaterSaves::Off => Ok(None),
        LaterSaves::Untrusted => {
            Err("the recording is not yours, and there is no --trust-recording".to_owned())
        }
        LaterSaves::Of(_) if recording.end == End::Stopped => {
            Err("the recorded run has not ended by itself".to_owned())
        }
        LaterSaves::Of(program) => match checking.sandbox.verify() {
            Ok(()) => Ok(Some(program)),
            Err(error) => Err(error.to_string()),
        },
    }
}

/// The locks come first.
fn leftovers(
    recording: &Recording,
    transients: &Transients<'_>,
    explore: &SearchOptions,
    checking: &Checking,
) -> Vec<Leftover> {
    // With an observer, the whole test of later saves covers them.
    if matches!(checking.comparison, Some(Comparison::Observe { .. })) {
        return Vec::new();
    }
    let is_only_restarted =
        checking.comparison.is_none() && matches!(explore.check, Check::Restart(_));
    let mut identities = BTreeSet::new();
    let mut all = transients.created.clone();
    all.retain(|(path, _)| identities.insert(transients.identity(path)));
    // Such a search runs the program on each crash state anyway.
    all.retain(|(path, _)| tmpdir::contains(path) || !is_only_restarted);
    all.retain(|(path, _)| !checking.is_in_cache(path));
    // Some programs take an empty lock for a free one, and others fail on it.
    let inside = all.into_iter().flat_map(|(path, event)| {
        let kills = BTreeSet::from([event + 1, filled_at(recording, path, event)]);
        kills.into_iter().map(move |with_at| Leftover {
            names: vec![path.replacen(tmpdir::NAME, "$TMPDIR", 1)],
            with_at,
            without_at: event,
            temp_files: None,
            is_draft: is_renamed(recording, path),
        })
    });
    let kills = temp_files::kills(recording).into_iter();
    let outside = kills.filter(|kill| !kill.files.is_empty());
    let outside = outside.map(|kill| Leftover {
        names: kill.names.clone(),
        with_at: kill.at,
        without_at: kill.at,
        temp_files: Some(kill),
        is_draft: false,
    });
    let mut leftovers = Vec::from_iter(outside.chain(inside));
    leftovers.sort_by_key(|leftover| !leftover.has_lock());
    leftovers
}

/// The number of events after which the program turns away from the entry that it creates at `creation`.
pub(super) fn filled_at(recording: &Recording, path: &str, creation: usize) -> usize {
    let mut files = BTreeSet::from_iter(recording.events[creation].op.file());
    let fills = |event: &&Event| match &event.op {
        Op::Create {
            path: inner, file, ..
        } => Path::new(inner).starts_with(path) && files.insert(*file),
        Op::Write { file, .. } | Op::SetLen { file, .. } | Op::Sync { file, .. } => {
            files.contains(file)
        }
        Op::Mode { path: inner, .. } => Path::new(inner).starts_with(path),
        _ => false,
    };
    let later = recording.events[creation + 1..].iter();
    creation + 1 + later.take_while(fills).count()
}

fn is_renamed(recording: &Recording, path: &str) -> bool {
    recording.events.iter().any(|event| match &event.op {
        Op::Rename { from, .. } => from == path,
        Op::Exchange { a, b } => a == path || b == path,
        _ => false,
    })
}

/// The roles of the lasting files that the recorded run has created or changed.
fn saved_roles(initial: &Files, lasting: &Files) -> BTreeSet<String> {
    let changed = (lasting.iter())
        .filter(|(path, kind)| **kind != Kind::Dir && initial.get(*path) != Some(kind));
    changed.map(|(path, _)| role(path)).collect()
}

/// The files that have bytes both before and after the recorded run.
fn kept_files(initial: &Files, lasting: &Files) -> Vec<String> {
    let has_bytes = |kind: &Kind| matches!(kind, Kind::File { len: 1.., .. });
    let kept = (lasting.iter())
        .filter(|(path, kind)| has_bytes(kind) && initial.get(*path).is_some_and(has_bytes));
    kept.map(|(path, _)| path.clone()).collect()
}

#[derive(PartialEq)]
enum Outcome {
    Works,
    /// Only beside the leftover, it ends with this error, and has changed no old file.
    Stops(String),
    /// Only beside the leftover, it fails in another way.
    Fails(String),
    /// Only beside the leftover, it ends as usual and leaves out a save or spoils it.
    Skips(String),
    /// It ends with this error without the leftover too, and neither run has changed an old file.
    StopsAnyway(String),
    /// It fails in another way without the leftover too.
    CannotRun(String),
    TooSlow,
}

struct Restarter<'a> {
    executor: Executor<'a>,
    program: &'a [OsString],
    recording: &'a Recording,
    /// The [`kept_files`], if old-or-new is the check.
    kept: Vec<String>,
    /// See [`saved_roles`].
    saved: BTreeSet<String>,
    explore: &'a SearchOptions,
    /// The first run on each kill without a leftover, by [`Leftover::without_at`]. An empty leftover and a
    /// filled one share it.
    controls: BTreeMap<usize, Restart>,
}

#[derive(Clone)]
struct Restart {
    /// `None` if it ends like the recorded run.
    failure: Option<String>,
    has_timed_out: bool,
    /// It has changed an old file, or the sandbox has refused one of its calls.
    may_have_harmed: bool,
    /// The roles of the files that it has created or changed.
    saved: BTreeSet<String>,
    /// One for each of the [`kept_files`].
    hashes: Vec<Option<u64>>,
}

impl Restart {
    /// The outcome, if this run has to change files of the `expected` roles.
    fn outcome(&self, expected: &BTreeSet<String>) -> Outcome {
        match (&self.failure, expected.difference(&self.saved).next()) {
            (Some(how), _) if self.may_have_harmed => Outcome::Fails(how.clone()),
            (Some(how), _) => Outcome::Stops(how.clone()),
            (None, Some(role)) => {
                Outcome::Skips(format!("it ends as usual, but does not save {role}"))
            }
            (None, None) => Outcome::Works,
        }
    }
}

impl Restarter<'_> {
    fn killed(&self, at: usize) -> Result<SimFs, Trouble> {
        let killed = moment(self.recording, self.explore.options.profile, at);
        Ok(killed.map_err(Trouble::Play)?.disk)
    }

    fn control(&mut self, at: usize, limit: Duration) -> Result<Restart, Trouble> {
        if let Some(known) = self.controls.get(&at) {
            return Ok(known.clone());
        }
        let control = self.run(&self.killed(at)?, /* kill */ None, limit)?;
        self.controls.insert(at, control.clone());
        Ok(control)
    }

    fn outcome(&mut self, leftover: &Leftover) -> Result<Outcome, Trouble> {
        let with = self.killed(leftover.with_at)?;
        let kill = leftover.temp_files.as_ref();
        // The search needs most of the time.
        let short_limit = self.explore.check_limit.min(self.explore.time / 8);
        let mut expected = self.saved.clone();
        let first = self.run(&with, kill, short_limit)?;
        if first.outcome(&expected) == Outcome::Works && self.kept.is_empty() {
            return Ok(Outcome::Works);
        }
        let control = self.control(leftover.without_at, short_limit)?;
        if first.outcome(&expected) == Outcome::Works
            && (control.failure.is_some() || first.hashes == control.hashes)
        {
            return Ok(Outcome::Works);
        }
        match &control.failure {
            Some(_) if control.has_timed_out => return Ok(Outcome::TooSlow),
            Some(how) if first.may_have_harmed || control.may_have_harmed => {
                return Ok(Outcome::CannotRun(how.clone()));
            }
            Some(how) => return Ok(Outcome::StopsAnyway(how.clone())),
            None => expected.retain(|role| control.saved.contains(role)),
        }
        if first.outcome(&expected) == Outcome::Works && first.hashes == control.hashes {
            return Ok(Outcome::Works);
        }
        // The first run may have met a busy machine, or may wait for a lock to expire.
        let second = self.run(&with, kill, self.explore.check_limit)?;
        if second.outcome(&expected) != Outcome::Works || second.hashes == control.hashes {
            return Ok(second.outcome(&expected));
        }
        // A program may save the time or random bytes, so each kind of run has to repeat its own.
        let without = self.killed(leftover.without_at)?;
        let again = self.run(&without, /* kill */ None, short_limit)?;
        let differs = |file: &usize| {
            let [first, second, control, again] =
                [&first, &second, &control, &again].map(|run| run.hashes[*file]);
            first == second && control == again && first != control
        };
        Ok((0..self.kept.len())
            .find(differs)
            .map_or(Outcome::Works, |file| {
                let name = named([&self.kept[file]].into_iter());
                Outcome::Skips(format!("it ends as usual, but saves other bytes in {name}"))
            }))
    }

    fn run(&self, disk: &SimFs, kill: Option<&Kill>, limit: Duration) -> Result<Restart, Trouble> {
        let restarted =
            (self.executor).restart(self.program, self.recording, disk, kill, &self.kept, limit)?;
        let end = restarted.run.end.as_ref();
        let is_usual = end.is_some_and(|end| *end == End::Exit(0) || *end == self.recording.end);
        let refusal = restarted.refusal.map(|refusal| format!("it {refusal}"));
        let lost = self
            .kept
            .iter()
            .zip(&restarted.hashes)
            .find(|(_, hash)| hash.is_none());
        let loss = lost
            .map(|(path, _)| format!("it leaves {} empty or missing", named([path].into_iter())));
        let harm = refusal.or(loss);
        let saved = BTreeSet::from_iter(restarted.changed.iter().map(|path| role(path)));
        let is_changed =
            |old: &Existing| old.node != Node::Dir && restarted.changed.contains(&old.path);
        Ok(Restart {
            has_timed_out: end == Some(&End::Stopped),
            may_have_harmed: harm.is_some() || self.recording.before.iter().any(is_changed),
            failure: harm.or((!is_usual).then_some(restarted.run.ending)),
            saved,
            hashes: restarted.hashes,
        })
    }
}
