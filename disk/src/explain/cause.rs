//! Explains one failure: the smallest loss that causes it, and the sync that would prevent it.
//!
//! An *effect* is a part of what an event did to the disk: a name, a length, or one sector. The
//! *fatal* event is the one that makes a loss harmful. For example, a rename is fatal if it
//! persists and the content of the renamed file does not. A *need* is a place in the recording
//! where a sync is missing.

use std::collections::BTreeSet;
use std::io;
use std::ops::{ControlFlow, Range};
use std::rc::Rc;

use super::crash::{Crash, Effect};
use super::places::{Need, needs_everywhere, parent, promised_between, scopes, syncs};
use super::search::{Failure, Search};
use super::timeline::{Snapshot, Syncs, Timeline};
use super::{CrashChecker, States, user_frame};
use crate::disk::{Class, Part};
use crate::recording::{Op, Scope, role};

/// How many copies of the disk are kept at a time during the search for the first fatal moment.
const SNAPSHOTS: usize = 16;

/// How many failures with other causes are set aside while a sync is tried.
const OTHERS_MAX: usize = 20;

/// One failure, explained.
#[derive(Debug, Clone)]
pub(super) struct Cause {
    /// The failure as it was found.
    pub found: Failure,
    /// The same failure with the smallest loss that does harm, at the first moment at which it
    /// does.
    pub smallest: Failure,
    /// The event that makes the loss harmful. `None`: the check fails before anything happened.
    pub fatal: Option<usize>,
    pub reason: Reason,
    /// Where the missing syncs must come, including the places where the program does the same
    /// again.
    pub needs: Vec<Need>,
    /// What must be synced, each with the event that the sync makes durable.
    pub syncs: Vec<(Scope, usize)>,
    /// For a kill: the first moment at which it does no harm any more.
    pub harmless_after: usize,
    /// How many other failures have the same cause.
    pub repeated: usize,
    /// What else the checker says about these failures.
    pub also: Vec<String>,
}

/// Why a state fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    MissingSync {
        /// One of the syncs is enough. Otherwise all of them are needed.
        one_is_enough: bool,
    },
    /// Everything persisted. If the program is killed there, it leaves files that it can't use.
    NothingLost,
    /// A write persisted only in part.
    Torn,
    /// Existing bytes were being changed: the content is neither the old one nor the new one.
    InPlace,
    /// No sync helps, neither a single one nor all possible ones together.
    NoSyncHelps,
    /// There was no time to find out.
    Unknown,
}

impl Cause {
    pub fn is_missing_sync(&self) -> bool {
        matches!(self.reason, Reason::MissingSync { .. })
    }
}

/// The recording on the two disks on which a failure is examined.
pub(super) struct Timelines<'a> {
    /// A disk with the chosen profile.
    pub chosen: Rc<Timeline<'a>>,
    /// A disk that keeps no order: there, a loss does not cause other losses.
    pub unordered: Rc<Timeline<'a>>,
}

impl<'a, J: CrashChecker> Search<'a, J> {
    /// `known`: the needs of the causes that are already known. Their syncs are in place.
    pub fn explain(
        &mut self,
        found: Failure,
        timelines: &Timelines<'a>,
        known: &[Need],
        states: States,
    ) -> io::Result<Cause> {
        self.progress.explaining = true;
        let simplest = self.simplest_timeline(&found, timelines, known)?;
        let mut smallest = found.clone();
        smallest.crash.profile = simplest.profile;
        // An earlier crash may need a smaller loss, and a smaller loss may do harm earlier.
        loop {
            let before = (smallest.crash.at, smallest.crash.lost.len());
            let snapshot = snapshot(&simplest, known, smallest.crash.at)?;
            self.shrink(&snapshot, &mut smallest);
            self.move_to_first_moment(&simplest, known, &mut smallest)?;
            if (smallest.crash.at, smallest.crash.lost.len()) == before {
                break;
            }
        }
        let fatal = smallest.crash.at.checked_sub(1);
        let lost = smallest.crash.lost.iter().copied();
        let lost_before: Vec<Effect> = lost.filter(|(event, _)| Some(*event) != fatal).collect();
        let mut cause = Cause {
            reason: self.reason_without_sync(&smallest, fatal, &lost_before),
            found,
            smallest,
            fatal,
            needs: Vec::new(),
            syncs: Vec::new(),
            harmless_after: 0,
            repeated: 0,
            also: Vec::new(),
        };
        let timeline = &timelines.chosen;
        self.look_between_pages(&mut cause, timeline, known, states)?;
        if let (Reason::NoSyncHelps, Some(fatal)) = (cause.reason, fatal) {
            self.look_for_sync(&mut cause, fatal, &lost_before, timeline, known, states)?;
        }
        self.progress.explaining = false;
        Ok(cause)
    }

