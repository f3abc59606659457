//! The nemesis, Jepsen's word for a fault injector: carries out the steps of the plan.
//!
//! A step may leave open which member or which file operation it hits, for example "the leader".
//! That is decided when the step begins, and written back into the plan: a replay then hits the
//! same, even if other steps have been deleted.

use std::collections::BTreeSet;

use afterimage_engine::{Event, NodeId};

use super::machine::{Duty, ProcessState};
use super::net::Link;
use super::{SimEvent, World};
use crate::disk::{CrashTrigger, Damage};
use crate::member::Member;
use crate::plan::{Action, Heal, MessageKind, Moment, Side, Target};
use crate::trace::TraceEvent;

/// What is to be done some time after a step began.
#[derive(Debug, Clone, Copy)]
pub(super) enum Followup {
    /// Ends the step's partition or loss of messages.
    RestoreLinks { step_id: u32 },
    /// Restores the links of an intermittent partition, or cuts them again.
    ToggleLinks { step_id: u32, every_ms: u64 },
    /// Ends a `full` step.
    FreeSpace { node: NodeId, step_id: u32 },
    /// Ends a `slow` step.
    RestoreSpeed { node: NodeId, step_id: u32 },
    /// Ends the wait of an `await` step.
    GiveUpWaiting { step_id: u32 },
}

const MS: u64 = 1000;
/// Why a change is skipped after which the cluster could not go on.
pub(super) const TOO_FEW: &str = "too few sound voters";

impl<M: Member> World<M> {
    /// Begins a step of the plan, and records what it did or why it was skipped. Once the faults
    /// have ended, the remaining steps do nothing.
    pub(super) fn begin_step(&mut self, step_index: usize) {
        if self.is_healed() {
            return;
        }
        self.choose_operation(step_index);
        let step = self.plan.steps[step_index].clone();
        let note = match step.action {
            Action::Partition {
                side,
                one_way,
                for_ms,
                flap_ms,
            } => {
                let note = self.partition(step_index, side, one_way, for_ms);
                if flap_ms > 0 {
                    let toggle = Followup::ToggleLinks {
                        step_id: step.id,
                        every_ms: flap_ms,
                    };
                    self.follow_up_in(flap_ms, toggle);
                }
                note
            }
            Action::Lose {
                from,
                to,
                kind,
                for_ms,
            } => self.lose(step_index, from, to, kind, for_ms),
            Action::Mend { step } => self.mend(step),
            Action::Await { target, .. } => {
                let node = self.resolve_target(step_index, target);
                self.begin_await(step_index, node)
            }
            Action::Heal => {
                self.end_faults();
                "the faults end here".to_owned()
            }
            Action::Store(_) => "skip: for a single store".to_owned(),
            action => {
                let target = action.target();
                match target.and_then(|target| self.resolve_target(step_index, target)) {
                    Some(node) => self.hit(node, step_index, action),
                    None => "skip: no such target now".to_owned(),
                }
            }
        };
        let id = step.id;
        self.record(None, TraceEvent::Step { id, note });
    }

    /// Carries out a step that aims at one member. Returns the step's note.
    fn hit(&mut self, node: NodeId, step_index: usize, action: Action) -> String {
        let step_id = self.plan.steps[step_index].id;
        match action {
            Action::Crash { nth, during, .. } => self.crash(step_index, node, nth, during),
            Action::Kill { down_ms, .. } => self.kill(node, down_ms),
            Action::Fail { trigger, .. } => {
                self.member(node).disk.arm_fail(trigger);
                format!("n{node}: a file operation will fail")
            }
            Action::Full { bytes, for_ms, .. } => {
                let member = self.member(node);
                member.full_steps.insert(step_id);
                member.disk.limit_space(Some(bytes));
                self.follow_up_in(for_ms, Followup::FreeSpace { node, step_id });
                format!("n{node}: {bytes} bytes left")
            }
            Action::Evict { .. } => {
                let member = self.member(node);
                let cache_differed = member.disk.evict();
                member.cache_misled_open |= cache_differed;
                format!("n{node}: cache evicted")
            }
            Action::Damage { damage, .. } => self.damage(step_index, node, &damage),
            Action::Slow { factor, for_ms, .. } => {
                self.member(node).slow_steps.insert(step_id, factor.max(1));
                self.record(Some(node), TraceEvent::Fault { kind: "disk-slow" });
                self.follow_up_in(for_ms, Followup::RestoreSpeed { node, step_id });
                format!("n{node}: disk {factor} times as slow")
            }
            Action::Pause { for_ms, .. } => self.pause(node, for_ms),
            Action::Jump { by_ms, back, .. } => {
                self.jump(node, if back { -(by_ms as i64) } else { by_ms as i64 })
            }
            Action::Ask { ask, .. } => self.begin_admin(step_index, ask, node),
            Action::LoseDisk { .. } => self.lose_disk(node),
            Action::Partition { .. }
            | Action::Lose { .. }
            | Action::Mend { .. }
            | Action::Await { .. }
            | Action::Heal
            | Action::Store(_) => unreachable!("it does not aim at one member"),
        }
    }

