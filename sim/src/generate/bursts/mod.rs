//! Draws a *burst*: an episode of a few faults in any order, each of which waits for an event and
//! mostly hits the node that had it. The waits adapt a burst to the members' timeouts.

mod catch_ups;
mod leases;
mod pivots;
pub(super) mod protocol;
mod striker;
#[cfg(test)]
mod tests;

use crate::generate::Fault;
use crate::generate::script::{OUTAGE_MS_MAX, Script, apart, sends};
use crate::generate::strikes::{
    AT_ONCE, BurstStrike, IN_A_WRITE, IN_AN_ELECTION, OF_A_BURST, cut_all_power_unevenly, isolate,
};
use crate::model::plan::{Handling, MessageKind, Milestone};
use crate::model::{Action, Side, Target};

const STRIKES_PER_BURST_MAX: u64 = 6;
/// About how many packets three nodes send from the loss of their leader until another leads.
const ELECTION_PACKETS: u64 = 100;
/// The time for the last strike's armed faults to fire.
const AFTERMATH_MS: u64 = 100;

type Shape = fn(&mut Script);

/// For a cluster that can be split: how often each is drawn, and the further fault that it needs.
const SHAPES: [(usize, Option<Fault>, Shape); 9] = [
    (8, None, |it| it.turn_on_pivot()),
    (3, None, |it| it.interrupt_catch_up()),
    (3, None, |it| it.strain_bare_majority()),
    (3, None, |it| it.strand_leader()),
    (2, Some(Fault::SlowDisk), |it| it.slow_followers()),
    (2, None, |it| it.strike_freely()),
    (1, None, |it| {
        it.depose_leader();
        it.strike_freely();
    }),
    (2, None, |it| {
        it.depose_leader();
        it.chase_election();
    }),
    (1, Some(Fault::Messages), |it| {
        it.provoke_rivals();
        it.chase_election();
    }),
];

impl Script {
    /// Each burst has only some kinds of faults, so that those meet often (swarm testing).
    fn draw_strikes(&mut self, among: &[(Fault, BurstStrike)]) -> Vec<(Fault, BurstStrike)> {
        let mut strikes = among.to_vec();
        strikes.retain(|(class, _)| self.may(*class));
        self.rng.shuffle(&mut strikes);
        strikes.truncate(self.rng.between(2, 5) as usize);
        strikes
    }

    pub fn burst(&mut self) -> u64 {
        let can_split = self.may(Fault::Partition) && self.nodes > 2;
        let mut shapes = Vec::new();
        for (weight, needs, shape) in SHAPES {
            if can_split && needs.is_none_or(|class| self.may(class)) {
                shapes.extend([shape].repeat(weight));
            }
        }
        let shape = match shapes[..] {
            [] => |it: &mut Script| it.strike_freely(),
            _ => *self.rng.pick(&shapes),
        };
        shape(self);
        if !self.open.is_empty() {
            self.await_event();
            self.mend_all();
        }
        self.perhaps_test_disks();
        AFTERMATH_MS
    }

    fn strike_freely(&mut self) {
        let strikes = self.draw_strikes(&OF_A_BURST);
        let count = self.rng.between(2, STRIKES_PER_BURST_MAX);
        for _ in 0..count * u64::from(!strikes.is_empty()) {
            let target = self.await_event();
            self.strike(&strikes, target);
        }
    }

    /// The burst's own strikes may have used up the restarts.
    fn strike(&mut self, among: &[(Fault, BurstStrike)], target: Target) {
        if among.is_empty() {
            return;
        }
        let (class, strike) = *self.rng.pick(among);
        if self.may(class) {
            strike(self, target);
        }
    }

    fn depose_leader(&mut self) {
        self.wait_for(Milestone::Commits, 1, 1000);
        isolate(self, Target::Leader);
    }

    /// Each write then depends on every node that is left, so no peer covers up a bad acknowledgement.
    fn strain_bare_majority(&mut self) {
        let mut nodes = self.some_nodes(u32::MAX);
        self.rng.shuffle(&mut nodes);
        let majority = nodes.split_off((nodes.len() - 1) / 2);
        nodes.sort_unstable();
        self.push(apart(Side::Nodes(nodes), OUTAGE_MS_MAX));
        self.open.push(self.last_id);
        self.wait_for(Milestone::Commits, 2, OUTAGE_MS_MAX / 5);
        let mut strikes = IN_A_WRITE.to_vec();
        strikes.retain(|(class, _)| self.may(*class));
        let (target, others) = (Target::Node(majority[0]), &majority[1..]);
        for _ in 0..self.rng.between(2, STRIKES_PER_BURST_MAX) {
            self.strike(&strikes, target);
            self.wait_for(Milestone::Commits, 2, OUTAGE_MS_MAX / 5);
        }
        // That node's files are then the only copy within reach.
        let at_once = self.draw_strikes(&AT_ONCE);
        self.strike(&at_once, target);
        let mut others = others.to_vec();
        others.sort_unstable();
        self.mend_all();
        self.disturb_network(|for_ms| apart(Side::Nodes(others), for_ms));
        self.wait_for(Milestone::Commits, 1, OUTAGE_MS_MAX / 5);
    }

