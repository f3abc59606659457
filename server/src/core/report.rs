//! What the core tells about itself: the status, and the channels that follow its changes.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Core;
use crate::founding::Blank;
use crate::{Leadership, MemberStatus, NodeId, Status, lock};

impl Core {
    pub(super) fn announce(&self) {
        let can_work = !self.is_unfit();
        self.shared.set_leadership(
            Leadership {
                term: self.node.term(),
                leader: self.node.leader(),
                is_leader: self.node.is_leader(),
            },
            can_work,
        );
        let index = self.node.applied_index();
        let ready_upto = if can_work { index.0 } else { 0 };
        self.shared.ready_upto.store(ready_upto, Relaxed);
        if std::mem::replace(&mut *lock(&self.shared.applied), index) != index {
            self.shared.applied_changed.notify_waiters();
        }
    }

    fn members(&self, in_doubt: &[NodeId]) -> Vec<MemberStatus> {
        if !self.node.is_leader() {
            return Vec::new();
        }
        let (members, config) = (self.node.membership(), &self.shared.config);
        let describe = |&id: &NodeId| {
            let progress = self.node.progress(id);
            let (match_index, last_contact) = if id == config.id {
                (self.node.store().durable_index(), Some(Duration::ZERO))
            } else {
                let time = |ticks: u64| config.tick() * ticks.try_into().unwrap_or(u32::MAX);
                (progress?.match_index, progress?.silent_ticks.map(time))
            };
            Some(MemberStatus {
                id,
                address: self.shared.addresses.get(id),
                match_index,
                lag: self.node.commit_index().0.saturating_sub(match_index.0),
                last_contact,
                needs_snapshot: progress.is_some_and(|progress| progress.needs_snapshot),
                is_repairing: in_doubt.contains(&id),
            })
        };
        members
            .voters
            .iter()
            .chain(&members.learners)
            .filter_map(describe)
            .collect()
    }

    pub(super) fn status(&self) -> Status {
        let store = self.node.store().status();
        let repair = self.node.repair_status();
        Status {
            id: self.shared.config.id,
            role: self.node.role(),
            term: self.node.term(),
            leader: self.node.leader(),
            membership: self.node.membership().clone(),
            last_index: store.last_index,
            commit_index: self.node.commit_index(),
            applied_index: self.node.applied_index(),
            snapshot_index: store.snapshot_index,
            is_disk_full: store.is_stalled,
            is_disk_stalled: self.node.is_disk_stalled(),
            stuck: self.stuck.map(|doing| format!("{doing} does not return")),
            state_alarm: self.shared.comparisons.alarm(),
            is_rebuilding: self.shared.comparisons.is_distrusted(),
            comparisons: self.shared.comparisons.recent(),
            votes: self.shared.comparisons.votes(),
            is_disputed: self.shared.comparisons.trust().is_disputed(),
            waiting: self.shared.cluster.waiting(),
            blank: self.shared.cluster.ticket().map(|ticket| Blank {
                ticket,
                members: self.shared.config.members.keys().map(|id| id.0).collect(),
            }),
            apply_lag: self.apply_lag(),
            is_removed: self.node.is_removed(),
            cluster_id: self.shared.cluster.id(),
            has_sessions: self.shared.cluster.has_sessions(),
            members: self.members(&repair.peers_in_doubt),
            repair,
            certificate_expiry: self.shared.config.security.expiry(),
            certificate_error: self.shared.config.security.error(),
            metrics: self.shared.counters.read(),
        }
    }
}