    /// Cuts a member's power now, at its `nth` matching file operation, or at one that comes
    /// `during` a later moment.
    fn crash(
        &mut self,
        step_index: usize,
        node: NodeId,
        nth: u64,
        during: Option<Moment>,
    ) -> String {
        match during {
            Some(Moment::Recovery) => {
                self.member(node).recovery_crashes.push_back(step_index);
                return format!("n{node}: power cut in a recovery");
            }
            Some(moment) => {
                self.member(node).waiting_crash = Some((step_index, moment));
                return match moment {
                    Moment::Phase(phase) => format!("n{node}: power cut in a {}", phase.name()),
                    _ => format!("n{node}: power cut in a new term"),
                };
            }
            None => {}
        }
        if self.member(node).state == ProcessState::Down {
            return format!("skip: n{node} is down");
        }
        if nth == 0 {
            self.cut_power(node, Some(step_index));
            return format!("n{node}: power cut");
        }
        self.arm_crash(node, step_index);
        format!("n{node}: power cut armed")
    }

    /// From now on, the disk counts operations up to the one at which this step cuts the power.
    pub(super) fn arm_crash(&mut self, node: NodeId, step_index: usize) {
        let Action::Crash {
            pattern,
            nth,
            point,
            ..
        } = &self.plan.steps[step_index].action
        else {
            unreachable!("only a crash cuts the power");
        };
        let trigger = CrashTrigger {
            pattern: pattern.clone(),
            nth: (*nth).max(1),
            point: *point,
        };
        let member = self.member(node);
        member.armed_crash = Some(step_index);
        member.disk.arm_crash(trigger);
    }

    fn kill(&mut self, node: NodeId, down_ms: u64) -> String {
        if self.member(node).state == ProcessState::Down {
            return format!("skip: n{node} is down");
        }
        self.end_process(node, TraceEvent::Killed);
        self.boot_in(node, down_ms * MS);
        format!("n{node}: killed")
    }

    fn pause(&mut self, node: NodeId, for_ms: u64) -> String {
        let until_us = self.now_us + for_ms * MS;
        let member = self.member(node);
        member.paused_until_us = until_us.max(member.paused_until_us);
        member.pause_recorded = false;
        format!("n{node}: stands still")
    }

    fn jump(&mut self, node: NodeId, by_ms: i64) -> String {
        self.member(node).clock_ahead_ms += by_ms;
        self.record(Some(node), TraceEvent::Fault { kind: "clock-jump" });
        format!("n{node}: its clock jumps by {by_ms} ms")
    }

    /// Ends what a step did to links or to a disk before its time.
    fn mend(&mut self, step_id: u32) -> String {
        if self.net.mend(step_id) {
            return format!("what s{step_id} did to links is over");
        }
        for member in &mut self.members {
            if member.restore_speed(step_id) || member.free_space(step_id) {
                return format!("what s{step_id} did to the disk is over");
            }
        }
        format!("skip: nothing is left of s{step_id}")
    }

