//! The fixes that a report may state: those that were applied to the recording, with the search
//! repeated. `run.rs` does that for missing syncs, and this file for the atomic replacement of files.

use std::collections::BTreeSet;
use std::io;

use super::checker::{CheckError, CheckRequest, SearchError, StateChecker, Verdict};
use super::entries::{destination, is_within};
use super::finding::{Finding, FindingKind, Missing};
use super::outcome::{SearchOutcome, search_recording};
use super::replacement::{Replaced, replaced};
use super::rewrites::{Rewrite, Rewrites};
use super::{CrashSpec, Explained, Options, Progress};
use crate::disk::{self, Profile};
use crate::recording::{FileNames, Op, Outline, Recording, finished, role};

#[derive(Debug, Default)]
pub struct Fixes {
    /// The search with all fixes in place.
    pub(super) verified: Option<Verified>,
    /// The crash of the one finding about rewrites, and all of these.
    pub(super) rewritten: Option<(CrashSpec, Rewrites)>,
    pub(super) replacement: Trial,
    /// Only a shard of the search was repeated.
    pub(super) is_shard: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Verified {
    pub profile: Profile,
    pub states: u64,
    /// Findings without a fix still fail.
    pub has_rest: bool,
    /// Some of the states fail in a way that the checker suppresses.
    pub has_suppressed: bool,
}

/// What has come of replacing the files atomically.
#[derive(Debug, Default)]
pub(super) enum Trial {
    #[default]
    Stopped,
    Passed,
    Failed,
    /// The program would do something else with that change, so the change is no fix.
    Unfit,
    /// The same, and the file that is changed in place at `path` has a second name.
    HardLink {
        path: String,
        other: String,
    },
    Error(String),
}

impl Fixes {
    /// The missing syncs, if the search on `profile` has verified them.
    pub fn of_syncs(explained: &Explained, profile: Profile) -> Self {
        let is_rest =
            |found: &Finding| found.profile == profile && found.kind != FindingKind::MissingSync;
        let verified = explained.proof.map(|proof| Verified {
            profile,
            states: proof.states,
            has_rest: explained.findings.iter().any(is_rest),
            has_suppressed: false,
        });
        Fixes {
            verified,
            ..Fixes::default()
        }
    }

    /// Says whether the verification has passed over failures that the checker suppresses.
    #[must_use]
    fn with_suppressed(mut self, has_suppressed: bool) -> Self {
        if let Some(verified) = &mut self.verified {
            verified.has_suppressed = has_suppressed;
        }
        self
    }

    /// Also searches again with the failing rewrites made atomic. The findings that this cures
    /// become one.
    pub fn verify(
        recording: &Recording,
        options: Options,
        checker: &dyn StateChecker,
        outcome: &mut SearchOutcome,
    ) -> Self {
        let mut fixes = Self::of_syncs(&outcome.explained, options.profile)
            .with_suppressed(outcome.proof_has_suppressed);
        fixes.is_shard = options.shard.of > 1;
        let Some((example, rewrites)) = failing_rewrites(recording, options.profile, outcome)
        else {
            return fixes;
        };
        let trial = ReplacementTrial {
            original: recording,
            edited: replaced(recording, &rewrites, recording.events.len()),
            rewrites: &rewrites,
            checker,
            before: outcome.explained.progress,
        };
        fixes.replacement = match trial.run(options, &example, &mut outcome.explained) {
            Ok(verified) => {
                fixes.verified = Some(verified);
                Trial::Passed
            }
            Err(failure) => failure,
        };
        // Without the proof, nothing says that it is a mistake to write a new file under its name.
        if example.kind == FindingKind::InPlace || matches!(fixes.replacement, Trial::Passed) {
            fixes.rewritten = Some((example.crash, rewrites));
        }
        fixes
    }

    pub(super) fn rewrites_of(&self, found: &Finding) -> &[Rewrite] {
        let own = self.rewritten.as_ref().filter(|it| it.0 == found.crash);
        own.map_or(&[], |(_, rewrites)| &rewrites.all)
    }

    /// The files that a finding is about, if it is that of the rewrites.
    pub fn rewritten_paths(&self, found: &Finding) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        let paths = self.rewrites_of(found).iter().map(|it| &*it.path);
        paths.filter(|path| seen.insert(*path)).collect()
    }
}

