//! Generates the plans of the scenario `repair`: any part of any member's disk goes bad, beside
//! some of the usual faults. Each seed has one *ordeal*. None is held back for being too hard:
//! `check/repair` works out whether the cluster can recover.

use std::collections::BTreeSet;

use afterimage_engine::NodeId;
use afterimage_sim::disk::{DamageKind, FailTrigger, FaultKind, OpKind};
use afterimage_sim::generate::aims::{OPENING, aim};
use afterimage_sim::generate::generator::{FaultGenerator, Focus};
use afterimage_sim::generate::kind::{Kind, kinds};
use afterimage_sim::generate::settings::{
    draw_cluster, draw_disk, draw_net, draw_workload, with_store_options,
};
use afterimage_sim::generate::{faults, ratio};
use afterimage_sim::plan::disk_fault_text::damage_in;
use afterimage_sim::plan::{
    Action, Ask, Cluster, CountFrom, Handling, Heal, Loss, MessageKind, Milestone, NodeSetup, Plan,
    Side, Step, Target, Workload,
};
use afterimage_sim::rng::SimRng;

use crate::generate::REPAIR;
use crate::generate::nodes::draw_node;

const DURATION_MS: u64 = 9000;

const ORDEALS: &[fn(&mut Ordeal)] = &[
    Ordeal::one_after_another,
    Ordeal::one_after_another,
    Ordeal::during_the_repair,
    Ordeal::only_the_leader_has_it,
    Ordeal::only_the_leader_has_it,
    Ordeal::absent_witness,
    Ordeal::scattered,
    Ordeal::scattered,
    Ordeal::all_snapshots,
    Ordeal::power_cuts,
    Ordeal::headers,
    Ordeal::backup_after_a_wipe,
    Ordeal::dead_tail,
    Ordeal::dead_tail_of_a_later_term,
    Ordeal::restart_before_the_witness,
    Ordeal::one_snapshot_left,
    Ordeal::majority_wiped,
];

/// `unbounded`: the cluster need not converge at the end.
pub(super) fn draw(seed: u64, unbounded: bool) -> Plan {
    let stream = |concern: &str| SimRng::new(seed, &format!("repair/{concern}"));
    let mut rng = stream("ordeal");
    let nodes = *rng.pick(&[2, 3, 3, 3, 3, 3, 3, 4, 5, 5]);
    let changes_members = rng.chance(ratio(1, 4));
    let grown = Cluster {
        spares: if changes_members { 2 } else { 0 },
        duration_ms: DURATION_MS,
        heal: if unbounded { Heal::Nobody } else { Heal::All },
        ..with_store_options(seed, draw_cluster(&mut stream("cluster"), nodes))
    };
    let has_sole_founder = rng.chance(ratio(1, 5));
    let founders = if has_sole_founder { 1 } else { nodes };
    let cluster = Cluster {
        nodes: founders,
        spares: grown.spares + nodes - founders,
        ..grown.clone()
    };
    let mut usual = kinds(
        seed,
        nodes,
        &[&Kind::MEMBERSHIP[..2], &Kind::EXTRA].concat(),
    );
    usual.retain(|kind| match kind {
        Kind::Membership => changes_members,
        _ => rng.chance(ratio(1, 4)),
    });
    let node = NodeSetup {
        backlog_max: *rng.pick(&[NodeSetup::server().backlog_max, 16]),
        zeros: rng.chance(ratio(1, 2)),
        ..draw_node(seed)
    };
    let mut ordeal = Ordeal {
        generator: FaultGenerator::new(rng, &grown, Focus::None),
        workload: draw_workload(&mut stream("workload")),
        timeout_ms: u64::from(cluster.tick_ms * cluster.election_ticks),
    };
    if has_sole_founder {
        ordeal.grow();
    }
    // The first two are rare, because most of their runs are outside the fault model.
    if stream("fork").chance(ratio(1, 64)) {
        ordeal.late_witness();
    } else if seed % 32 == 10 && nodes % 2 == 1 {
        ordeal.leads_a_term_again();
    } else if founders == 5 && stream("deposed").chance(ratio(1, 4)) {
        ordeal.deposed_leader_lives_on();
    } else if has_sole_founder && ordeal.rng().chance(ratio(1, 2)) {
        ordeal.founder_goes_back();
    } else if nodes > 2 && stream("lost-write").chance(ratio(1, 16)) {
        ordeal.finds_a_lost_write();
    } else {
        (*ordeal.rng().pick(ORDEALS))(&mut ordeal);
    }

    let mut steps = faults::draw(seed, &grown, &usual, ratio(1, 1), Focus::None);
    for (id, (at_ms, action)) in (steps.len() as u32 + 1..).zip(ordeal.generator.planned) {
        if at_ms < DURATION_MS {
            steps.push(Step { id, at_ms, action });
        }
    }
    steps.sort_by_key(|step| step.at_ms);
    Plan {
        cluster_file: None,
        external: Default::default(),
        scenario: REPAIR.to_owned(),
        seed,
        cluster: Cluster {
            election_ticks: ordeal.timeout_ms as u32 / cluster.tick_ms,
            ..cluster
        },
        net: draw_net(&mut stream("net")),
        disk: draw_disk(seed, &mut stream("disk")),
        workload: ordeal.workload,
        steps,
        node,
    }
}

