//! Draws a *burst*: an episode of a few faults in any order, each of which waits for an event and
//! mostly hits the node that had it. The waits adapt a burst to the program's timeouts.

use afterimage_sim::__private::external::{Handling, every_message};
use afterimage_sim::__private::{Action, Side, Target};
use afterimage_sim::plan::Milestone;

use super::OUTAGE_MS_MAX;
use super::script::{Script, apart, sends};
use super::strikes::{
    AT_ONCE, IN_A_WRITE, IN_AN_ELECTION, STRIKES, Strike, cut_all_power, isolate,
};
use crate::model::FaultClass;

const STRIKES_PER_BURST_MAX: u64 = 6;
/// About how many packets three nodes send from the loss of their leader until another leads.
const ELECTION_PACKETS: u64 = 100;
/// The time for the last strike's armed faults to fire.
const AFTERMATH_MS: u64 = 100;

type Shape = fn(&mut Burst);

/// For a cluster that can be split: how often each is drawn, and the further fault that it needs.
const SHAPES: [(usize, Option<FaultClass>, Shape); 9] = [
    (8, None, |it| it.turn_on_pivot()),
    (3, None, |it| it.interrupt_catch_up()),
    (3, None, |it| it.strain_bare_majority()),
    (3, None, |it| it.strand_leader()),
    (2, Some(FaultClass::SlowDisk), |it| it.slow_followers()),
    (2, None, |it| it.strike_freely()),
    (1, None, |it| {
        it.depose_leader();
        it.strike_freely();
    }),
    (2, None, |it| {
        it.depose_leader();
        it.chase_election();
    }),
    (1, Some(FaultClass::Delay), |it| {
        it.provoke_rivals();
        it.chase_election();
    }),
];

pub(super) struct Burst<'a> {
    pub script: &'a mut Script,
    /// The steps whose faults of the network last until the burst ends them.
    open: Vec<u32>,
}

impl Script {
    /// Each burst has only some kinds of faults, so that those meet often (swarm testing).
    pub fn draw_strikes(&mut self, among: &[(FaultClass, Strike)]) -> Vec<(FaultClass, Strike)> {
        let mut strikes = among.to_vec();
        strikes.retain(|(class, _)| self.may(*class));
        self.rng.shuffle(&mut strikes);
        strikes.truncate(self.rng.between(2, 5) as usize);
        strikes
    }

    pub fn burst(&mut self) -> u64 {
        let can_split = self.may(FaultClass::Partition) && self.cluster.nodes() > 2;
        let mut shapes = Vec::new();
        for (weight, needs, shape) in SHAPES {
            if can_split && needs.is_none_or(|class| self.may(class)) {
                shapes.extend([shape].repeat(weight));
            }
        }
        let shape = match shapes[..] {
            [] => |it: &mut Burst| it.strike_freely(),
            _ => *self.rng.pick(&shapes),
        };
        let mut burst = Burst::new(self);
        shape(&mut burst);
        if !burst.open.is_empty() {
            burst.await_event();
            burst.mend_all();
        }
        burst.perhaps_test_disks();
        AFTERMATH_MS
    }
}

impl<'a> Burst<'a> {
    pub fn new(script: &'a mut Script) -> Self {
        Burst {
            script,
            open: Vec::new(),
        }
    }

    fn strike_freely(&mut self) {
        let strikes = self.script.draw_strikes(&STRIKES);
        let count = self.script.rng.between(2, STRIKES_PER_BURST_MAX);
        for _ in 0..count * u64::from(!strikes.is_empty()) {
            let target = self.await_event();
            self.strike(&strikes, target);
        }
    }

    /// The burst's own strikes may have used up the restarts.
    pub fn strike(&mut self, among: &[(FaultClass, Strike)], target: Target) {
        if among.is_empty() {
            return;
        }
        let (class, strike) = *self.script.rng.pick(among);
        if self.script.may(class) {
            strike(self, target);
        }
    }

    fn depose_leader(&mut self) {
        self.script.wait_for(Milestone::Commits, 1, 1000);
        isolate(self, Target::Leader);
    }