/// The plainest finding within a rewrite, and all rewrites of the files that have failed.
fn failing_rewrites(
    recording: &Recording,
    profile: Profile,
    outcome: &SearchOutcome,
) -> Option<(Finding, Rewrites)> {
    let mut findings = Vec::from_iter(&outcome.explained.findings);
    findings.retain(|it| {
        it.profile == profile && it.kind != FindingKind::MissingSync && !it.unexplained
    });
    let rewrites = findings.first().map(|_| Rewrites::of(recording))?;
    let is_whole = |it: &&Rewrite| it.has_data && (it.replaces || !it.is_continued);
    let rewrite_of = |found: &Finding| rewrites.of_finding(recording, found).filter(is_whole);
    // A lock file does harm even when it is complete.
    let ends_within = |end| rewrites.with_event(end).is_some_and(|it| it.has_data);
    findings
        .retain(|it| it.kind == FindingKind::InPlace || it.harmless_after.is_none_or(ends_within));
    findings.retain(|found| rewrite_of(found).is_some());
    let example = findings
        .iter()
        .min_by_key(|it| (it.kind != FindingKind::InPlace, !it.kill))?;
    let paths = findings.iter().filter_map(|it| Some(&rewrite_of(it)?.path));
    let roles = BTreeSet::from_iter(paths.chain(&outcome.rewritten).map(|path| role(path)));
    let has_failed = |it: &&Rewrite| roles.contains(&role(&it.path));
    // A search that has ended early has not reached all files that the same code writes.
    let stack = |it: &Rewrite| recording.events[it.first()].stack;
    let stacks = BTreeSet::from_iter(rewrites.all.iter().filter(has_failed).filter_map(stack));
    let is_unreached =
        |it| !outcome.explained.complete && stack(it).is_some_and(|it| stacks.contains(&it));
    let chosen = rewrites.all.iter().filter(is_whole);
    let chosen = chosen.filter(|it| has_failed(it) || is_unreached(*it));
    Some(((*example).clone(), Rewrites::new(chosen.cloned().collect())))
}

struct ReplacementTrial<'a> {
    original: &'a Recording,
    edited: Replaced,
    rewrites: &'a Rewrites,
    checker: &'a dyn StateChecker,
    /// The progress of the first search.
    before: Progress,
}