struct Ordeal {
    generator: FaultGenerator,
    workload: Workload,
    /// The shortest election timeout.
    timeout_ms: u64,
}

impl Ordeal {
    fn rng(&mut self) -> &mut SimRng {
        &mut self.generator.rng
    }

    fn members(&self) -> Vec<Target> {
        let ids = 1..=self.generator.nodes;
        ids.map(|id| Target::Node(NodeId(id))).collect()
    }

    /// One member, which is made the leader, and the others in a random order.
    fn leader_and_others(&mut self, at_ms: u64) -> (NodeId, Vec<NodeId>) {
        let mut others = Vec::from_iter((1..=self.generator.nodes).map(NodeId));
        self.rng().shuffle(&mut others);
        let leader = others.remove(0);
        self.ask(at_ms, Ask::Transfer, leader, 500);
        (leader, others)
    }

    fn ask(&mut self, at_ms: u64, ask: Ask, id: NodeId, for_ms: u64) {
        let (target, stop) = (Target::Node(id), false);
        self.generator.push(
            at_ms,
            Action::Ask {
                ask,
                target,
                stop,
                for_ms,
            },
        );
    }

    fn lose_messages(
        &mut self,
        at_ms: u64,
        links: (&[NodeId], &[NodeId]),
        kind: MessageKind,
        for_ms: u64,
    ) {
        self.filter_messages(at_ms, links, (kind, Handling::Lose), for_ms);
    }

    fn filter_messages(
        &mut self,
        at_ms: u64,
        (from, to): (&[NodeId], &[NodeId]),
        (kind, handling): (MessageKind, Handling),
        for_ms: u64,
    ) {
        let side =
            |ids: &[NodeId]| Side::Nodes(Vec::from_iter(BTreeSet::from_iter(ids.iter().copied())));
        if !from.is_empty() && !to.is_empty() {
            let (from, to) = (side(from), Some(side(to)));
            self.generator.push(
                at_ms,
                Action::Filter {
                    from,
                    to,
                    kind,
                    handling,
                    for_ms,
                },
            );
        }
    }

    /// The sole founder adds the others. The last one may stay a learner.
    fn grow(&mut self) {
        let mut at_ms = 2 * self.timeout_ms;
        for id in 2..=self.generator.nodes {
            at_ms += self.rng().between(20, 200);
            self.ask(at_ms, Ask::AddLearner, NodeId(id), DURATION_MS);
            if id < self.generator.nodes || self.rng().chance(ratio(3, 4)) {
                self.ask(at_ms + 100, Ask::Promote, NodeId(id), DURATION_MS);
            }
        }
    }

