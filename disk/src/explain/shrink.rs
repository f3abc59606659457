//! Shrinks a failure to the smallest loss that makes the check fail, and to the first moment of the
//! recording at which it does. The crash stays on its profile, so that filesystem can leave it.
//!
//! Any failure counts, whatever its message. So shrinking may end at another bug than it began
//! with. The search then comes back to the first one.

use std::collections::BTreeSet;
use std::io;

use super::cause::Cause;
use super::crash::{CrashSpec, EventEffect, FailedState};
use super::excused::Excused;
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use super::walker::{Subject, Walker};
use crate::disk::Class;

/// How many copies of the disk are kept at a time during the search for the first moment.
const COPIES_MAX: usize = 16;
/// A loss of more events is not made minimal. In a journal, one lost rename takes all later appends
/// with it, and to find that out for each of them would take thousands of checks.
const EVENTS_MAX: usize = 32;
/// In such a loss, so many chunks in a row that are needed end the round.
const MISSES_MAX: usize = 2;

struct Shrinker<'s> {
    subject: Subject<'s>,
    timeline: &'s Timeline<'s>,
    excused: &'s Excused<'s>,
    syncs: &'s Syncs,
}

/// The smallest form of a failure that was found with these syncs, as a cause without a reason.
pub(super) fn smallest(
    walker: &mut Walker<'_>,
    found: &FailedState,
    syncs: &Syncs,
) -> io::Result<Cause> {
    let shrinker = Shrinker {
        subject: walker.subject(),
        timeline: walker.timeline(),
        excused: walker.excused(),
        syncs,
    };
    let mut failure = found.clone();
    // An earlier crash may need a smaller loss, and a smaller loss may do harm earlier.
    loop {
        let before = failure.crash.clone();
        shrinker.shrink(&shrinker.timeline.moment(syncs, before.at)?, &mut failure);
        let blamed = shrinker.blame(&failure.crash)?;
        shrinker.move_to_first_moment(&mut failure, &blamed)?;
        if failure.crash == before {
            return Ok(Cause::new(failure, blamed, syncs));
        }
    }
}

