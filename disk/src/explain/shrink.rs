//! Reduces a failure to the smallest loss that makes the check fail in the same way, and to the
//! first moment of the recording at which it does.
//!
//! The *loss* of a crash is the effects that did not persist. An *effect* is a part of what an
//! event did to the disk: a name, a length, or one sector. The *moment* `at` is the disk after `at`
//! events. `cause.rs` calls `smallest` before it looks for the missing sync.

use std::collections::BTreeSet;
use std::io;

use super::crash::{Crash, Effect};
use super::search::{Failure, Search};
use super::timeline::{ReplayedDisk, Syncs, Timeline, Timelines};
use crate::disk::Class;

/// How many copies of the disk are kept at a time during the search for the first moment.
const COPIES_MAX: usize = 16;

impl<'a> Search<'a> {
    /// The smallest form of a failure that was found with these syncs added to the recording.
    pub fn smallest(
        &mut self,
        found: &Failure,
        timelines: &Timelines<'a>,
        syncs: &Syncs,
    ) -> io::Result<Failure> {
        // On a disk that persists in order, losing one effect also loses later, unrelated ones. So
        // use the unordered disk if the failure reproduces there.
        let moment = timelines.unordered.moment(syncs, found.crash.at)?;
        let timeline = match self.fails_like(&moment, &found.crash, found) {
            Some(_) => &timelines.unordered,
            None => &timelines.chosen,
        };
        let mut smallest = found.clone();
        smallest.crash.profile = timeline.profile;
        // An earlier crash may need a smaller loss, and a smaller loss may do harm earlier.
        loop {
            let before = (smallest.crash.at, smallest.crash.lost.len());
            self.shrink(&timeline.moment(syncs, smallest.crash.at)?, &mut smallest);
            self.move_to_first_moment(timeline, syncs, &mut smallest)?;
            if (smallest.crash.at, smallest.crash.lost.len()) == before {
                return Ok(smallest);
            }
        }
    }

    /// Removes from the loss the effects that are not needed for the check to fail.
    pub fn shrink(&mut self, moment: &ReplayedDisk, failure: &mut Failure) {
        // Try without *garbage*: new sectors that show old bytes. `go_on` is false if time is up.
        if !failure.crash.garbage.is_empty() && self.checker.go_on(&self.progress) {
            let mut without = failure.crash.clone();
            without.garbage.clear();
            self.take_if_alike(moment, failure, &without);
        }
        // Whole events first, many at a time.
        let mut size = failure.crash.lost.len().next_power_of_two();
        while size >= 1 {
            let events = events(&failure.crash.lost);
            for chunk in events.chunks(size) {
                self.try_to_keep(moment, failure, |effect| chunk.contains(&effect.event));
            }
            size /= 2;
        }
        // Then the parts of one event: its name, its data, its length.
        for event in events(&failure.crash.lost) {
            for class in [Class::Name, Class::Data, Class::Size] {
                self.try_to_keep(moment, failure, |effect| {
                    effect.event == event && effect.part.class() == class
                });
            }
        }
    }

    /// Takes these effects out of the loss if the failure stays the same.
    fn try_to_keep(
        &mut self,
        moment: &ReplayedDisk,
        failure: &mut Failure,
        is_kept: impl Fn(Effect) -> bool,
    ) {
        let mut less = failure.crash.clone();
        less.lost.retain(|effect| !is_kept(*effect));
        if less.lost.len() < failure.crash.lost.len() && self.checker.go_on(&self.progress) {
            self.take_if_alike(moment, failure, &less);
        }
    }

    /// Replaces the failure by that of `crash` if that fails in the same way. Returns whether so.
    fn take_if_alike(
        &mut self,
        moment: &ReplayedDisk,
        failure: &mut Failure,
        crash: &Crash,
    ) -> bool {
        let Some(alike) = self.fails_like(moment, crash, failure) else {
            return false;
        };
        *failure = alike;
        true
    }

    /// Moves the crash to the first moment at which this loss makes the checker fail.
    fn move_to_first_moment(
        &mut self,
        timeline: &Timeline<'a>,
        syncs: &Syncs,
        failure: &mut Failure,
    ) -> io::Result<()> {
        let Some(last) = failure.crash.lost.last() else {
            return Ok(());
        };
        // The check fails at `high`. Before `low` it does not, or not everything in the loss had
        // happened yet, or the options allow no crash (`safe_events`).
        let mut low = (last.event + 1).max(self.options.safe_events);
        let mut high = failure.crash.at;
        while low < high {
            // A moment is reached only by a replay from the start. So each round replays once, and
            // bisects over copies of the disk. This assumes that a harmful loss stays harmful.
            let step = (high - low).div_ceil(COPIES_MAX);
            // `next_moment` skips to the end of a memory map's write-back: no crash comes within.
            let mut probes: Vec<usize> = (low..high)
                .step_by(step)
                .filter_map(|at| self.next_moment(at..high))
                .collect();
            probes.dedup();
            if probes.is_empty() {
                break;
            }
            let moments = timeline.moments(syncs, &probes)?;
            // Each probe that fails replaces `failure`, and the last of them is the earliest.
            let first_failing = partition_point(&moments, |moment| {
                let mut crash = failure.crash.clone();
                crash.at = moment.at;
                !self.take_if_alike(moment, failure, &crash)
            });
            high = moments.get(first_failing).map_or(high, |moment| moment.at);
            if let Some(last_passing) = first_failing.checked_sub(1) {
                low = moments[last_passing].at + 1;
            }
        }
        Ok(())
    }
}

fn events(lost: &BTreeSet<Effect>) -> Vec<usize> {
    let events: BTreeSet<usize> = lost.iter().map(|effect| effect.event).collect();
    events.into_iter().collect()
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