    /// The founder's disk goes back to when it was alone, or was adding the others.
    fn founder_goes_back(&mut self) {
        let at_ms = self.rng().between(2500, 7000);
        let copied_ms = 2 * self.timeout_ms + self.rng().below(200);
        let by_ms = at_ms - *self.rng().pick(&[copied_ms, copied_ms, copied_ms * 2]);
        let loss = *self.rng().pick(&[
            Loss::Wipe,
            Loss::RollBack { by_ms },
            Loss::RollBack { by_ms },
        ]);
        self.lose(at_ms, Target::Node(NodeId(1)), loss);
        // It then leads alone, which is outside the fault model, and must stop afterwards.
        if self.rng().chance(ratio(1, 12)) {
            self.generator
                .cut_off(at_ms, Side::Nodes(vec![NodeId(1)]), false, 1500);
        }
    }

    /// A deposed leader enters the next term with a long tail that is never committed. Then it goes
    /// back to that state, or all members are damaged while it still has the tail.
    fn dead_tail(&mut self) {
        // Each attempt of a client adds to the tail, and few new entries follow it.
        (self.workload.timeout_ms, self.workload.think_ms_max) = (20, 400);
        let (deposed, others) = self.leader_and_others(1500);
        let (timeout_ms, at_ms, append) = (self.timeout_ms, 2200, MessageKind::APPEND);
        self.lose_messages(at_ms, (&[deposed], &others), append, 6 * timeout_ms);
        self.lose_messages(at_ms, (&others, &[deposed]), append, 8 * timeout_ms);
        let (copied_ms, target) = (at_ms + 8 * timeout_ms - 1, Target::Node(deposed));
        if self.rng().chance(ratio(2, 3)) {
            let by_ms = self.rng().between(timeout_ms / 2, 2 * timeout_ms);
            self.lose(copied_ms + by_ms, target, Loss::RollBack { by_ms });
        } else {
            for target in self.members() {
                self.harm(copied_ms, target);
            }
        }
    }

    /// Figure 8 of the Raft paper: a rival's entry has a later term than the committed one at its
    /// index. The members that lose the committed entries can fetch only the rival's at first.
    fn dead_tail_of_a_later_term(&mut self) {
        (self.workload.clients, self.workload.think_ms_max) = (2, 200);
        let (leader, others) = self.leader_and_others(1500);
        let (rival, rest) = others.split_at(1);
        let (at_ms, phase_ms, all) = (2200, 5 * self.timeout_ms, [&others[..], &[leader]].concat());
        self.generator
            .cut_off(at_ms, Side::Nodes(vec![leader]), false, phase_ms);
        self.lose_messages(at_ms, (rival, rest), MessageKind::APPEND, phase_ms);
        self.lose_messages(at_ms, (rest, &all), MessageKind::PRE_VOTE, 2 * phase_ms);
        self.generator.cut_off(
            at_ms + phase_ms,
            Side::Nodes(rival.to_vec()),
            false,
            phase_ms,
        );
        let at_ms = at_ms + 2 * phase_ms;
        let loses_vote = Loss::Delete { file: "hardstate" }.action(Target::Node(leader), phase_ms);
        self.generator.push(at_ms, loses_vote);
        for &id in rest {
            let (mask, headers) = (u64::from(u32::MAX), false);
            self.lose(at_ms, Target::Node(id), Loss::RotEntries { mask, headers });
        }
    }