    pub(super) fn follow_up(&mut self, followup: Followup) {
        match followup {
            Followup::RestoreLinks { step_id } => {
                self.net.mend(step_id);
            }
            Followup::ToggleLinks { step_id, every_ms } => {
                if self.net.toggle_cut(step_id) {
                    self.follow_up_in(every_ms, followup);
                }
            }
            Followup::FreeSpace { node, step_id } => {
                self.member(node).free_space(step_id);
            }
            Followup::RestoreSpeed { node, step_id } => {
                self.member(node).restore_speed(step_id);
            }
            Followup::GiveUpWaiting { step_id } => self.give_up_waiting(step_id),
        }
    }

    pub(super) fn follow_up_in(&mut self, after_ms: u64, followup: Followup) {
        let time_us = self.now_us + after_ms * MS;
        self.queue.push(time_us, SimEvent::Followup(followup));
    }

    /// Chooses the file operation that the step aims at, if the plan left it open.
    fn choose_operation(&mut self, step_index: usize) {
        let draw = self.plan.draw_for(step_index);
        let observed_seconds = self.now_us * self.members.len() as u64 / 1_000_000;
        let (opening, pattern, nth) = match &mut self.plan.steps[step_index].action {
            Action::Crash {
                pattern,
                nth,
                during,
                ..
            } => (*during == Some(Moment::Recovery), pattern, nth),
            Action::Fail { trigger, .. } => (false, &mut trigger.pattern, &mut trigger.nth),
            _ => return,
        };
        self.op_stats
            .choose(opening, pattern, nth, draw, observed_seconds);
    }

    /// The node that the step aims at, written back into the plan.
    fn resolve_target(&mut self, step_index: usize, target: Target) -> Option<NodeId> {
        let node = match target {
            Target::Node(id) => Some(id).filter(|id| id.0 >= 1 && id.0 <= self.machines()),
            Target::Leader => self.leader(),
            Target::Follower(n) => {
                let leader = self.leader();
                let others: Vec<_> = self.active().filter(|&id| Some(id) != leader).collect();
                others.get(n as usize % others.len().max(1)).copied()
            }
        }?;
        if let Some(target) = self.plan.steps[step_index].action.target_mut() {
            *target = Target::Node(node);
        }
        Some(node)
    }

    fn ids(&self) -> Vec<NodeId> {
        self.members.iter().map(|m| m.id).collect()
    }

    /// The members that are meant to run.
    fn active(&self) -> impl Iterator<Item = NodeId> {
        let active = self.members.iter().filter(|m| m.duty == Duty::Active);
        active.map(|m| m.id)
    }

    /// The largest number of members without which the others are still a majority.
    fn minority(&self) -> usize {
        self.active().count().saturating_sub(1) / 2
    }

    fn damage(&mut self, step_index: usize, node: NodeId, damage: &Damage) -> String {
        let draw = self.plan.draw_for(step_index);
        // A cluster that must converge needs a quorum of good disks. The plan leaves one if the
        // members are fixed. With spares they change, so it is checked here.
        let must_converge = self.plan.cluster.heal != Heal::Nobody;
        let members_change = self.plan.cluster.spares > 0;
        let is_healthy = self.recorder.model().is_healthy(node);
        if must_converge && members_change && is_healthy && !self.may_lose(node) {
            return format!("skip: {TOO_FEW} without n{node}");
        }
        let Some(damage) = self.member(node).disk.damage(damage, draw) else {
            return "skip: nothing to harm".to_owned();
        };
        let kind = damage.kind.observed();
        self.record(Some(node), TraceEvent::Fault { kind });
        let note = format!("n{node}: {damage}");
        let target = Target::Node(node);
        self.plan.steps[step_index].action = Action::Damage { target, damage };
        note
    }

    fn partition(&mut self, step_index: usize, side: Side, one_way: bool, for_ms: u64) -> String {
        let (links, note) = match side {
            Side::Ring => (
                cuts_for_ring(&self.ids()),
                "each hears its neighbours".to_owned(),
            ),
            Side::Bridge(id) => (
                cuts_for_bridge(&self.ids(), id),
                format!("n{id}: between two halves"),
            ),
            side => match self.isolate(step_index, side, one_way) {
                Some(cut) => cut,
                None => return "skip: no leader now".to_owned(),
            },
        };
        let step_id = self.plan.steps[step_index].id;
        self.net.cut(step_id, links);
        self.follow_up_in(for_ms, Followup::RestoreLinks { step_id });
        note
    }

