//! Tracks since when each member has been *healthy* (up and able to write) and each link has
//! worked, and how long each member has been *idle*: without work that it must wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use afterimage_disk::health::{Ailment, HealthRecord};
use afterimage_host::NodeId;

use super::{Link, Resources, Scene};
use crate::disk::{FaultKind, OpOutcome};
use crate::model::trace::TraceEvent;

#[derive(Clone)]
pub(super) struct Health {
    /// By ID.
    nodes: Vec<NodeHealth>,
    faults: HealthRecord<NodeId>,
    /// As last reported.
    sick: BTreeMap<NodeId, Ailment>,
    /// Waits overlap, so their sum may run ahead of the time only by this much.
    backlog_us_max: u64,
}

#[derive(Clone, Copy, Default)]
struct NodeHealth {
    waits_until_us: u64,
    /// The sum of its waits, up to `waits_until_us`.
    waited_us: u64,
}

impl Health {
    pub fn new(resources: &Resources) -> Self {
        Health {
            nodes: Vec::new(),
            sick: BTreeMap::new(),
            faults: HealthRecord::default(),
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
        let now = || Duration::from_micros(now_us);
        match event {
            TraceEvent::Up(_) => self.faults.start(id, now()),
            TraceEvent::Killed | TraceEvent::Died { .. } | TraceEvent::PowerCut(_) => {
                self.faults.afflict(id, Ailment::Down, now());
            }
            TraceEvent::Disk(op) => {
                // Whether a lack of space is an excuse is for `set_faults` to say.
                let is_excuse = |fault| !matches!(fault, FaultKind::Short | FaultKind::Enospc);
                if matches!(op.outcome, OpOutcome::Injected(fault) if is_excuse(fault)) {
                    self.faults.trouble(id, now());
                }
            }
            _ => {}
        }
    }

    pub fn set_faults(
        &mut self,
        now_us: u64,
        sick: BTreeMap<NodeId, Ailment>,
        broken: BTreeSet<Link>,
    ) {
        let now = Duration::from_micros(now_us);
        for (id, ailment) in std::mem::replace(&mut self.sick, sick) {
            self.faults.cure(id, ailment, now);
        }
        for (id, ailment) in &self.sick {
            self.faults.afflict(*id, *ailment, now);
        }
        for link in self.faults.cut_links() ^ &broken {
            self.faults.set_link(link, broken.contains(&link), now);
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
        self.faults.ailing_since(id, Ailment::Down).map(as_us)
    }
}

fn as_us(time: Duration) -> u64 {
    time.as_micros() as u64
}

impl Scene<'_> {
    /// Why the member is not healthy. The model knows of damage before the world reports it.
    pub(super) fn sickness(&self, id: NodeId) -> Option<Ailment> {
        let reported = self.health.faults.ailments(id).map(|(ailment, _)| ailment);
        reported
            .chain((!self.model.is_healthy(id)).then_some(Ailment::Damaged))
            .min()
    }

    /// Whether messages pass fast enough to keep a leader.
    fn is_fast(&self, from: NodeId, to: NodeId) -> bool {
        from == to || self.resources.round_trips_us.contains_key(&(from, to))
    }

    /// Since when messages have passed in both directions.
    pub(super) fn linked_since_us(&self, a: NodeId, b: NodeId) -> Option<u64> {
        let since = |from, to| {
            self.health
                .faults
                .linked_since((from, to))
                .filter(|_| self.is_fast(from, to))
        };
        Some(as_us(since(a, b)?.max(since(b, a)?)))
    }

    /// Since when all of these have been healthy, and linked with each other.
    pub(super) fn group_since_us(&self, group: &[NodeId]) -> Option<u64> {
        let counts = |&id: &NodeId| {
            self.model.is_healthy(id) && group.iter().all(|to| self.is_fast(id, *to))
        };
        self.health
            .faults
            .healthy_since(group)
            .filter(|_| group.iter().all(counts))
            .map(as_us)
    }
}