impl Shrinker<'_> {
    /// Replaces `failure` if the smaller loss fails too.
    fn try_smaller(
        &self,
        moment: &ReplayedDisk,
        less: &CrashSpec,
        failure: &mut FailedState,
    ) -> bool {
        let smaller = self.excused.new_failure_of(moment, less);
        smaller.map(|smaller| *failure = smaller).is_some()
    }

    /// Removes from the loss the events that are not needed for the check to fail.
    fn shrink(&self, moment: &ReplayedDisk, failure: &mut FailedState) {
        // Try without *garbage*: new sectors that show old bytes.
        if !failure.crash.garbage.is_empty() {
            let without = failure.crash.keeping(|effect| effect.part.is_garbage());
            self.try_smaller(moment, &without, failure);
        }
        for size in chunk_sizes(&failure.crash) {
            let events = Vec::from_iter(failure.crash.damaged_events());
            try_chunks(events.len(), events.chunks(size), |chunk| {
                let less = failure
                    .crash
                    .keeping(|effect| chunk.binary_search(&effect.event).is_ok());
                self.subject.verdicts.go_on() && self.try_smaller(moment, &less, failure)
            });
        }
        // Of an event, only the parts that make no difference to the image are taken out. Keeping
        // just its length, say, would turn a lost write into a torn one, which is another bug.
        let mut predictor = moment.predictor();
        let first =
            BTreeSet::from_iter(failure.crash.damaged_events().into_iter().take(EVENTS_MAX));
        let mut keep_if_unseen = |is_kept: &dyn Fn(EventEffect, &CrashSpec) -> bool| {
            let less = failure.crash.keeping(|it| is_kept(it, &failure.crash));
            if less != failure.crash && predictor.image(&less) == failure.state.image {
                failure.crash = less;
            }
        };
        for &event in &first {
            for class in [Class::Name, Class::Data, Class::Size] {
                keep_if_unseen(&|effect, _| effect.event == event && effect.part.class() == class);
            }
        }
        // An overwritten sector would be lost at an earlier moment, and is not at this one.
        let events = self.subject.events;
        keep_if_unseen(&|it, crash| first.contains(&it.event) && events.is_overwritten(it, crash));
    }

    /// The lost effects without which the check passes even on a disk that keeps no order.
    fn blame(&self, crash: &CrashSpec) -> io::Result<Vec<EventEffect>> {
        let mut needed = crash.damaged_events();
        if needed.len() > 1 && crash.profile != self.subject.unordered.profile {
            let moment = self.subject.unordered.moment(self.syncs, crash.at)?;
            let mut loss = moment.with_all_lengths(crash);
            for size in chunk_sizes(crash) {
                // The latest first: they are the ones that an earlier loss takes with it.
                let events = Vec::from_iter(loss.damaged_events());
                try_chunks(events.len(), events.rchunks(size), |chunk| {
                    let less = loss.keeping(|effect| chunk.binary_search(&effect.event).is_ok());
                    let fails = !less.is_kill()
                        && self.subject.verdicts.go_on()
                        && self.subject.verdicts.failure_of(&moment, &less).is_some();
                    fails.then(|| loss = less).is_some()
                });
            }
            needed = loss.damaged_events();
        }
        let effects = crash.lost.union(&crash.garbage).copied();
        Ok(effects.filter(|it| needed.contains(&it.event)).collect())
    }

    /// A probe may find a kill that fails far into its window. Moves it back in growing steps while
    /// it fails. Returns the earliest moment at which the window may begin.
    fn move_kill_back(&self, failure: &mut FailedState) -> io::Result<usize> {
        let (at, first) = (failure.crash.at, self.subject.options.safe_events);
        let known = self.excused.kills().range(..=at).next_back();
        let first = known.map_or(first, |(known, _)| first.max(known + 1));
        let steps = std::iter::successors(Some(1usize), |step| step.checked_mul(2));
        let earlier = steps
            .map_while(|step| at.checked_sub(step).filter(|at| *at >= first))
            .filter_map(|at| {
                (first..=at).rfind(|at| !self.subject.events.is_within_write_back(*at))
            });
        for moment in self.timeline.moments(self.syncs, earlier)?.iter().rev() {
            match self.subject.verdicts.failure_of(moment, &moment.kill()) {
                Some(earlier) => *failure = earlier,
                None => return Ok(moment.at + 1),
            }
        }
        Ok(first)
    }

    /// Moves the crash to the first moment at which this loss makes the checker fail.
    fn move_to_first_moment(
        &self,
        failure: &mut FailedState,
        blamed: &[EventEffect],
    ) -> io::Result<()> {
        // The check fails at `high`. Before `low` it does not, or not everything in the loss had
        // happened yet, or the options allow no crash (`safe_events`). To lose all of the last
        // event is the same as a crash before it, so that moment is always tried.
        let mut low = match blamed.last() {
            Some(last) => (last.event + 1).min(failure.crash.at - 1),
            None => self.move_kill_back(failure)?,
        };
        low = low.max(self.subject.options.safe_events);
        let mut high = failure.crash.at;
        while low < high && self.subject.verdicts.go_on() {
            // A moment is reached only by a replay from the start. So each round replays once, and
            // bisects over copies of the disk. This assumes that a harmful loss stays harmful.
            let step = (high - low).div_ceil(COPIES_MAX);
            // Where even a kill fails, a failure says nothing about this loss.
            let is_crash_point = |at: &usize| {
                !self.subject.events.is_within_write_back(*at)
                    && !self.excused.is_in_kill_window(*at)
            };
            let probes = (low..high)
                .step_by(step)
                .filter_map(|at| (at..high).find(is_crash_point));
            let moments = self.timeline.moments(self.syncs, probes)?;
            if moments.is_empty() {
                break;
            }
            // Each probe that fails replaces `failure`, and the last of them is the earliest.
            let first_failing = partition_point(&moments, |moment| {
                let mut crash = failure.crash.keeping(|effect| effect.event >= moment.at);
                crash.at = moment.at;
                let earlier = self.subject.verdicts.failure_of(moment, &crash);
                earlier.map(|earlier| *failure = earlier).is_none()
            });
            high = moments.get(first_failing).map_or(high, |moment| moment.at);
            if let Some(last_passing) = first_failing.checked_sub(1) {
                low = moments[last_passing].at + 1;
            }
        }
        Ok(())
    }
}

/// How many events are taken out of the loss at a time: first all, and at last one.
fn chunk_sizes(crash: &CrashSpec) -> impl Iterator<Item = usize> + use<> {
    let all = crash.damaged_events().len().next_power_of_two();
    std::iter::successors(Some(all), |size| (*size > 1).then_some(size / 2))
}

/// One round over a loss of so many `events`. `take_out` returns whether the chunk was not needed.
fn try_chunks<'e>(
    events: usize,
    chunks: impl Iterator<Item = &'e [usize]>,
    mut take_out: impl FnMut(&[usize]) -> bool,
) {
    let mut misses = 0;
    for chunk in chunks {
        misses = if take_out(chunk) { 0 } else { misses + 1 };
        if events > EVENTS_MAX && misses == MISSES_MAX {
            break;
        }
    }
}

/// Like `slice::partition_point`, which does not specify which items it probes. Here each probe
/// runs a check that is counted, so the order must be fixed.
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
