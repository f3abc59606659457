//! The simulated network. The members ask it whether and when each message arrives. Random faults
//! follow from the plan's seed, the link and the message's number on that link. So if a fault is
//! deleted from the plan, the others still hit the same messages.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_host::NodeId;

use crate::model::plan::{Handling, MessageKind, Naming, Net};
use crate::rng::{Ratio, hash};

#[derive(Debug, Default)]
pub struct SimNet {
    seed: u64,
    /// From the plan: fault rates, latency, and bandwidth in bytes per millisecond.
    settings: Net,
    traffic: BTreeMap<Link, Traffic>,
    /// Partitions, by the id of the step that began them.
    cuts: BTreeMap<u32, Cut>,
    /// By the id of the step that asked for it.
    filters: BTreeMap<u32, Filter>,
    /// Links that stay cut until the end of the run.
    severed: BTreeSet<Link>,
}

/// What was sent on one link.
#[derive(Debug, Default)]
struct Traffic {
    messages: u64,
    /// The time until which the link is busy with them, if its bandwidth is limited.
    busy_until_us: u64,
}

/// The sender and the receiver.
pub type Link = (NodeId, NodeId);

#[derive(Debug)]
struct Cut {
    links: BTreeSet<Link>,
    /// The links work at the moment, because the partition is intermittent.
    is_suspended: bool,
}

/// Links that lose or hold one kind of message.
#[derive(Debug, Clone)]
pub struct Filter {
    pub kind: MessageKind,
    pub handling: Handling,
    pub naming: Naming,
    pub links: BTreeSet<Link>,
    pub until_us: u64,
}

impl Filter {
    pub fn catches(&self, link: Link, kind: &str) -> bool {
        self.kind.covers(self.naming, kind) && self.links.contains(&link)
    }

    pub(crate) fn holds_reads_of(&self, node: NodeId) -> bool {
        (self.kind, self.handling) == (MessageKind::READ, Handling::Hold)
            && self.links.iter().any(|(from, _)| *from == node)
    }
}

/// What happens to a message.
#[derive(Debug, Default)]
pub struct Fate {
    /// The time until it arrives. `None` if it is dropped.
    pub delay_us: Option<u64>,
    /// The time until its duplicate arrives.
    pub duplicate_us: Option<u64>,
    /// Why the message does not arrive, if it is dropped.
    pub dropped: Option<&'static str>,
    pub reordered: bool,
    /// The bandwidth of its link delays it.
    pub queued: bool,
}

/// A link whose backlog takes longer than this to send drops new messages.
const BACKLOG_US_MAX: u64 = 1_000_000;

/// Independent draws for one message.
#[derive(Clone, Copy)]
#[repr(u64)]
enum Draw {
    Loss,
    Duplicate,
    Reorder,
    ReorderDelay,
    Latency,
    SecondLatency,
    Corrupt,
}

impl SimNet {
    pub fn new(seed: u64, settings: Net) -> Self {
        SimNet {
            seed,
            settings,
            ..SimNet::default()
        }
    }

    /// From here on, no message is lost, duplicated or held back. The links of current partitions
    /// for which `stays_cut` is true are cut until the end of the run.
    pub fn heal(&mut self, stays_cut: impl Fn(&Link) -> bool) {
        self.settings.loss = Ratio::NEVER;
        self.settings.duplicate = Ratio::NEVER;
        self.settings.reorder = Ratio::NEVER;
        self.filters.clear();
        self.settings.corrupt = Ratio::NEVER;
        self.settings.bandwidth = 0; // unlimited
        // `uneven` is the largest factor by which a link is slowed down. It is reset too: no member
        // can lead over links that take longer than an election timeout.
        self.settings.uneven = 1;
        let cuts = std::mem::take(&mut self.cuts).into_values();
        let links = cuts.flat_map(|cut| cut.links);
        self.severed = links.filter(stays_cut).collect();
    }

    pub fn cut(&mut self, step_id: u32, links: BTreeSet<Link>) {
        let cut = Cut {
            links,
            is_suspended: false,
        };
        self.cuts.insert(step_id, cut);
    }

