//! Finds the missing syncs that a kill window masks.
//!
//! A power cut that undoes the last step of an update leaves the same files as a kill before that
//! step, so the passes take it for a repeat. But after an acknowledgement it is a second bug, which
//! remains when the update is made atomic.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use super::cause::Cause;
use super::checker::Verdict;
use super::missing_sync::SyncTrial;
use super::places::{Need, syncs_for};
use super::probes::acknowledged_moments;
use super::walker::Walker;

/// How many windows that end with the same kind of step are tried. Each takes a replay.
const ALIKE_MAX: usize = 8;

pub(super) struct KillWindow {
    /// The crash points at which a kill fails.
    kills: Range<usize>,
    /// The crash point after the next acknowledgement.
    acknowledged: usize,
}

impl KillWindow {
    /// The windows that may mask a missing sync.
    pub fn all(walker: &mut Walker<'_>) -> Vec<Self> {
        let (events, verdicts) = (walker.subject().events, walker.subject().verdicts);
        let kills = Vec::from_iter(walker.excused().kills().keys().copied());
        let acks = acknowledged_moments(events, verdicts.workers().checker());
        let mut counts = BTreeMap::new();
        let windows = kills.chunk_by(|a, b| a + 1 == *b).filter_map(|run| {
            let last = run[run.len() - 1];
            let acknowledged = *acks.get(acks.partition_point(|at| *at <= last + 1))?;
            // The fix for a rewrite has its own syncs.
            let rewrite = events.rewrites().with_event(last);
            if run[0] == 0 || rewrite.is_some_and(|it| it.has_data) {
                return None;
            }
            let count = counts.entry(events.step(last).shape).or_insert(0);
            *count += 1;
            (*count <= ALIKE_MAX).then_some(KillWindow {
                kills: run[0]..last + 1,
                acknowledged,
            })
        });
        windows.collect()
    }

    /// The sync that the update's last step lacks, with those for the `known` needs in place.
    pub fn masked_cause(
        &self,
        walker: &mut Walker<'_>,
        known: &[Need],
    ) -> io::Result<Option<Cause>> {
        let (verdicts, timeline) = (walker.subject().verdicts, walker.timeline());
        let (syncs, last) = (syncs_for(known), self.kills.end - 1);
        let moment = timeline.moment(&syncs, self.acknowledged)?;
        let (mut crash, pending) = (moment.kill(), moment.pending().into_iter());
        (crash.lost).extend(pending.filter(|it| it.event >= last && !it.part.is_garbage()));
        let blamed = Vec::from_iter(crash.lost.iter().copied().filter(|it| it.event == last));
        if blamed.is_empty() {
            return Ok(None);
        }
        // If the check still accepts the files from before the update, it asks for no durability.
        let before = timeline.moment(&syncs, self.kills.start - 1)?;
        let (mut predictor, kill) = (before.predictor(), before.kill());
        let mut undone = verdicts.key(&before, predictor.image(&kill));
        undone.promised = verdicts.key(&moment, 0).promised;
        verdicts.count(|progress| progress.states += 1);
        let Some(Verdict::Fail(_)) = verdicts.check(undone, &before, predictor.keep(&kill)) else {
            return Ok(None);
        };
        let Some(failure) = verdicts.failure_of(&moment, &crash) else {
            return Ok(None);
        };
        let mut cause = Cause::new(failure, blamed, &syncs);
        SyncTrial::new(walker, known).find_reason(&mut cause)?;
        // That trial passes over repeats too, so it proves neither this sync nor an alternative.
        (cause.is_masked, cause.alternatives) = (true, Vec::new());
        let fixed = timeline.moment(&syncs_for(known.iter().chain(&cause.needs)), crash.at)?;
        let passes = verdicts.check_crash(&fixed, &crash).1 == Some(Verdict::Pass);
        Ok(passes.then_some(cause))
    }
}