    /// Only the leader knows what a member has lost, and comes back after that member has entered a
    /// newer term and restarted.
    fn restart_before_the_witness(&mut self) {
        let (leader, others) = self.leader_and_others(1500);
        let (target, at_ms) = (Target::Node(others[0]), 3000);
        self.lose_messages(2200, (&others[..1], &others[1..]), MessageKind::ANY, 800);
        let away_ms = 1000 + 8 * self.timeout_ms;
        self.generator
            .cut_off(at_ms, Side::Nodes(vec![leader]), false, away_ms);
        let by_ms = self.rng().between(100, 750);
        self.lose(at_ms, target, Loss::RollBack { by_ms });
        for _ in 0..self.rng().between(1, 3) {
            let (at_ms, down_ms) = (at_ms + away_ms - self.rng().between(50, 500), 10);
            self.generator.push(at_ms, Action::Kill { target, down_ms });
        }
    }

    /// A bare majority goes on alone, mostly in a new term. All but one of it are rolled back, and use
    /// that term again with the others. The witness returns late, perhaps to damaged members.
    fn late_witness(&mut self) {
        let (witness, mut others) = self.leader_and_others(1500);
        let mut behind = others.split_off(others.len().div_ceil(2));
        let (at_ms, by_ms) = (3200, 1000);
        if !behind.is_empty() {
            behind.sort_unstable();
            self.generator
                .cut_off(at_ms - by_ms, Side::Nodes(behind), false, by_ms);
        }
        if self.rng().chance(ratio(3, 4)) {
            let elected_ms = at_ms - self.rng().between(50, by_ms);
            self.ask(elected_ms, Ask::Transfer, others[0], 50);
        }
        let (target, down_ms) = (Target::Node(witness), self.rng().between(800, 4000));
        if self.rng().chance(ratio(1, 2)) {
            self.generator.push(at_ms, Action::Kill { target, down_ms });
        } else {
            self.generator
                .cut_off(at_ms, Side::Nodes(vec![witness]), false, down_ms);
        }
        for id in others {
            self.lose(at_ms, Target::Node(id), Loss::RollBack { by_ms });
        }
        if self.rng().chance(ratio(1, 2)) {
            for target in self.members() {
                self.harm(at_ms + down_ms - 1, target);
            }
        }
    }

    /// A member wins a term while a minority is down. It goes back to just before that election, and wins
    /// the term again with that minority. Both terms begin at the same entry, so only the nonces differ.
    fn leads_a_term_again(&mut self) {
        // An entry that is on its way when the leader dies would decide the elections.
        self.workload.think_ms_max = 200;
        let (leader, mut others) = self.leader_and_others(1500);
        let again = others.remove(0);
        let mut witnesses = others.split_off(others.len() / 2);
        witnesses.sort_unstable();
        others.push(leader);
        let (at_ms, phase_ms) = (2500, 6 * self.timeout_ms);
        let rivals = [&others[..], &witnesses].concat();
        let all = [&rivals[..], &[again]].concat();
        self.lose_messages(at_ms, (&rivals, &all), MessageKind::PRE_VOTE, 2 * phase_ms);
        for target in others.into_iter().map(Target::Node) {
            let down_ms = phase_ms;
            self.generator.push(at_ms, Action::Kill { target, down_ms });
        }
        let by_ms = phase_ms - self.timeout_ms / 2;
        let (at_ms, away_ms) = (at_ms + phase_ms, 300 + phase_ms);
        (self.generator).cut_off(at_ms, Side::Nodes(witnesses), false, away_ms);
        self.lose(at_ms, Target::Node(again), Loss::RollBack { by_ms });
    }