    /// Each write then waits for a slow disk, and further writes queue up behind its sync.
    fn slow_followers(&mut self) {
        let followers = (0..self.nodes - 1).map(Target::Follower).collect();
        let (factor, for_ms) = (self.spread(10, 200), self.spread(300, 2000));
        let for_ms = self.slow_down(followers, factor, for_ms);
        self.wait_for(Milestone::Commits, 64, for_ms);
    }

    /// While all messages are held, several nodes time out. Their requests for votes then arrive together.
    fn provoke_rivals(&mut self) {
        let (from, nth) = (
            Side::Nodes(self.some_nodes(u32::MAX)),
            self.rng.between(16, 72),
        );
        self.disturb_network(|for_ms| Action::Filter {
            from,
            to: None,
            kind: MessageKind::ANY,
            handling: Handling::Hold,
            for_ms,
        });
        self.wait_for(sends("data"), nth, OUTAGE_MS_MAX / 2);
        self.mend_all();
    }

    /// Each fault hits a node just as it has sent a packet. That may be a candidate, a voter or the winner.
    fn chase_election(&mut self) {
        let mut strikes = self.draw_strikes(&IN_AN_ELECTION);
        strikes.push((Fault::Partition, isolate));
        let mut nth = self.rng.between(1, ELECTION_PACKETS);
        for _ in 0..self.rng.between(2, STRIKES_PER_BURST_MAX) {
            self.wait_for(sends("data"), nth, OUTAGE_MS_MAX / 2);
            self.strike(&strikes, Target::Any);
            let most = *self.rng.pick(&[4, 24, ELECTION_PACKETS]);
            nth = self.rng.between(1, most);
        }
    }

    /// What a fault has done to a node's files shows only when the node starts on them.
    fn perhaps_test_disks(&mut self) {
        if self.may(Fault::PowerCut) && self.one_in(2) {
            let nth = *self.rng.pick(&[1, 1, 3, 8]);
            self.wait_for(Milestone::Commits, nth, OUTAGE_MS_MAX);
            let target = self.target();
            cut_all_power_unevenly(self, target);
        }
    }

    /// Returns the target of the next strike.
    fn await_event(&mut self) -> Target {
        let has_peers = self.nodes > 1;
        let patience_ms = self.spread(1000, 8000);
        match self.rng.below(16) {
            0 => {}
            1 => self.at_ms += self.spread(2, 50),
            2 | 3 => self.at_ms += self.spread(100, 1500),
            4..=9 if has_peers => {
                let nth = self.rng.between(1, 64);
                self.wait_for(sends("data"), nth, patience_ms);
            }
            10 if has_peers => self.wait_for(sends("data-unsynced"), 1, patience_ms),
            4..=11 => {
                let nth = self.rng.between(1, 16);
                self.wait_for(sends("reply"), nth, patience_ms);
            }
            _ => {
                let nth = *self.rng.pick(&[1, 1, 1, 2, 8, 40]);
                self.wait_for(Milestone::Commits, nth, patience_ms);
            }
        }
        match self.rng.below(8) {
            0 | 1 => Target::Leader,
            2 => Target::Node(self.some_nodes(1)[0]),
            _ => Target::Any,
        }
    }

    fn mend_all(&mut self) {
        for step in std::mem::take(&mut self.open) {
            self.push(Action::Mend { step });
        }
    }

    /// Mostly it takes the place of the earlier ones, so that a majority can go on.
    fn disturb_network(&mut self, action: impl FnOnce(u64) -> Action) {
        // Two nodes have no majority without each other, so the burst would wait in vain.
        let for_ms = if self.one_in(4) || self.nodes < 3 {
            self.spread(200, 3000)
        } else {
            OUTAGE_MS_MAX
        };
        self.push(action(for_ms));
        let step = self.last_id;
        if !self.one_in(5) {
            self.mend_all();
        }
        self.open.push(step);
    }
}