    /// The links to cut so that no message gets from this side to the other members (nor back,
    /// unless it is `one_way`), and the step's note.
    fn isolate(
        &mut self,
        step_index: usize,
        side: Side,
        one_way: bool,
    ) -> Option<(BTreeSet<Link>, String)> {
        let nodes = self.resolve_side(side)?;
        if let Action::Partition { side, .. } = &mut self.plan.steps[step_index].action {
            *side = Side::Nodes(nodes.clone());
        }
        let mut links = BTreeSet::new();
        for &inside in &nodes {
            for outside in self.ids() {
                if nodes.contains(&outside) {
                    continue;
                }
                links.insert((inside, outside));
                if !one_way {
                    links.insert((outside, inside));
                }
            }
        }
        if one_way {
            return Some((links, format!("{}: speak to nobody", names(&nodes))));
        }
        let leader = self.leader().filter(|id| nodes.contains(id));
        if leader.is_some() && nodes.len() <= self.minority() {
            let kind = "leader-in-minority";
            self.record(leader, TraceEvent::Fault { kind });
        }
        Some((links, format!("{}: cut off", names(&nodes))))
    }

    /// The members of one side of a partition; `None` if that side depends on a leader and there is
    /// none.
    fn resolve_side(&self, side: Side) -> Option<Vec<NodeId>> {
        let leader = match side {
            Side::Nodes(nodes) => return Some(nodes),
            Side::Leader => return Some(vec![self.leader()?]),
            Side::LeaderMinority => self.leader()?,
            // These are not sets of members.
            Side::Ring | Side::Bridge(_) => return None,
        };
        let followers = self.active().filter(|&id| id != leader);
        let mut nodes: Vec<_> = followers.take(self.minority().saturating_sub(1)).collect();
        nodes.push(leader);
        // The plan's text requires ascending order.
        nodes.sort_unstable();
        Some(nodes)
    }

    fn lose(
        &mut self,
        step_index: usize,
        from: Side,
        to: Option<Side>,
        kind: MessageKind,
        for_ms: u64,
    ) -> String {
        let senders = self.resolve_side(from);
        let receivers = match to {
            Some(to) => self.resolve_side(to),
            None => Some(self.ids()),
        };
        let (Some(senders), Some(receivers)) = (senders, receivers) else {
            return "skip: no leader now".to_owned();
        };
        if let Action::Lose { from, to, .. } = &mut self.plan.steps[step_index].action {
            *from = Side::Nodes(senders.clone());
            *to = to.take().map(|_| Side::Nodes(receivers.clone()));
        }
        let links = senders
            .iter()
            .flat_map(|from| receivers.iter().map(|to| (*from, *to)));
        let step_id = self.plan.steps[step_index].id;
        self.net.lose(step_id, kind, links.collect());
        self.follow_up_in(for_ms, Followup::RestoreLinks { step_id });
        format!("{}: every {} is lost", names(&senders), kind.name())
    }

    /// A power cut that waits for a phase is armed when the phase begins, and disarmed if the phase
    /// ends before the cut.
    pub(super) fn watch_phase(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Begin(phase) => self.arm_waiting_crash(node, Moment::Phase(*phase)),
            Event::End(phase) => {
                let member = self.member(node);
                if let Some((step_index, Moment::Phase(awaited))) = member.waiting_crash
                    && awaited == *phase
                    && member.armed_crash == Some(step_index)
                    && !member.disk.crash_fired()
                {
                    member.disk.disarm_crash();
                    member.armed_crash = None;
                }
            }
            _ => {}
        }
    }

    /// Arms the power cut that waits for this moment.
    pub(super) fn arm_waiting_crash(&mut self, node: NodeId, moment: Moment) {
        let member = self.member(node);
        if let Some((step_index, awaited)) = member.waiting_crash
            && awaited == moment
            && member.armed_crash.is_none()
        {
            self.arm_crash(node, step_index);
        }
    }
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(|id| format!("n{id}")).collect();
    names.join(",")
}