    /// The disk on which the failure is reduced. On a disk that keeps an order, one loss causes
    /// others, which are not to blame. So this is the disk without order, if the failure shows
    /// there.
    fn simplest_timeline(
        &mut self,
        found: &Failure,
        timelines: &Timelines<'a>,
        known: &[Need],
    ) -> io::Result<Rc<Timeline<'a>>> {
        let snapshot = snapshot(&timelines.unordered, known, found.crash.at)?;
        let message = self.check_crash(&snapshot, &found.crash);
        let is_same = message.is_some_and(|message| self.are_alike(&message, &found.message));
        Ok(if is_same {
            timelines.unordered.clone()
        } else {
            timelines.chosen.clone()
        })
    }

    /// Removes from the loss all that the failure does not depend on.
    fn shrink(&mut self, snapshot: &Snapshot, failure: &mut Failure) {
        if !failure.crash.garbage.is_empty() {
            let mut without = failure.crash.clone();
            without.garbage.clear();
            self.take_if_alike(snapshot, failure, without);
        }
        // Whole events first, many at a time.
        let mut size = failure.crash.lost.len().next_power_of_two();
        while size >= 1 {
            let events = events(&failure.crash.lost);
            for chunk in events.chunks(size) {
                self.try_to_keep(snapshot, failure, |(event, _)| chunk.contains(&event));
            }
            size /= 2;
        }
        // Then the parts of one event: its name, its data, its length.
        for event in events(&failure.crash.lost) {
            for class in [Class::Name, Class::Data, Class::Size] {
                self.try_to_keep(snapshot, failure, |effect| {
                    effect.0 == event && effect.1.class() == class
                });
            }
        }
    }

    /// Takes these effects out of the loss if the failure stays the same.
    fn try_to_keep(
        &mut self,
        snapshot: &Snapshot,
        failure: &mut Failure,
        is_kept: impl Fn(Effect) -> bool,
    ) {
        let mut less = failure.crash.clone();
        less.lost.retain(|effect| !is_kept(*effect));
        if less.lost.len() < failure.crash.lost.len() {
            self.take_if_alike(snapshot, failure, less);
        }
    }

    fn take_if_alike(&mut self, snapshot: &Snapshot, failure: &mut Failure, crash: Crash) {
        if !self.checker.go_on(&self.progress) {
            return;
        }
        if let Some(message) = self.check_crash(snapshot, &crash)
            && self.are_alike(&message, &failure.message)
        {
            failure.crash = crash;
            failure.message = message;
        }
    }

    /// Moves the crash to the first moment at which this loss makes the checker fail.
    fn move_to_first_moment(
        &mut self,
        timeline: &Timeline<'a>,
        known: &[Need],
        failure: &mut Failure,
    ) -> io::Result<()> {
        let Some((last, _)) = failure.crash.lost.last() else {
            return Ok(());
        };
        // The check fails at `high`. Before `low` it does not, or not everything in the loss had
        // happened yet.
        let mut low = (last + 1).max(self.options.safe_events);
        let mut high = failure.crash.at;
        while low < high {
            let step = (high - low).div_ceil(SNAPSHOTS);
            let moments = (low..high).step_by(step);
            let moments = moments.filter_map(|at| self.next_moment(at..high));
            let mut moments: Vec<usize> = moments.collect();
            moments.dedup();
            if moments.is_empty() {
                break;
            }
            let snapshots = timeline.snapshots(&syncs(known.iter()), &moments)?;
            let mut fails = |search: &mut Self, snapshot: &Snapshot| {
                let mut crash = failure.crash.clone();
                crash.at = snapshot.at;
                let Some(message) = search.check_crash(snapshot, &crash) else {
                    return false;
                };
                if !search.are_alike(&message, &failure.message) {
                    return false;
                }
                failure.crash = crash;
                failure.message = message;
                failure.promised = search.checker.promise(snapshot.at, snapshot.promised);
                true
            };
            let first = partition_point(&snapshots, |snapshot| !fails(self, snapshot));
            high = snapshots.get(first).map_or(high, |snapshot| snapshot.at);
            if let Some(before) = first.checked_sub(1) {
                low = snapshots[before].at + 1;
            }
        }
        Ok(())
    }

    /// Whether there is a reason that no sync can change. If not, [`Reason::NoSyncHelps`] stands
    /// until a sync was found that helps. `lost_before`: what was lost of the events before
    /// `fatal`.
    fn reason_without_sync(
        &self,
        smallest: &Failure,
        fatal: Option<usize>,
        lost_before: &[Effect],
    ) -> Reason {
        let Some(fatal) = fatal else {
            return Reason::NothingLost;
        };
        if !lost_before.is_empty() {
            return if self.is_torn_end(lost_before, fatal) {
                Reason::Torn
            } else {
                Reason::NoSyncHelps
            };
        }
        if self.outline.steps[fatal].in_place {
            Reason::InPlace
        } else if smallest.crash.lost.is_empty() {
            Reason::NothingLost
        } else {
            Reason::Torn
        }
    }

    /// Whether the loss is in the middle of a record at the end of a file: a later part of the
    /// record persisted, an earlier one did not, and nothing was promised between the two writes.
    fn is_torn_end(&self, lost_before: &[Effect], fatal: usize) -> bool {
        let events = &self.recording.events;
        let Op::Write { file, offset, .. } = &events[fatal].op else {
            return false;
        };
        if self.outline.steps[fatal].in_place {
            return false;
        }
        lost_before.iter().all(|(event, part)| {
            let is_earlier_part = match &events[*event].op {
                Op::Write {
                    file: lost_file,
                    offset: lost_offset,
                    ..
                } => lost_file == file && lost_offset < offset && *part != Part::Name,
                _ => false,
            };
            is_earlier_part && !promised_between(self.recording, *event, fatal)
        })
    }

    /// Tries each sync that makes a part of the loss durable before it is fatal, then all of them
    /// together.
    fn look_for_sync(
        &mut self,
        cause: &mut Cause,
        fatal: usize,
        lost_before: &[Effect],
        timeline: &Rc<Timeline<'a>>,
        known: &[Need],
        states: States,
    ) -> io::Result<()> {
        struct Candidate {
            needs: Vec<Need>,
            scope: Scope,
            /// The event that the sync makes durable.
            event: usize,
        }
        let mut candidates: Vec<Candidate> = Vec::new();
        for effect in lost_before.iter().rev() {
            let scopes = scopes(self.recording, &self.outline, *effect);
            for (index, scope) in scopes.into_iter().enumerate() {
                if candidates.iter().any(|other| other.scope == scope) {
                    continue;
                }
                let mut needs =
                    needs_everywhere(self.recording, &self.outline, (*effect, index), fatal);
                // Earlier places were searched, and are sound without the sync.
                needs.retain(|need| need.before >= fatal);
                self.retain_missing(timeline, known, &mut needs)?;
                candidates.push(Candidate {
                    needs,
                    scope,
                    event: effect.0,
                });
            }
        }
        let from = (lost_before[0].0 + 1).max(self.options.safe_events);
        let to = cause.found.crash.at.max(fatal + 1) + 1;
        let message = cause.smallest.message.clone();
        let mut is_stopped = false;
        let mut helps = |search: &mut Self, more: &[Need]| -> io::Result<bool> {
            let with: Vec<Need> = known.iter().chain(more).cloned().collect();
            let helps =
                search.prevents(timeline, &with, lost_before, from..to, states, &message)?;
            is_stopped |= helps.is_none();
            Ok(helps == Some(true))
        };
        let mut helpful = Vec::new();
        for candidate in &candidates {
            if helps(self, &candidate.needs)? {
                helpful.push(candidate);
            }
        }
        let syncs = |candidate: &Candidate| (candidate.scope.clone(), candidate.event);
        if let Some(first) = helpful.first() {
            cause.reason = Reason::MissingSync {
                one_is_enough: true,
            };
            cause.needs.clone_from(&first.needs);
            cause.syncs = helpful.into_iter().map(syncs).collect();
            return Ok(());
        }
        let all = candidates.iter().flat_map(|one| one.needs.clone());
        let all: Vec<Need> = all.collect();
        if candidates.len() > 1 && helps(self, &all)? {
            cause.reason = Reason::MissingSync {
                one_is_enough: false,
            };
            cause.needs = all;
            cause.syncs = candidates.iter().map(syncs).collect();
        } else if is_stopped {
            cause.reason = Reason::Unknown;
        }
        Ok(())
    }

    /// Drops the places at which the program itself has made durable what the sync is for.
    fn retain_missing(
        &self,
        timeline: &Timeline<'a>,
        known: &[Need],
        needs: &mut Vec<Need>,
    ) -> io::Result<()> {
        let mut is_missing = Vec::new();
        // The needs are in the order of the events that they must come before.
        let mut left = needs.iter().peekable();
        let end = needs.last().map_or(0, |need| need.before + 1);
        timeline.walk(&syncs(known.iter()), 0..end, |moment| {
            if left.peek().is_some_and(|need| need.before == moment.at) {
                let effects = moment.pending().into_iter();
                let unsynced: BTreeSet<Scope> = effects
                    .flat_map(|effect| scopes(self.recording, &self.outline, effect))
                    .collect();
                while let Some(need) = left.next_if(|need| need.before == moment.at) {
                    is_missing.push(unsynced.contains(&need.scope));
                }
            }
            ControlFlow::Continue(())
        })?;
        let mut is_missing = is_missing.into_iter();
        needs.retain(|_| is_missing.next() == Some(true));
        Ok(())
    }

    /// Whether everything that was lost had been written while a kill was enough to fail. Then the
    /// loss is not to blame: the program wrote it too late in any case.
    pub fn is_written_too_late(&self, cause: &Cause) -> bool {
        let (crash, message) = (&cause.smallest.crash, &cause.smallest.message);
        if cause.is_missing_sync() || crash.is_kill() {
            return false;
        }
        self.excused.kill_windows.iter().any(|window| {
            let mut lost = crash.lost.iter().chain(&crash.garbage);
            self.are_alike(message, &window.message)
                && lost.all(|(event, _)| window.moments.contains(event))
        })
    }

    /// Whether these syncs prevent the harm that the loss of `lost` does at these moments. A
    /// failure because of another loss has another cause, even if the checker's message is the
    /// same. `None`: there was no time to find out.
    pub fn prevents(
        &mut self,
        timeline: &Rc<Timeline<'a>>,
        with: &[Need],
        lost: &[Effect],
        range: Range<usize>,
        states: States,
        message: &str,
    ) -> io::Result<Option<bool>> {
        let with_syncs = syncs(with.iter());
        let mut set_aside = BTreeSet::new();
        let mut from = range.start;
        let answer = loop {
            let moments = from..range.end;
            let result = self.walk(timeline, &with_syncs, moments, states, Some(message))?;
            let Some(mut failure) = result.failure else {
                break if result.is_stopped { None } else { Some(true) };
            };
            let state = (failure.image, failure.promised);
            let snapshot = snapshot(timeline, with, failure.crash.at)?;
            self.shrink(&snapshot, &mut failure);
            let mut still_lost = failure.crash.lost.iter();
            let is_same_loss = still_lost.any(|(event, _)| lost.iter().any(|one| one.0 == *event));
            let needs_no_loss = failure.crash.lost.is_empty();
            if needs_no_loss || is_same_loss || set_aside.len() >= OTHERS_MAX {
                break Some(false);
            }
            from = failure.crash.at;
            self.excused.states.insert(state);
            set_aside.insert(state);
        };
        // The failures that were set aside count again.
        self.excused
            .states
            .retain(|state| !set_aside.contains(state));
        Ok(answer)
    }

    /// Whether the failure shows that a sync of this cause comes too late. If so, returns the event
    /// before which it must come.
    pub fn too_late(
        &mut self,
        timeline: &Rc<Timeline<'a>>,
        with: &Syncs,
        mut failure: Failure,
        cause: &Cause,
    ) -> io::Result<Option<usize>> {
        let mut snapshots = timeline.snapshots(with, &[failure.crash.at])?;
        let Some(snapshot) = snapshots.pop() else {
            return Ok(None);
        };
        self.shrink(&snapshot, &mut failure);
        let Some(fatal) = failure.crash.at.checked_sub(1) else {
            return Ok(None);
        };
        let lost: BTreeSet<Scope> = failure
            .crash
            .lost
            .iter()
            .filter(|(event, _)| *event != fatal)
            .flat_map(|effect| scopes(self.recording, &self.outline, *effect))
            .collect();
        let mut needs = cause.needs.iter();
        let is_late =
            |need: &Need| need.after < fatal && fatal < need.before && lost.contains(&need.scope);
        Ok(needs.any(is_late).then_some(fatal))
    }

    /// A key that two causes share if the program does the same in both places, whatever its files
    /// are called.
    pub fn role(&self, cause: &Cause) -> String {
        let frame = |event: usize| {
            let stack = self.recording.events[event].stack?;
            user_frame(self.recording.stacks.get(stack as usize)?)
        };
        let describe = |event: usize| {
            let kind = self.recording.events[event].op.kind();
            let path = &*self.outline.steps[event].path;
            match frame(event) {
                // One function may write several files.
                Some(frame) => format!("{kind} {} {}", frame.place, role(path)),
                None => format!("{kind} {}", role(parent(path))),
            }
        };
        let fatal = cause.fatal.map_or(String::new(), describe);
        match cause.syncs.first() {
            Some((Scope::Dir(_), event)) => format!("name {}", describe(*event)),
            Some((Scope::File(_) | Scope::Pages { .. }, event)) => {
                format!("data {} {fatal}", describe(*event))
            }
            None => {
                let fatal = match cause.reason {
                    Reason::Torn | Reason::InPlace => String::new(),
                    _ => fatal,
                };
                let path = role(&self.path_of(&cause.smallest.crash));
                format!("{:?} {fatal} {path}", cause.reason)
            }
        }
    }
}

/// The disk at one moment of the recording, with the syncs that are needed.
pub(super) fn snapshot(timeline: &Timeline<'_>, needs: &[Need], at: usize) -> io::Result<Snapshot> {
    let mut snapshots = timeline.snapshots(&syncs(needs.iter()), &[at])?;
    snapshots
        .pop()
        .ok_or_else(|| io::Error::other(format!("the recording has no moment {at}")))
}

fn events(lost: &BTreeSet<Effect>) -> Vec<usize> {
    let events: BTreeSet<usize> = lost.iter().map(|(event, _)| *event).collect();
    events.into_iter().collect()
}

/// The number of items at the front for which `before` holds, by binary search.
fn partition_point<T>(items: &[T], mut before: impl FnMut(&T) -> bool) -> usize {
    let (mut low, mut high) = (0, items.len());
    while low < high {
        let middle = usize::midpoint(low, high);
        if before(&items[middle]) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}
