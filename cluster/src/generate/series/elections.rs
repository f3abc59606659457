//! The trials of a series of elections. Two minorities can't reach each other, and take turns at the *voters*,
//! with which each of them forms a majority.
//!
//! A trial must strike between two packets of a protocol that it does not know. So it guesses how many packets
//! come before a vote, such as a greeting or a pre-vote.

use afterimage_host::NodeId;
use afterimage_sim::generate::script::{OUTAGE_MS_MAX, sends};
use afterimage_sim::plan::{Action, MessageKind, Milestone, Side, Target};

use super::{LASTING_MS, PATIENCE_MS};
use crate::generate::episodes::Episodes;
use crate::model::Fault;

/// Longer than most clients wait for an answer.
const WRITE_MS: u64 = 3000;

struct Parties<'a> {
    first: &'a [NodeId],
    second: &'a [NodeId],
    voters: &'a [NodeId],
}

fn side(nodes: &[NodeId]) -> Side {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    Side::Nodes(nodes)
}

impl Episodes {
    pub(super) fn stage_election(&mut self) {
        if !self.may(Fault::Kill) {
            return self.race();
        }
        let mut nodes = self.some_nodes(u32::MAX);
        self.rng.shuffle(&mut nodes);
        let minority = (nodes.len() - 1) / 2;
        let (first, rest) = nodes.split_at(minority);
        let (second, voters) = rest.split_at(minority);
        let trial = *self.rng.pick(&[
            Self::ask_twice,
            Self::ask_twice_after_pre_votes,
            Self::overwrite_copied_tail,
        ]);
        let parties = Parties {
            first,
            second,
            voters,
        };
        trial(self, &parties);
    }

    /// Two candidates ask one voter in turn, with a restart of the voter in between. All three begin in the same
    /// term, because a node that is paused or down does not time out.
    fn ask_twice(&mut self, parties: &Parties) {
        let Parties {
            first,
            second,
            voters,
        } = *parties;
        let between = self.separate(first, second);
        // No node leads after its restart.
        let asleep_ms = self.spread(2000, 4000);
        self.kill_each(&[first, second].concat(), 1);
        self.kill_each(voters, asleep_ms);
        self.at_ms += self.spread(40, 200);
        let (first_pauses, second_pauses) = (self.pause_each(first), self.pause_each(second));
        self.at_ms += asleep_ms;
        self.mend(first_pauses);
        let nth = *self.rng.pick(&[1, 1, 1, 2, 2, 3]);
        self.wait_for_node(Target::Node(voters[0]), sends("data"), nth, PATIENCE_MS);
        self.kill_each(voters, 1);
        let block = self.block(side(first), Some(side(voters)));
        self.at_ms += self.spread(20, 400);
        self.mend(second_pauses);
        let writes = *self.rng.pick(&[1, 4]);
        self.wait_for(Milestone::Commits, writes, PATIENCE_MS);
        self.mend([block]);
        self.wait_for(Milestone::Commits, 8, PATIENCE_MS);
        self.mend(between);
    }

    /// With pre-votes, a voter answers only some time after its start, and a timeout raises no term. So the voter
    /// lags, which keeps it from winning meanwhile, and its answer to the second pre-vote is late.
    fn ask_twice_after_pre_votes(&mut self, parties: &Parties) {
        let Parties {
            first,
            second,
            voters,
        } = *parties;
        let pauses = self.leave_behind(voters);
        self.kill_each(&[first, second].concat(), 1);
        self.restart_paused(voters, pauses);
        self.at_ms += self.spread(40, 200);
        let between = self.separate(first, second);
        let late_answer = self.block_kind(side(voters), Some(side(second)), MessageKind::DATA);
        let pauses = self.pause_each(first);
        self.wait_for_node(Target::Node(second[0]), sends("data"), 1, OUTAGE_MS_MAX);
        self.at_ms += self.spread(20, 100);
        // Two leaders of one term do harm only if both have a write.
        self.send_writes(first[0], 1);
        self.mend(pauses);
        let nth = *self.rng.pick(&[2, 2, 2, 3]);
        self.wait_for_data(first[0], nth);
        self.kill_each(voters, 1);
        let blocks = self.separate(first, voters);
        self.at_ms += self.spread(500, 1500);
        self.mend([late_answer]);
        let writes = *self.rng.pick(&[1, 2, 4]);
        let second_leader = Target::Node(second[0]);
        self.wait_for_node(second_leader, Milestone::Commits, writes, PATIENCE_MS);
        self.mend(blocks.into_iter().chain(between));
    }

