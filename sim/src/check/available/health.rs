//! Tracks since when each member has been *healthy* (up and able to write) and each link has
//! worked, and how long each member has been *idle*: without work that it must wait for.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::NodeId;

use super::{Link, Resources, Scene};
use crate::disk::{FaultKind, OpOutcome};
use crate::trace::TraceEvent;

#[derive(Clone)]
pub(super) struct Health {
    /// By ID.
    nodes: Vec<NodeHealth>,
    sick: BTreeMap<NodeId, &'static str>,
    broken: BTreeSet<Link>,
    mended_us: BTreeMap<Link, u64>,
    /// Waits overlap, so their sum may run ahead of the time only by this much.
    backlog_us_max: u64,
}

#[derive(Clone, Copy, Default)]
struct NodeHealth {
    is_up: bool,
    /// When `is_up` last changed.
    changed_us: u64,
    /// When its last fault ended.
    recovered_us: u64,
    waits_until_us: u64,
    /// The sum of its waits, up to `waits_until_us`.
    waited_us: u64,
}

impl Health {
    pub fn new(resources: &Resources) -> Self {
        Health {
            nodes: Vec::new(),
            sick: BTreeMap::new(),
            broken: BTreeSet::new(),
            mended_us: BTreeMap::new(),
            backlog_us_max: 4 * resources.timeout_us,
        }
    }

    fn node(&self, id: NodeId) -> NodeHealth {
        self.nodes.get(id.0 as usize).copied().unwrap_or_default()
    }

    fn node_mut(&mut self, id: NodeId) -> &mut NodeHealth {
        let at = id.0 as usize;
        if self.nodes.len() <= at {
            self.nodes.resize(at + 1, NodeHealth::default());
        }
        &mut self.nodes[at]
    }

    #[inline]
    pub fn record(&mut self, id: NodeId, event: &TraceEvent, now_us: u64) {
        let is_up = match event {
            TraceEvent::Up(_) => true,
            TraceEvent::Killed | TraceEvent::Died { .. } | TraceEvent::PowerCut(_) => false,
            TraceEvent::Disk(op) => {
                // Whether a lack of space is an excuse is for `set_faults` to say.
                let is_excuse = |fault| !matches!(fault, FaultKind::Short | FaultKind::Enospc);
                if matches!(op.outcome, OpOutcome::Injected(fault) if is_excuse(fault)) {
                    self.node_mut(id).recovered_us = now_us;
                }
                return;
            }
            _ => return,
        };
        let node = self.node_mut(id);
        if node.is_up != is_up {
            (node.is_up, node.changed_us) = (is_up, now_us);
        }
    }

    pub fn set_faults(
        &mut self,
        now_us: u64,
        sick: BTreeMap<NodeId, &'static str>,
        broken: BTreeSet<Link>,
    ) {
        for id in std::mem::replace(&mut self.sick, sick).into_keys() {
            self.node_mut(id).recovered_us = now_us;
        }
        for link in std::mem::replace(&mut self.broken, broken) {
            self.mended_us.insert(link, now_us);
        }
    }

    #[inline]
    pub fn waits(&mut self, id: NodeId, now_us: u64, us: u64) {
        let latest_us = now_us + self.backlog_us_max;
        let node = self.node_mut(id);
        let from_us = node.waits_until_us.max(now_us);
        node.waits_until_us = from_us.max(from_us.min(latest_us) + us);
        node.waited_us += node.waits_until_us - from_us;
    }

    /// A clock that stands still while the member waits for necessary work.
    pub fn idle_us(&self, id: NodeId, now_us: u64) -> u64 {
        let node = self.node(id);
        now_us.max(node.waits_until_us) - node.waited_us
    }

    pub fn down_since_us(&self, id: NodeId) -> Option<u64> {
        let node = self.node(id);
        (!node.is_up).then_some(node.changed_us)
    }
}

impl Scene<'_> {
    pub(super) fn healthy_since_us(&self, id: NodeId) -> Option<u64> {
        let node = self.health.node(id);
        self.sickness(id)
            .is_none()
            .then_some(node.changed_us.max(node.recovered_us))
    }

    /// Why the member is not healthy, as the end of a sentence.
    pub(super) fn sickness(&self, id: NodeId) -> Option<&'static str> {
        if !self.health.node(id).is_up {
            Some("is down")
        } else if !self.model.is_healthy(id) {
            Some("has a damaged disk")
        } else {
            self.health.sick.get(&id).copied()
        }
    }

    /// Since when messages have passed in both directions, fast enough to keep a leader.
    pub(super) fn linked_since_us(&self, a: NodeId, b: NodeId) -> Option<u64> {
        let since_us = |link| {
            let is_fast = self.resources.round_trips_us.contains_key(&link);
            (is_fast && !self.health.broken.contains(&link))
                .then(|| self.health.mended_us.get(&link).copied().unwrap_or(0))
        };
        Some(since_us((a, b))?.max(since_us((b, a))?))
    }

    /// Since when all of these have been healthy, and linked with each other.
    pub(super) fn group_since_us(&self, group: &[NodeId]) -> Option<u64> {
        let mut since_us = 0;
        for (at, &id) in group.iter().enumerate() {
            since_us = since_us.max(self.healthy_since_us(id)?);
            for &other in &group[..at] {
                since_us = since_us.max(self.linked_since_us(id, other)?);
            }
        }
        Some(since_us)
    }
}
