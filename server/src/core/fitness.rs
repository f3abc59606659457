//! Notices that this server can't work, says so, and sends its callers elsewhere. `net/succession.rs`
//! finds the member that takes over from such a leader.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use afterimage_engine::Result;
use afterimage_engine::rule::Rule;
use tracing::{info, warn};

use super::Core;
use crate::activity::Doing;
use crate::call::Answer;
use crate::config::STUCK_TICKS;
use crate::{Index, NodeId, lock, rt};

impl Core {
    /// Call it at each tick.
    pub(super) fn review_pace(&mut self) {
        // An entry that is not durable here waits for the disk, and not for the state machine.
        let committed = self
            .node
            .commit_index()
            .min(self.node.store().durable_index());
        // Queries and backups follow the leader, so no successor would be spared their time.
        let is_applying = matches!(
            self.shared.activities.machine.lasting(0),
            Some(Doing::Apply(_) | Doing::Loading | Doing::Call("commit"))
        ) || !Rule::LagsCountOnlyApplies.is_kept();
        let (applied, held_ticks) = (
            self.node.applied_index(),
            self.commands.waited_ticks(rt::now()),
        );
        self.pace.tick(committed, applied, is_applying, held_ticks);
        self.shared
            .is_apply_slow
            .store(self.is_apply_slow(), Relaxed);
        let members = self.node.membership();
        lock(&self.shared.peers_ready)
            .retain(|id, _| members.voters.contains(id) || members.learners.contains(id));
        let mut unready = members.voters.clone();
        unready.retain(|id| self.lags_at(*id).is_some());
        self.node.rank_successors(unready);
    }

    /// Up to where this peer is ready to serve, if that is over an election timeout behind this server.
    pub(super) fn lags_at(&self, id: NodeId) -> Option<Index> {
        let ready = lock(&self.shared.peers_ready).get(&id).copied();
        ready
            .filter(|it| *it < self.pace.applied_earlier() && Rule::SuccessorsHaveApplied.is_kept())
    }

    fn is_apply_slow(&self) -> bool {
        self.pace.slow_ticks() >= self.shared.config.machine_ticks()
    }

    pub(super) fn apply_lag(&self) -> Option<Duration> {
        let config = &self.shared.config;
        let ticks = self.pace.lag_ticks().max(self.pace.slow_ticks());
        (ticks >= config.machine_ticks()).then(|| config.tick().saturating_mul(ticks))
    }

    /// Call it at each tick.
    pub(super) fn review_fitness(&mut self) -> Result<()> {
        let (config, activities) = (&self.shared.config, &self.shared.activities);
        let overdue = [
            (&activities.reads, STUCK_TICKS),
            (&activities.machine, config.machine_ticks()),
            (&activities.upkeep, STUCK_TICKS),
            (&activities.save, config.whole_state_ticks()),
        ]
        .map(|(activity, ticks_max)| {
            activity.tick();
            activity.lasting(ticks_max)
        });
        activities.digest.tick();
        let ticks_max = config.whole_state_ticks();
        if activities.machine.lasting(ticks_max) == Some(Doing::Call("canonical_snapshot")) {
            self.shared
                .comparisons
                .fail_hashing("the call does not return");
        } else if activities.digest.lasting(ticks_max).is_some() {
            self.shared
                .comparisons
                .fail_hashing("a read of it does not return");
        }
        let (node, stuck) = (config.id.0, overdue.into_iter().flatten().next());
        match (std::mem::replace(&mut self.stuck, stuck), stuck) {
            (before, Some(now)) if before != stuck => warn!(node, "{now} does not return"),
            (Some(before), None) => info!(node, "{before} has returned"),
            _ => {}
        }
        if !self.node.is_leader() {
            if let Some(why) = self.why_no_reads() {
                lock(&self.queries).dismiss(&Answer::Unknown(why));
            }
        } else if Rule::StuckServersHandOver.is_kept() {
            let lags = self.is_apply_slow() && Rule::LaggingLeadersHandOver.is_kept();
            if stuck == Some(Doing::Sending) && self.node.membership().voters.len() > 1 {
                // A handover would have to read what the successor lacks.
                self.node.step_down()?;
            } else if (lags || self.is_unfit()) && !self.node.is_disk_stalled() {
                // The engine hands over for a stalled log.
                self.shared.needs_successor.notify_one();
            }
        }
        Ok(())
    }

    pub(super) fn is_unfit(&self) -> bool {
        self.stuck.is_some()
            || self.node.is_disk_stalled()
            || self.shared.comparisons.is_distrusted()
    }

    /// Why this server's own state is not to be asked. A leader that is stuck lets its callers wait,
    /// because it stays only while no other member does better.
    pub(super) fn why_no_reads(&self) -> Option<String> {
        let ticks_max = self.shared.config.machine_ticks();
        let stuck = self.shared.activities.machine.lasting(ticks_max);
        let stuck = stuck.filter(|_| !self.node.is_leader());
        self.distrust()
            .or(stuck.map(|doing| format!("{doing} does not return")))
    }

    pub(super) fn distrust(&self) -> Option<String> {
        let comparisons = &self.shared.comparisons;
        (comparisons.is_distrusted() && Rule::OutvotedServersDoNotServe.is_kept())
            .then(|| comparisons.alarm())?
    }
}