    /// Cuts these links until the end of the run.
    pub(crate) fn sever(&mut self, links: BTreeSet<Link>) {
        self.severed.extend(links);
    }

    pub fn filter(&mut self, step_id: u32, filter: Filter) {
        self.filters.insert(step_id, filter);
    }

    /// The `hold` steps in force, with their ids.
    pub fn holds(&self) -> impl Iterator<Item = (u32, &Filter)> {
        let filters = self.filters.iter().map(|(id, filter)| (*id, filter));
        filters.filter(|(_, filter)| filter.handling.holds())
    }

    /// Undoes what a step did to links. Returns whether there was anything to undo.
    pub fn mend(&mut self, step_id: u32) -> bool {
        let was_cut = self.cuts.remove(&step_id).is_some();
        let was_lossy = self.filters.remove(&step_id).is_some();
        was_cut || was_lossy
    }

    /// Whether a message of this kind is lost on this link.
    pub fn loses(&self, from: NodeId, to: NodeId, kind: &str) -> bool {
        self.losing_steps((from, to), kind).next().is_some()
    }

    /// The steps that make this link lose messages of this kind.
    pub(crate) fn losing_steps(&self, link: Link, kind: &str) -> impl Iterator<Item = u32> {
        let filters = self.filters.iter();
        filters
            .filter(move |(_, filter)| !filter.handling.holds() && filter.catches(link, kind))
            .map(|(id, _)| *id)
    }

    /// Whether a step of the plan makes this link lose or hold messages.
    pub fn is_broken(&self, link: Link) -> bool {
        let mut filters = self.filters.values();
        self.is_cut(link.0, link.1) || filters.any(|filter| filter.links.contains(&link))
    }

    /// How many times longer than the plan's latency this link takes.
    fn factor(&self, (from, to): Link) -> u64 {
        match self.settings.uneven {
            1 => 1,
            factor_max => 1 + hash(&[self.seed, from.0, to.0]) % factor_max,
        }
    }

    pub fn latency_us_max(&self, link: Link) -> u64 {
        self.factor(link) * self.settings.latency_us_max
    }

    /// Restores the links of an intermittent partition, or cuts them again. Returns whether the
    /// partition still exists.
    pub(crate) fn toggle_cut(&mut self, step_id: u32) -> bool {
        let Some(cut) = self.cuts.get_mut(&step_id) else {
            return false;
        };
        cut.is_suspended = !cut.is_suspended;
        true
    }

    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        let link = (from, to);
        self.cutting_steps(link).next().is_some() || self.severed.contains(&link)
    }

    /// Whether a step cuts the link, or loses or holds some of its messages.
    pub fn is_disturbed(&self, link: Link) -> bool {
        let mut filters = self.filters.values();
        self.is_cut(link.0, link.1) || filters.any(|filter| filter.links.contains(&link))
    }

    /// The steps that cut this link at the moment.
    pub fn cutting_steps(&self, link: Link) -> impl Iterator<Item = u32> {
        let cuts = self.cuts.iter();
        cuts.filter(move |(_, cut)| !cut.is_suspended && cut.links.contains(&link))
            .map(|(id, _)| *id)
    }

    /// Decides the fate of the next message on this link. The caller checks `is_cut` and `loses`.
    pub fn send(&mut self, now_us: u64, link: Link, bytes: u64) -> Fate {
        let (from, to) = link;
        let traffic = self.traffic.entry(link).or_default();
        traffic.messages += 1;
        let (seed, number) = (self.seed, traffic.messages);
        let draw = |d: Draw| hash(&[seed, from.0, to.0, number, d as u64]);
        let happens = |ratio: Ratio, d: Draw| !ratio.is_never() && ratio.holds(draw(d));
        let mut fate = Fate::default();
        if happens(self.settings.loss, Draw::Loss) {
            fate.dropped = Some("loss");
            return fate;
        }
        let Some(wait_us) = traffic.wait_us(now_us, bytes, self.settings.bandwidth) else {
            fate.dropped = Some("queue");
            return fate;
        };
        fate.queued = wait_us > 0;
        if happens(self.settings.corrupt, Draw::Corrupt) {
            fate.dropped = Some("corrupt");
            return fate;
        }
        let factor = self.factor(link);
        let (low, high) = (self.settings.latency_us_min, self.settings.latency_us_max);
        let latency = |d| factor * (low + draw(d) % (high.saturating_sub(low) + 1));
        let mut delay = wait_us + latency(Draw::Latency);
        if happens(self.settings.reorder, Draw::Reorder) {
            delay += draw(Draw::ReorderDelay) % (self.settings.reorder_us_max + 1);
            fate.reordered = true;
        }
        fate.delay_us = Some(delay);
        if happens(self.settings.duplicate, Draw::Duplicate) {
            fate.duplicate_us = Some(delay + latency(Draw::SecondLatency));
        }
        fate
    }
}