    /// Each write then depends on every node that is left, so no peer covers up a bad acknowledgement.
    fn strain_bare_majority(&mut self) {
        let it = &mut *self.script;
        let mut nodes = it.some_nodes(u32::MAX);
        it.rng.shuffle(&mut nodes);
        let majority = nodes.split_off((nodes.len() - 1) / 2);
        nodes.sort_unstable();
        it.push(apart(Side::Nodes(nodes), OUTAGE_MS_MAX));
        self.open.push(it.last_id);
        it.wait_for(Milestone::Commits, 2, OUTAGE_MS_MAX / 5);
        let mut strikes = IN_A_WRITE.to_vec();
        strikes.retain(|(class, _)| self.script.may(*class));
        let (target, others) = (Target::Node(majority[0]), &majority[1..]);
        for _ in 0..self.script.rng.between(2, STRIKES_PER_BURST_MAX) {
            self.strike(&strikes, target);
            (self.script).wait_for(Milestone::Commits, 2, OUTAGE_MS_MAX / 5);
        }
        // That node's files are then the only copy within reach.
        let at_once = self.script.draw_strikes(&AT_ONCE);
        self.strike(&at_once, target);
        let mut others = others.to_vec();
        others.sort_unstable();
        self.mend_all();
        self.disturb_network(|for_ms| apart(Side::Nodes(others), for_ms));
        (self.script).wait_for(Milestone::Commits, 1, OUTAGE_MS_MAX / 5);
    }

    /// Each write then waits for a slow disk, and further writes queue up behind its sync.
    fn slow_followers(&mut self) {
        let it = &mut *self.script;
        let followers = (0..it.cluster.nodes() - 1).map(Target::Follower).collect();
        let (factor, for_ms) = (it.spread(10, 200), it.spread(300, 2000));
        let for_ms = it.slow_down(followers, factor, for_ms);
        it.wait_for(Milestone::Commits, 64, for_ms);
    }

    /// While all messages are held, several nodes time out. Their requests for votes then arrive together.
    fn provoke_rivals(&mut self) {
        let it = &mut *self.script;
        let (from, nth) = (Side::Nodes(it.some_nodes(u32::MAX)), it.rng.between(16, 72));
        self.disturb_network(|for_ms| Action::Lose {
            from,
            to: None,
            kind: every_message(Handling::Hold),
            for_ms,
        });
        self.script.wait_for(sends("data"), nth, OUTAGE_MS_MAX / 2);
        self.mend_all();
    }

    /// Each fault hits a node just as it has sent a packet. That may be a candidate, a voter or the winner.
    fn chase_election(&mut self) {
        let mut strikes = self.script.draw_strikes(&IN_AN_ELECTION);
        strikes.push((FaultClass::Partition, isolate));
        let mut nth = self.script.rng.between(1, ELECTION_PACKETS);
        for _ in 0..self.script.rng.between(2, STRIKES_PER_BURST_MAX) {
            self.script.wait_for(sends("data"), nth, OUTAGE_MS_MAX / 2);
            self.strike(&strikes, Target::Any);
            let most = *self.script.rng.pick(&[4, 24, ELECTION_PACKETS]);
            nth = self.script.rng.between(1, most);
        }
    }

    /// What a fault has done to a node's files shows only when the node starts on them.
    fn perhaps_test_disks(&mut self) {
        if self.script.may(FaultClass::PowerCut) && self.script.one_in(2) {
            let nth = *self.script.rng.pick(&[1, 1, 3, 8]);
            self.script.wait_for(Milestone::Commits, nth, OUTAGE_MS_MAX);
            let target = self.script.target();
            cut_all_power(self, target);
        }
    }

    /// Returns the target of the next strike.
    fn await_event(&mut self) -> Target {
        let it = &mut *self.script;
        let has_peers = it.cluster.nodes() > 1;
        let patience_ms = it.spread(1000, 8000);
        match it.rng.below(16) {
            0 => {}
            1 => it.at_ms += it.spread(2, 50),
            2 | 3 => it.at_ms += it.spread(100, 1500),
            4..=9 if has_peers => {
                let nth = it.rng.between(1, 64);
                it.wait_for(sends("data"), nth, patience_ms);
            }
            10 if has_peers => it.wait_for(sends("data-unsynced"), 1, patience_ms),
            4..=11 => {
                let nth = it.rng.between(1, 16);
                it.wait_for(sends("reply"), nth, patience_ms);
            }
            _ => {
                let nth = *it.rng.pick(&[1, 1, 1, 2, 8, 40]);
                it.wait_for(Milestone::Commits, nth, patience_ms);
            }
        }
        match it.rng.below(8) {
            0 | 1 => Target::Leader,
            2 => Target::Node(it.some_nodes(1)[0]),
            _ => Target::Any,
        }
    }

    fn mend_all(&mut self) {
        for step in self.open.drain(..) {
            self.script.push(Action::Mend { step });
        }
    }

    /// Mostly it takes the place of the earlier ones, so that a majority can go on.
    pub fn disturb_network(&mut self, action: impl FnOnce(u64) -> Action) {
        // Two nodes have no majority without each other, so the burst would wait in vain.
        let for_ms = if self.script.one_in(4) || self.script.cluster.nodes() < 3 {
            self.script.spread(200, 3000)
        } else {
            OUTAGE_MS_MAX
        };
        self.script.push(action(for_ms));
        let step = self.script.last_id;
        if !self.script.one_in(5) {
            self.mend_all();
        }
        self.open.push(step);
    }
}