    /// A leader gives its tail to one follower, and is paused while the others go on. It wakes to meet
    /// a member that is in doubt, and again once that member is repaired. A repair needs a majority
    /// without these two, so this takes five voters.
    fn deposed_leader_lives_on(&mut self) {
        // Each attempt of a client adds to the tail.
        (self.workload.timeout_ms, self.workload.think_ms_max) = (20, 100);
        let (leader, others) = self.leader_and_others(1000);
        let (old, follower, victim, rest) = (&[leader], &others[..1], &others[1..2], &others[2..]);
        // The leader is awake for less than one timeout in all, and that must take many round trips.
        self.timeout_ms = 480;
        let timeout_ms = self.timeout_ms;
        let (cut_ms, awake_ms) = (1600, self.rng().between(timeout_ms / 3, timeout_ms / 2));
        let harmed_ms = cut_ms + self.rng().between(3 * timeout_ms, 4 * timeout_ms);
        let meets_ms = harmed_ms + 300 + timeout_ms;
        let parts_ms = meets_ms + awake_ms;
        let returns_ms = parts_ms + self.rng().between(4 * timeout_ms, 7 * timeout_ms);
        let late_ms = returns_ms + self.rng().between(1, timeout_ms / 4);
        let deposed_ms = returns_ms + timeout_ms;

        let any = (MessageKind::ANY, Handling::Lose);
        let refusal = (MessageKind::new("heartbeat-reply"), Handling::Lose);
        let held = (MessageKind::new("append-accepted"), Handling::Hold);
        for (from_ms, until_ms, links, kind) in [
            (cut_ms, meets_ms, (&old[..], &others[1..]), any),
            (cut_ms, harmed_ms, (victim, old), any),
            (cut_ms + timeout_ms / 8, late_ms, (follower, old), held),
            (cut_ms, deposed_ms, (rest, old), any),
            (harmed_ms, parts_ms, (rest, victim), any),
            (parts_ms, deposed_ms, (&others[..2], old), refusal),
        ] {
            self.filter_messages(from_ms, links, kind, until_ms - from_ms);
        }
        let (paused_ms, side) = (cut_ms + timeout_ms / 4, Side::Nodes(follower.to_vec()));
        (self.generator).cut_off(paused_ms, side, false, parts_ms - paused_ms);
        for (from_ms, until_ms) in [(paused_ms, meets_ms), (parts_ms, returns_ms)] {
            let (target, for_ms) = (Target::Node(leader), until_ms - from_ms);
            (self.generator).push(from_ms, Action::Pause { target, for_ms });
        }
        let by_ms = harmed_ms - self.rng().between(500, 1000);
        let loss = *self.rng().pick(&[Loss::Wipe, Loss::RollBack { by_ms }]);
        self.lose(harmed_ms, Target::Node(victim[0]), loss);
    }

    /// The only intact snapshot is that of a member which can't be elected.
    fn one_snapshot_left(&mut self) {
        let (mut members, at_ms) = (self.members(), self.rng().between(4000, 8500));
        self.rng().shuffle(&mut members);
        self.lose(at_ms, members[0], Loss::Delete { file: "hardstate" });
        for &target in &members[1..] {
            self.generator.cut_power(at_ms, target, 100);
            let damage = damage_in("snapshot", DamageKind::Rot);
            self.generator
                .push(at_ms + 1, Action::Damage { target, damage });
        }
        // The members have heard each other by then, so this loses their first requests.
        if self.rng().chance(ratio(1, 2)) {
            self.isolate_all(at_ms + 100 + 3 * self.timeout_ms / 2, self.timeout_ms);
        }
    }

    fn isolate_all(&mut self, at_ms: u64, for_ms: u64) {
        for id in (2..=self.generator.nodes).map(NodeId) {
            self.generator
                .cut_off(at_ms, Side::Nodes(vec![id]), false, for_ms);
        }
    }

    /// The cluster waits for an operator, although one member has all entries.
    fn majority_wiped(&mut self) {
        let (mut members, at_ms) = (self.members(), self.rng().between(2000, 8000));
        self.rng().shuffle(&mut members);
        for &target in &members[..members.len().div_ceil(2)] {
            let by_ms = self.rng().between(500, 2000);
            let loss = *self.rng().pick(&[Loss::Wipe, Loss::RollBack { by_ms }]);
            self.lose(at_ms, target, loss);
        }
    }

    fn one_after_another(&mut self) {
        let mut at_ms = self.rng().between(500, 2000);
        while at_ms < DURATION_MS {
            let target = self.generator.any_machine();
            self.harm(at_ms, target);
            at_ms += self.rng().between(300, 3000);
        }
    }