impl Traffic {
    /// How long the bandwidth delays the message: it waits for the messages before it, and for the
    /// transfer of its own bytes. `None`: the link drops it.
    fn wait_us(&mut self, now_us: u64, bytes: u64, bandwidth: u64) -> Option<u64> {
        if bandwidth == 0 {
            return Some(0);
        }
        let begins_us = now_us.max(self.busy_until_us);
        if begins_us - now_us > BACKLOG_US_MAX {
            return None;
        }
        self.busy_until_us = begins_us + bytes * 1000 / bandwidth;
        Some(self.busy_until_us - now_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: Link = (NodeId(1), NodeId(2));

    /// A network with a latency of 100 microseconds, and these further settings.
    fn network(settings: &str) -> SimNet {
        let plan = format!("plan 1\nscenario raft-3\nnet latency_us=100..100 {settings}");
        SimNet::new(1, plan.parse::<crate::model::plan::Plan>().unwrap().net)
    }

    #[test]
    fn a_narrow_link_delays_messages_and_drops_what_exceeds_its_backlog() {
        let mut net = network("bandwidth=128");
        // Each message takes two milliseconds.
        let sent = |net: &mut SimNet, now_us| net.send(now_us, LINK, 256).delay_us;
        assert_eq!(sent(&mut net, 0), Some(2100));
        assert_eq!(sent(&mut net, 0), Some(4100));
        assert_eq!(sent(&mut net, 3000), Some(3100));
        assert_eq!(sent(&mut net, 50_000), Some(2100));
        net.send(50_000, LINK, 200_000);
        assert_eq!(net.send(50_000, LINK, 1).dropped, Some("queue"));
        net.heal(|_| false);
        assert_eq!(sent(&mut net, 50_000), Some(100));
    }

    #[test]
    fn a_corrupt_message_is_dropped() {
        let mut net = network("corrupt=1/1");
        let fate = net.send(0, LINK, 1);
        assert_eq!((fate.dropped, fate.delay_us), (Some("corrupt"), None));
    }

    #[test]
    fn each_uneven_link_is_slower_by_a_factor_of_its_own() {
        let mut net = network("uneven=5");
        let mut delays = BTreeSet::new();
        for from in 1..=7 {
            let link = (NodeId(from), NodeId(9));
            let first = net.send(0, link, 1).delay_us;
            assert_eq!(net.send(0, link, 1).delay_us, first);
            delays.extend(first);
        }
        assert!(delays.len() > 1 && delays.iter().all(|us| (100..=500).contains(us)));
    }

    #[test]
    fn a_cut_can_be_suspended_and_can_outlast_the_faults() {
        let (a, b, c) = (NodeId(1), NodeId(2), NodeId(3));
        let mut net = network("");
        net.cut(7, BTreeSet::from([(a, b)]));
        net.cut(8, BTreeSet::from([(b, c)]));
        assert!(net.is_cut(a, b) && !net.is_cut(b, a) && net.is_cut(b, c));
        assert!(net.toggle_cut(7));
        assert!(!net.is_cut(a, b));
        assert!(net.toggle_cut(7));
        assert!(net.is_cut(a, b));
        net.heal(|link| *link == (b, c));
        assert!(!net.is_cut(a, b) && net.is_cut(b, c));
        net.sever(BTreeSet::from([(c, a)]));
        assert!(net.is_cut(c, a) && !net.is_cut(a, c));
        assert!(!net.toggle_cut(7), "healed");
    }
}