/// The links to cut so that each member hears only its two neighbours in a ring.
fn cuts_for_ring(ids: &[NodeId]) -> BTreeSet<Link> {
    let n = ids.len();
    cuts_between(ids, |a, b| a != b && (a + 1) % n != b && (b + 1) % n != a)
}

/// The links to cut so that two halves of the members hear each other only through `bridge`.
fn cuts_for_bridge(ids: &[NodeId], bridge: NodeId) -> BTreeSet<Link> {
    let in_first_half = |position: usize| position < ids.len() / 2;
    cuts_between(ids, |a, b| {
        in_first_half(a) != in_first_half(b) && ids[a] != bridge && ids[b] != bridge
    })
}

/// The links between all positions in `ids` that are `apart`, in both directions.
fn cuts_between(ids: &[NodeId], apart: impl Fn(usize, usize) -> bool) -> BTreeSet<Link> {
    let positions = || 0..ids.len();
    let pairs = positions().flat_map(|a| positions().map(move |b| (a, b)));
    let cut = pairs.filter(|(a, b)| apart(*a, *b));
    cut.map(|(a, b)| (ids[a], ids[b])).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::engine::Engine;
    use crate::plan::Plan;
    use crate::run::{RunOptions, run_fresh};
    use crate::verdict::Verdict;

    #[track_caller]
    fn check(links: BTreeSet<Link>, expected: &[(u64, u64)]) {
        let both = expected.iter().flat_map(|&(a, b)| [(a, b), (b, a)]);
        let both = both.map(|(a, b)| (NodeId(a), NodeId(b)));
        assert_eq!(links, both.collect());
    }

    fn ids(n: u64) -> Vec<NodeId> {
        (1..=n).map(NodeId).collect()
    }

    #[test]
    fn in_a_ring_each_hears_two() {
        check(
            cuts_for_ring(&ids(5)),
            &[(1, 3), (1, 4), (2, 4), (2, 5), (3, 5)],
        );
        check(cuts_for_ring(&ids(3)), &[]);
        check(cuts_for_ring(&ids(1)), &[]);
    }

    #[test]
    fn a_bridge_hears_all() {
        check(
            cuts_for_bridge(&ids(5), NodeId(3)),
            &[(1, 4), (1, 5), (2, 4), (2, 5)],
        );
        check(cuts_for_bridge(&ids(3), NodeId(1)), &[]);
    }

    #[test]
    fn a_cluster_that_is_not_healed_ends_with_its_faults() {
        let plan = "plan 1\nscenario raft-3\ncluster heal=nobody\ns1 @500 kill n1\ns2 @700 heal";
        let report = run_fresh(&plan.parse().unwrap(), RunOptions::default());
        assert_eq!(report.verdict, Verdict::Pass, "{:?}", report.violation);
        assert_eq!(report.simulated_us, 700 * MS);
    }

    /// Whether the disk of member 1 has a limit after this time, and how slow it is.
    fn disk_after(plan: &Plan, ms: u64) -> (bool, u64) {
        let mut world: World<Engine> = World::new(plan, &RunOptions::default());
        while let Some((time_us, event)) = world.queue.pop()
            && time_us <= ms * MS
        {
            world.now_us = time_us;
            world.dispatch(event);
        }
        let member = world.member(NodeId(1));
        let free = member.disk.boot().free_space(Path::new("/"));
        (free != Some(u64::MAX), member.slow_factor())
    }

    #[test]
    fn overlapping_faults_of_a_disk_end_one_by_one() {
        let plan = "plan 1\nscenario raft-3\nworkload clients=0\n\
                    s1 @100 full n1 bytes=0 for=300\ns2 @100 slow n1 factor=9 for=300\n\
                    s3 @200 full n1 bytes=0 for=400\ns4 @200 slow n1 factor=5 for=400";
        let plan = plan.parse().unwrap();
        let states = [50, 150, 250, 450, 650].map(|ms| disk_after(&plan, ms));
        let expected = [(false, 1), (true, 9), (true, 9), (true, 5), (false, 1)];
        assert_eq!(states, expected);
    }
}