impl ReplacementTrial<'_> {
    /// If the fix holds, removes the findings that it cures, except for the example.
    fn run(
        &self,
        options: Options,
        example: &Finding,
        first: &mut Explained,
    ) -> Result<Verified, Trial> {
        let second = self.search(options, first.findings.len())?;
        let (rest, outline) = (&second.explained.findings, Outline::of(self.original));
        let subject = |found: &Finding| found.missing.first().map(|it| it.after).or(found.fatal);
        let shape = |event: usize| outline.steps[event].shape;
        let is_like = |old: &Finding, new: &Finding| {
            let origin = subject(new).map(|event| self.edited.origins[event]);
            (old.kind, old.profile) == (new.kind, new.profile)
                && (subject(old).map(shape) == origin.map(shape)
                    || self.earlier_sync(old, new).is_some())
        };
        // No state within a kill window is tried, so a kill that still fails may hide the rewrites.
        let is_reported = |new: &Finding| {
            let is_own = new.kill || new.unexplained || is_like(example, new);
            !is_own && first.findings.iter().any(|old| is_like(old, new))
        };
        if second.is_stopped && rest.iter().all(|it| it.unexplained || is_reported(it)) {
            return Err(Trial::Stopped);
        }
        let lacks_sync = |found: &Finding| found.kind == FindingKind::MissingSync;
        let is_unproved = rest.iter().any(lacks_sync) && second.explained.proof.is_none();
        if is_unproved || rest.len() >= first.findings.len() || !rest.iter().all(is_reported) {
            return Err(Trial::Failed);
        }
        // With a shared journal, the new syncs may also save other files. Those stay findings.
        first.findings.retain(|old| {
            old.profile != options.profile
                || old.crash == example.crash
                || rest.iter().any(|new| is_like(old, new))
                || old.missing.iter().any(|it| !self.is_made_durable(it.after))
        });
        for new in rest {
            if let Some(old) = first.findings.iter_mut().find(|old| is_like(old, new)) {
                self.adopt_syncs(old, new, &outline);
            }
        }
        first.proof = second.explained.proof;
        Ok(Verified {
            profile: options.profile,
            states: (first.proof).map_or(second.explained.progress.checks, |it| it.states),
            has_rest: !rest.iter().all(lacks_sync),
            has_suppressed: match first.proof {
                Some(_) => second.proof_has_suppressed,
                None => second.suppressed_by_checker > 0,
            },
        })
    }

    /// The sync of `new` in the original recording, if it saves the same change as that of `old`
    /// and is due earlier.
    fn earlier_sync(&self, old: &Finding, new: &Finding) -> Option<Missing> {
        let (late, early, origins) = (
            old.missing.first()?,
            new.missing.first()?,
            &self.edited.origins,
        );
        let (after, before) = (origins[early.after], origins[early.before]);
        let is_same = old.one_is_enough
            && new.one_is_enough
            && late.path == early.path
            && old.lost.first()?.event == origins[new.lost.first()?.event];
        (is_same && after < before && before < late.before).then(|| Missing {
            after,
            before,
            ..late.clone()
        })
    }

    /// The syncs that are verified are those of the second search. They may be due earlier, or at
    /// more places, because the first search has tried no power cut during a rewrite.
    fn adopt_syncs(&self, old: &mut Finding, new: &Finding, outline: &Outline) {
        let shape = |event: usize| outline.steps[event].shape;
        let new_shape = |event: usize| shape(self.edited.origins[event]);
        if let Some(earlier) = self.earlier_sync(old, new) {
            old.places
                .retain(|place| *place != old.missing[0].after + 1);
            old.missing = vec![earlier];
        }
        for sync in &mut old.missing {
            let after = sync.after;
            for proved in new
                .missing
                .iter()
                .filter(|it| new_shape(it.after) == shape(after))
            {
                let is_deadline = |event: &usize| shape(*event) == new_shape(proved.before);
                sync.before = (after + 1..sync.before)
                    .find(is_deadline)
                    .unwrap_or(sync.before);
            }
        }
        let known = BTreeSet::from_iter(old.places.iter().copied());
        let places = new.places.iter().map(|place| self.origin(*place));
        old.places
            .extend(places.filter(|place| !known.contains(place)));
        old.places.sort_unstable();
    }

    fn search(&self, options: Options, findings_max: usize) -> Result<SearchOutcome, Trial> {
        if !self.checker.go_on(&self.before) {
            return Err(Trial::Stopped);
        }
        let trouble = |error: io::Error| Trial::Error(error.to_string());
        let wanted = final_files(self.original).map_err(trouble)?;
        match final_files(&self.edited.recording) {
            Ok(files) if files == wanted => (),
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => return Err(trouble(error)),
            // The original can be played, so any other error is a step that the edit has made impossible.
            _ => return Err(self.hard_link().unwrap_or(Trial::Unfit)),
        }
        let origins = &self.edited.origins;
        let options = Options {
            then_posix: false,
            sound_max: 0,
            findings_max,
            safe_events: origins.partition_point(|event| *event < options.safe_events),
            ..options
        };
        let second = search_recording(&self.edited.recording, options, self);
        let error = second.error.as_ref().map(SearchError::to_string);
        error.map_or(Ok(second), |error| Err(Trial::Error(error)))
    }

    /// A rename changes what the program does to a file with several hard links.
    fn hard_link(&self) -> Option<Trial> {
        let recording = self.original;
        let initial = recording.before.iter().map(|existing| &*existing.path);
        let later = recording.events.iter().flat_map(|event| event.op.paths());
        let paths = BTreeSet::from_iter(initial.chain(later));
        let mut in_place = self
            .rewrites
            .all
            .iter()
            .filter(|rewrite| rewrite.keeps_file);
        in_place.find_map(|rewrite| {
            let names = FileNames::at(recording, rewrite.first());
            let file = names.get(&rewrite.path)?;
            let is_other_name =
                |path: &&&str| **path != &*rewrite.path && names.get(path) == Some(file);
            Some(Trial::HardLink {
                path: rewrite.path.to_string(),
                other: (*paths.iter().find(is_other_name)?).to_owned(),
            })
        })
    }

    /// Whether the event belongs to a rewrite, or makes what one renames into place or links to.
    fn is_made_durable(&self, event: usize) -> bool {
        let op = |event: usize| &self.original.events[event].op;
        let puts_in_place = |rewrite: &Rewrite| {
            let top = match op(rewrite.last()) {
                _ if rewrite.last() < event => None,
                Op::Rename { from, .. } => Some(from.clone()),
                Op::Symlink { path, target } => destination(self.original, path, target),
                _ => None,
            };
            top.is_some_and(|top| {
                let mut files = op(event).file().into_iter();
                op(event).paths().iter().any(|it| is_within(it, &top))
                    || files.any(|file| {
                        let names = FileNames::at(self.original, rewrite.last());
                        names.within(&top).any(|it| it.1 == file)
                    })
            })
        };
        self.rewrites.with_event(event).is_some() || self.rewrites.all.iter().any(puts_in_place)
    }

    /// The crash point of the original recording that stands for this one.
    fn origin(&self, events: usize) -> usize {
        self.edited.origins[..events]
            .last()
            .map_or(0, |last| last + 1)
    }
}

fn final_files(recording: &Recording) -> io::Result<Vec<(String, disk::Kind)>> {
    let entries = finished(recording, Profile::EXT4_ORDERED)?.entries();
    Ok(entries.into_iter().map(|it| (it.path, it.kind)).collect())
}

impl StateChecker for ReplacementTrial<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        let events = self.origin(request.events);
        self.checker.check(&CheckRequest { events, ..*request })
    }

    fn acknowledged(&self, events: usize, printed: usize) -> usize {
        self.checker.acknowledged(self.origin(events), printed)
    }

    fn context(&self, events: usize) -> u64 {
        self.checker.context(self.origin(events))
    }

    fn go_on(&self, progress: &Progress) -> bool {
        self.checker.go_on(&Progress {
            pass: self.before.pass + progress.pass,
            events: self.origin(progress.events.min(self.edited.origins.len())),
            checks: self.before.checks + progress.checks,
            ..self.before
        })
    }

    fn may_reject_initial_files(&self) -> bool {
        self.checker.may_reject_initial_files()
    }
}
