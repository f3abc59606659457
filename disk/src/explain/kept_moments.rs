//! Spares the replays of a recording whose crash points are nearly all skipped. The replacement of a
//! large file takes seconds to play and has a few crash points, which each pass of a search visits.

use std::io;
use std::ops::{ControlFlow, Range};

use super::checker::StateChecker;
use super::timeline::{ReplayedDisk, Syncs, Timeline};

/// With more crash points than this, their checks take longer than the replays.
const MOMENTS_MAX: usize = 64;
/// The copies keep their unsynced data in memory.
const UNSYNCED_BYTES_MAX: u64 = 32 << 20;

/// Copies of the disk at each crash point that the latest replay has reached.
#[derive(Default)]
pub(super) struct KeptMoments {
    is_worthwhile: bool,
    syncs: Syncs,
    /// The number of events in the recording.
    events: usize,
    /// The copies are those of all crash points before this one.
    end: usize,
    moments: Vec<ReplayedDisk>,
}

impl KeptMoments {
    pub fn new(checker: &dyn StateChecker, events: usize) -> Self {
        let points = (0..=events).filter(|at| !checker.skips(*at)).count();
        KeptMoments {
            is_worthwhile: points <= MOMENTS_MAX && points < events / 2,
            events,
            ..KeptMoments::default()
        }
    }

    /// Like [`Timeline::walk`], without the crash points that the checker skips. The timeline and the
    /// checker must be the same in each call.
    pub fn walk(
        &mut self,
        timeline: &Timeline<'_>,
        checker: &dyn StateChecker,
        syncs: &Syncs,
        range: Range<usize>,
        mut visit: impl FnMut(&ReplayedDisk) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut visit_in_range = |moment: &ReplayedDisk| {
            if range.contains(&moment.at) {
                visit(moment)?;
            }
            ControlFlow::Continue(())
        };
        if self.syncs == *syncs && range.end.min(self.events + 1) <= self.end {
            // The visitor knows why it has stopped.
            let _ = self.moments.iter().try_for_each(visit_in_range);
            return Ok(());
        }
        self.syncs.clone_from(syncs);
        self.end = 0;
        self.moments.clear();
        let mut is_keeping = self.is_worthwhile;
        let mut unsynced_bytes = 0;
        timeline.walk(syncs, 0..range.end, |moment| {
            let is_skipped = checker.skips(moment.at);
            if is_keeping && !is_skipped {
                let copy = moment.fork();
                unsynced_bytes += copy.disk.unsynced_bytes();
                // A copy has no open files, so it lacks the unsynced changes of deleted ones.
                is_keeping =
                    unsynced_bytes <= UNSYNCED_BYTES_MAX && copy.pending() == moment.pending();
                self.moments.extend(is_keeping.then_some(copy));
            }
            if is_keeping {
                self.end = moment.at + 1;
            }
            if is_skipped {
                return ControlFlow::Continue(());
            }
            visit_in_range(moment)
        })
    }
}