    /// One member is hit again and again, by damage and by power cuts in its opens.
    fn during_the_repair(&mut self) {
        let (target, mut at_ms) = (self.generator.any_machine(), 2000);
        for _ in 0..self.rng().between(2, 8) {
            if self.rng().chance(ratio(1, 2)) {
                let during = Some(CountFrom::Recovery);
                self.generator.crash(at_ms, target, OPENING, during, 20);
            }
            at_ms += self.harm(at_ms, target) + self.rng().between(1, 150);
        }
    }

    /// A member loses entries that only it and the leader have. Then the leader goes away, and the
    /// members that lack the entries come back.
    fn only_the_leader_has_it(&mut self) {
        let mut members = self.members();
        self.rng().shuffle(&mut members);
        let (majority, others) = members.split_at(members.len() / 2 + 1);
        let id = |target: &Target| match target {
            Target::Node(id) => Some(*id),
            _ => None,
        };
        let (from_ms, for_ms) = (
            self.rng().between(1500, 3000),
            self.rng().between(300, 2000),
        );
        let at_ms = from_ms + for_ms;
        for (side, at_ms, for_ms) in [(others, from_ms, for_ms), (&majority[1..], at_ms, 3000)] {
            if !side.is_empty() {
                // The plan's text requires ascending order.
                let ids = BTreeSet::from_iter(side.iter().filter_map(id));
                let side = Side::Nodes(Vec::from_iter(ids));
                self.generator.cut_off(at_ms, side, false, for_ms);
            }
        }
        self.harm(at_ms, majority[0]);
    }

    /// A member's last write is lost, and the member finds that itself, often in a later term. It must save
    /// what it knows before it opens again, also if a second fault hinders that.
    fn finds_a_lost_write(&mut self) {
        let at_ms = self.rng().between(3500, 5000);
        let (leader, others) = self.leader_and_others(at_ms - 1000);
        let (target, victim) = (Target::Node(others[0]), &others[..1]);
        let fail = |pattern: &str, fault| Action::Fail {
            target,
            trigger: FailTrigger {
                pattern: pattern.parse().expect("a literal"),
                nth: 1,
                fault,
            },
        };
        let wait = |until| Action::Await {
            target,
            until,
            nth: 1,
            within_ms: 500,
        };
        (self.generator).push(at_ms, fail("sync:log-*", FaultKind::Lost));
        self.generator.push(at_ms, wait(Milestone::Durable));
        // It must get no further entry, and must not learn that the lost one is committed.
        self.lose_messages(at_ms, (&[leader], victim), MessageKind::ANY, 3000);
        self.lose_messages(at_ms, (&others[1..], victim), MessageKind::APPEND, 3000);
        let mut found_ms = at_ms;
        if self.rng().chance(ratio(2, 3)) {
            self.ask(at_ms, Ask::Transfer, others[1], 500);
            found_ms += self.rng().between(10, 200);
        }
        let damage = damage_in("member", DamageKind::Rot);
        let full = Action::Full {
            target,
            bytes: 0,
            for_ms: 2000,
        };
        for hindrance in [
            full,
            Action::Damage { target, damage },
            fail("open:member", FaultKind::Eio),
            fail("read:hardstate", FaultKind::Enospc),
        ] {
            if self.rng().chance(ratio(1, 4)) {
                self.generator.push(found_ms, hindrance);
            }
        }
        self.generator.push(found_ms, Action::Evict { target });
    }

    /// A member is away while another loses its disk and is repaired.
    fn absent_witness(&mut self) {
        let (target, down_ms) = (Target::Follower(0), self.rng().between(1000, 4000));
        self.generator.push(2000, Action::Kill { target, down_ms });
        let by_ms = self.rng().between(100, 2500);
        let loss = *self.rng().pick(&[Loss::Wipe, Loss::RollBack { by_ms }]);
        let at_ms = self.rng().between(2000, 2500);
        self.lose(at_ms, Target::Follower(1), loss);
    }