    /// Figure 8 of the Raft paper. The first leader has a long uncommitted tail, and the second leader keeps its
    /// entries to itself. The first leader is elected again, and copies only a part of its tail to the voters. The
    /// second leader then overwrites that part.
    fn overwrite_copied_tail(&mut self, parties: &Parties) {
        let Parties {
            first,
            second,
            voters,
        } = *parties;
        // Only the first minority has all entries then, so one of its nodes leads.
        let second_pauses = self.leave_behind(second);
        let voter_pauses = self.pause_each(voters);
        self.restart_paused(second, second_pauses);
        self.wait_for(Milestone::Commits, 1, OUTAGE_MS_MAX);
        let between = self.separate(first, second);
        let blocks = self.separate(first, voters);
        self.kill_each(second, 1);
        self.at_ms += self.spread(40, 200);
        let second_pauses = self.pause_each(second);
        self.grow_tail(first[0]);
        self.kill_each(first, 1);

        let greetings = *self.rng.pick(&[0, 1, 1, 2]);
        self.restart_paused(voters, voter_pauses);
        self.at_ms += self.spread(100, 400);
        self.mend(second_pauses);
        self.wait_for_data(second[0], greetings + 1);
        let second_blocks = self.separate(second, voters);

        // The first leader times out until its term is the highest, and the voters' restart discards its old requests.
        let voter_pauses = self.pause_each(voters);
        self.at_ms += self.spread(2000, 4000);
        self.mend(blocks);
        self.at_ms += 100;
        self.restart_paused(voters, voter_pauses);
        // The voter votes, refuses an append that is beyond its log, and accepts the next.
        let answers = *self.rng.pick(&[3, 3, 4]);
        self.wait_for_data(first[0], greetings + answers);
        let blocks = self.separate(first, voters);
        self.kill_each(voters, 1);

        self.mend(second_blocks);
        self.wait_for_node(Target::Node(second[0]), Milestone::Commits, 1, 5000);
        self.mend(blocks.into_iter().chain(between));
    }

    /// The leader is cut off. It gets so many writes that one small append can't carry them all.
    fn grow_tail(&mut self, leader: NodeId) {
        let most = self.cluster.concurrency();
        if most > 1 {
            let count = self.rng.between(most.div_ceil(2), most);
            self.send_writes(leader, count);
            self.at_ms += WRITE_MS;
            return;
        }
        for _ in 0..self.rng.between(6, 10) {
            self.send_writes(leader, 1);
            let arrival = Milestone::Receives(MessageKind::new("request"));
            self.wait_for_node(Target::Node(leader), arrival, 1, WRITE_MS);
            self.at_ms += 1;
        }
    }

    /// An adapter whose node is cut off might otherwise only read.
    fn send_writes(&mut self, node: NodeId, count: u64) {
        if self.cluster.adapters.is_some() {
            let target = Target::Node(node);
            self.push(Action::Flood { target, count });
        }
    }

    fn wait_for_data(&mut self, node: NodeId, nth: u64) {
        let arrival = Milestone::Receives(MessageKind::new("data"));
        self.wait_for_node(Target::Node(node), arrival, nth, PATIENCE_MS);
    }

    /// Pauses the nodes until the others have committed writes. Returns the pauses, which still last.
    fn leave_behind(&mut self, nodes: &[NodeId]) -> Vec<u32> {
        let pauses = self.pause_each(nodes);
        self.wait_for(Milestone::Commits, 2, OUTAGE_MS_MAX);
        pauses
    }

    /// The nodes don't see what has arrived during their pauses.
    fn restart_paused(&mut self, nodes: &[NodeId], pauses: Vec<u32>) {
        self.kill_each(nodes, 1);
        self.mend(pauses);
    }

    fn separate(&mut self, some: &[NodeId], others: &[NodeId]) -> [u32; 2] {
        [(some, others), (others, some)].map(|(from, to)| self.block(side(from), Some(side(to))))
    }

    fn kill_each(&mut self, nodes: &[NodeId], down_ms: u64) {
        for target in nodes.iter().copied().map(Target::Node) {
            self.push(Action::Kill { target, down_ms });
        }
    }

    fn pause_each(&mut self, nodes: &[NodeId]) -> Vec<u32> {
        let for_ms = LASTING_MS;
        let targets = nodes.iter().copied().map(Target::Node);
        (targets.map(|target| self.begin(Action::Pause { target, for_ms }))).collect()
    }
}