    /// All members lose entries at once, but mostly different ones.
    fn scattered(&mut self) {
        let members = self.members();
        for at_ms in [self.rng().between(1000, 4000), 8000] {
            let mut masks = vec![0; members.len()];
            for entry in 0..*self.rng().pick(&[2, 4, 12, 64]) {
                let spared = self.rng().below(members.len() as u64) as usize;
                for (at, mask) in masks.iter_mut().enumerate() {
                    *mask |= u64::from(at != spared && self.rng().chance(ratio(1, 2))) << entry;
                }
            }
            for (&target, mask) in members.iter().zip(masks) {
                self.lose(
                    at_ms,
                    target,
                    Loss::RotEntries {
                        mask,
                        headers: true,
                    },
                );
            }
            // The damaged files have the last copies, and take space that is needed.
            if self.rng().chance(ratio(1, 4)) {
                let (bytes, for_ms) = (self.rng().below(4096), 1000 + 2 * self.timeout_ms);
                self.isolate_all(at_ms, for_ms);
                for &target in &members {
                    self.generator.push(
                        at_ms,
                        Action::Full {
                            target,
                            bytes,
                            for_ms,
                        },
                    );
                }
            }
        }
    }

    /// All members but one have a flipped bit in a header, which says where a file's entries belong.
    fn headers(&mut self) {
        let (mut members, at_ms) = (self.members(), self.rng().between(500, 8000));
        self.rng().shuffle(&mut members);
        for &target in &members[1..] {
            self.generator.cut_power(at_ms, target, 100);
            for file in &["log-*", "snapshot"][..self.rng().between(1, 2) as usize] {
                let mut damage = damage_in(file, DamageKind::Rot);
                damage.sector = Some(0);
                self.generator
                    .push(at_ms + 1, Action::Damage { target, damage });
            }
        }
    }

    /// A member that was repaired once starts without its volume, and then with an old copy of it.
    fn backup_after_a_wipe(&mut self) {
        let members = self.members();
        let target = *self.rng().pick(&members);
        self.lose(1500, target, Loss::Wipe);
        let wiped_ms = self.lose(5000, target, Loss::Wipe) + self.rng().between(20, 300);
        let by_ms = wiped_ms + self.rng().between(1, 2000);
        self.lose(5000 + wiped_ms, target, Loss::RollBack { by_ms });
    }

    /// Only the running members' memory has the state.
    fn all_snapshots(&mut self) {
        let at_ms = self.rng().between(6000, DURATION_MS - 1);
        // A quiet cluster may have no snapshot yet.
        let (target, damage) = (
            self.generator.any_machine(),
            damage_in("log-*", DamageKind::Rot),
        );
        self.generator
            .push(at_ms, Action::Damage { target, damage });
        for target in self.members() {
            let damage = damage_in("snapshot", DamageKind::Rot);
            self.generator
                .push(at_ms, Action::Damage { target, damage });
            self.generator.push(at_ms, Action::Evict { target });
        }
    }

    /// Without damage, no member may be in doubt.
    fn power_cuts(&mut self) {
        for at_ms in (1000..DURATION_MS).step_by(1000) {
            if self.rng().chance(ratio(1, 4)) {
                self.generator.power_loss(at_ms);
                continue;
            }
            // Between a write to the log and its sync, which tears it.
            for target in self.members() {
                let syncs = [aim(OpKind::Sync, "log-*", 1)];
                self.generator.crash(at_ms, target, &syncs, None, 100);
            }
        }
    }

    fn harm(&mut self, at_ms: u64, target: Target) -> u64 {
        self.generator.harm(at_ms, target)
    }

    fn lose(&mut self, at_ms: u64, target: Target, loss: Loss) -> u64 {
        self.generator.lose_data(at_ms, target, loss)
    }
}
