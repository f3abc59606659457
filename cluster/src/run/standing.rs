//! Upgrades nodes and damages their disks, and knows which nodes must therefore run, and with which program.

use afterimage_disk::disk::{Damage, Fates};
use afterimage_engine::NodeId;
use afterimage_sim::__private::Action;
use afterimage_sim::__private::external::DISK_WIPED;
use afterimage_sim::__private::external::StepNote::{self, Described, Done, Skipped};
use afterimage_sim::__private::external::world::{self, Duty, Members};
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use crate::model::{GuestRole, excerpt};

/// A node that may refuse to start stays down after this many exits.
const REFUSALS_MAX: u32 = 3;
/// The time for which a node is stopped while a bit flips.
const ROT_DOWN_US: u64 = 200_000;
const DAMAGE_CHARS_MAX: usize = 200;

/// What the plan has done to a node for good.
#[derive(Default)]
pub(super) struct Standing {
    /// The program to which it is upgraded.
    upgrade: Option<usize>,
    /// The place in the plan of an upgrade that waits for the node's next start.
    upgrade_step: Option<usize>,
    is_damaged: bool,
    /// It is among the minority whose power may be cut.
    may_lose_power: bool,
    pub may_be_removed: bool,
    /// Its exits since it may refuse.
    refusals: u32,
}

impl Standing {
    /// It need not start, stay up or serve.
    fn may_refuse(&self) -> bool {
        self.is_damaged || self.may_be_removed
    }

    fn has_refused(&self) -> bool {
        self.refusals >= REFUSALS_MAX
    }

    /// The operator has emptied the disk on purpose.
    pub fn forget_damage(&mut self) {
        (self.is_damaged, self.refusals) = (false, 0);
    }
}

impl ProgramRun {
    /// Carries out a step that means something else for programs than for other members.
    pub(super) fn take_program_step(
        &mut self,
        node: NodeId,
        step_index: usize,
    ) -> Option<StepNote> {
        let is_off = self.world.machine(node).duty == Duty::Spare;
        let is_in_change = self.actions.node_in_change() == Some(node);
        Some(match self.world.plan.steps[step_index].action.clone() {
            Action::Upgrade { down_ms, .. } => self.upgrade(node, step_index, down_ms),
            Action::LoseData { .. } | Action::Damage { .. } if is_in_change => {
                Skipped(format!("an action is changing n{node}"))
            }
            _ if is_off && !is_in_change => Skipped(format!("n{node} is switched off")),
            Action::LoseData { .. } | Action::Damage { .. } if !self.may_damage(node) => Skipped(
                format!("with n{node}, the damaged nodes would be no minority"),
            ),
            Action::Crash { .. } if self.cluster.cuts_only_minority => {
                if !self.may_damage(node) {
                    let why = "the nodes that lose power would be no minority";
                    return Some(Skipped(format!("with n{node}, {why}")));
                }
                self.guest(node).standing.may_lose_power = true;
                return None;
            }
            Action::LoseData { down_ms, .. } => self.wipe(node, down_ms),
            Action::Damage { damage, .. } => self.flip_bit(node, step_index, &damage),
            Action::KillAfter { .. } => self.arm_kill(node, step_index),
            Action::Reset { .. } => self.reset(node),
            Action::Stall { thread, for_ms, .. } => self.stall(node, step_index, thread, for_ms),
            Action::Preempt { .. } => self.arm_preemption(node, step_index),
            Action::Flood { count, .. } => self.queue_flood(node, step_index, count),
            _ => return None,
        })
    }

    /// Chooses the program of a machine that is about to start. Returns false if it must stay off.
    pub(super) fn prepare_start(&mut self, id: NodeId) -> bool {
        let command = self.actions.program_on(id);
        let is_off = match self.guest(id).role {
            GuestRole::Node(_) => {
                self.world.machine(id).duty == Duty::Spare || self.guest(id).standing.has_refused()
            }
            role => role == GuestRole::Operator,
        };
        if is_off && command.is_none() {
            return false;
        }
        let guest = self.guest(id);
        guest.chosen_program = command.or(guest.standing.upgrade);
        if command.is_some() {
            guest.log.clear();
        } else if let Some(step_index) = guest.standing.upgrade_step.take() {
            self.record(Some(id), TraceEvent::Fault { kind: "upgrade" });
            self.world.credit_step(step_index);
            let note = Described(
                format!("n{id}: upgraded"),
                format!("n{id} starts with its `upgrade` command."),
            );
            world::record_step(self, self.world.plan.steps[step_index].id, note);
        }
        true
    }

    fn upgrade(&mut self, node: NodeId, step_index: usize, down_ms: u64) -> StepNote {
        let Some(&program) = self.cluster.runbook.upgrades.get(&node) else {
            return Skipped(format!("n{node} has no `upgrade`"));
        };
        let standing = &mut self.guest(node).standing;
        if standing.upgrade.replace(program).is_some() {
            return Skipped(format!("n{node} is upgraded already"));
        }
        standing.upgrade_step = Some(step_index);
        if self.world.machine(node).duty == Duty::Spare || self.world.machine(node).is_down() {
            return Done(format!("n{node}: upgraded at its next start"));
        }
        self.stop_if_running(node);
        self.world.boot_in(node, down_ms * 1000);
        Described(
            format!("n{node}: killed for its upgrade"),
            format!("n{node}'s process is killed for its upgrade."),
        )
    }

    pub(super) fn stop_if_running(&mut self, node: NodeId) {
        if !self.world.machine(node).is_down() {
            world::end_process(self, node, TraceEvent::Killed);
        }
    }

    /// Stops the node's process, writes all of its page cache to the disk, and drops that cache.
    pub(super) fn shut_down(&mut self, node: NodeId) {
        self.stop_if_running(node);
        self.world.machine(node).disk.power_cut(&Fates::KeepAll);
        self.guest(node).syncs.cut_power();
    }

    /// The faults that were armed on the old disk go with it.
    pub(super) fn empty_disk(&mut self, node: NodeId) {
        let disk = self.world.plan.new_disk(node);
        let machine = self.world.machine(node);
        (machine.disk, machine.armed_crash) = (disk, None);
        machine.full_steps.clear();
        self.guest(node).syncs.cut_power();
        let profile = self.world.plan.disk.profile;
        self.guest(node).machine.renew_container(profile);
        self.fill_new_disk(node);
    }

    fn wipe(&mut self, node: NodeId, down_ms: u64) -> StepNote {
        self.stop_if_running(node);
        self.empty_disk(node);
        self.note_damage(node, DISK_WIPED, down_ms * 1000);
        Described(
            format!("n{node}: its disk is wiped"),
            format!("n{node} is stopped, and its disk is wiped."),
        )
    }

    /// A running program reads its page cache, so only a restart lets it see the damage. The choice is
    /// not written back into the plan, whose text can't hold every name of a file.
    fn flip_bit(&mut self, node: NodeId, step_index: usize, damage: &Damage) -> StepNote {
        let draw = self.world.plan.draw_for(step_index);
        let trial = self.world.machine(node).disk.fork();
        trial.power_cut(&Fates::KeepAll);
        if trial.damage(damage, draw).is_none() {
            return Skipped("nothing to damage".to_owned());
        }
        self.shut_down(node);
        // Stopping a program writes its maps back, which may have left only zeros.
        let Some(damage) = self.world.machine(node).disk.damage(damage, draw) else {
            self.world.boot_in(node, ROT_DOWN_US);
            return Skipped(format!("n{node} was stopped, and had nothing to damage"));
        };
        self.note_damage(node, damage.kind.observed(), ROT_DOWN_US);
        let place = excerpt(&damage.to_string(), DAMAGE_CHARS_MAX);
        Described(
            format!("n{node}: {place}"),
            format!("n{node} is stopped, and a bit of its disk flips ({place})."),
        )
    }

    fn note_damage(&mut self, node: NodeId, kind: &'static str, down_us: u64) {
        let standing = &mut self.guest(node).standing;
        (standing.is_damaged, standing.refusals) = (true, 0);
        self.nodes.note_damage(node);
        self.record(Some(node), TraceEvent::Fault { kind });
        self.world.boot_in(node, down_us);
    }

    /// Whether most nodes are sound without this one. A node that an action changes is not.
    fn may_damage(&mut self, node: NodeId) -> bool {
        let in_change = self.actions.node_in_change();
        let mut members = Vec::from_iter(self.members().filter(|id| Some(*id) != in_change));
        let total = members.len() + usize::from(in_change.is_some());
        members.retain(|id| {
            let standing = &self.guest(*id).standing;
            *id != node && !standing.is_damaged && !standing.may_lose_power
        });
        2 * members.len() > total && !self.cluster.is_helper(node)
    }

    /// The nodes that are switched on, without the helpers.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.world
            .active()
            .filter(|id| !self.cluster.is_helper(*id))
    }

    /// Whether damage may keep an action for `target` from succeeding. Another node is no excuse if it
    /// is switched off, or works again.
    pub(super) fn may_damage_block(&self, target: NodeId) -> bool {
        let works = |id: &NodeId| {
            self.world.machines[id.0 as usize - 1].is_up()
                && self.nodes.has_served_write_since_damage(*id)
        };
        let mut suspects = self.world.active().filter(|id| !works(id)).chain([target]);
        suspects.any(|id| self.guests[id.0 as usize - 1].standing.is_damaged)
    }

    /// Whether an action may stop this node, as far as damaged nodes are concerned.
    pub(super) fn can_do_without(&mut self, node: NodeId) -> bool {
        let mut others = Vec::from_iter(self.world.active().filter(|id| *id != node)).into_iter();
        !others.any(|id| self.guest(id).standing.is_damaged) || self.may_damage(node)
    }

    /// Whether an action may start this node on the disk that it has.
    pub(super) fn may_return(&mut self, node: NodeId) -> bool {
        let mut members = Vec::from_iter(self.members().chain([node]));
        let total = members.len();
        members.retain(|id| !self.guest(*id).standing.is_damaged);
        2 * members.len() > total
    }

    /// The node has exited. Returns whether an action or damage allows that.
    pub(super) fn is_exit_expected(&mut self, node: NodeId) -> bool {
        self.actions.excuses_exit(node) || self.guest(node).standing.may_refuse()
    }

    pub(super) fn count_exit(&mut self, node: NodeId) {
        let standing = &mut self.guest(node).standing;
        standing.refusals += u32::from(standing.may_refuse());
    }

    /// Those of these nodes that are switched on, unless none is.
    pub(super) fn prefer_switched_on(&self, mut nodes: Vec<u8>) -> Vec<u8> {
        let is_on = |number: &u8| self.world.active().any(|id| id.0 == u64::from(*number));
        if nodes.iter().any(is_on) {
            nodes.retain(is_on);
        }
        nodes
    }

    /// The nodes that must run and serve after the faults.
    pub(super) fn required_nodes(&self) -> Vec<NodeId> {
        let guests = &self.guests;
        let is_required = |id: &NodeId| !guests[id.0 as usize - 1].standing.may_refuse();
        self.world.active().filter(is_required).collect()
    }

    /// The numbers of the nodes whose disks the plan has damaged.
    pub(super) fn damaged_nodes(&self) -> Vec<u8> {
        let damaged = self.guests.iter().filter(|it| it.standing.is_damaged);
        damaged.map(|it| it.id.0 as u8).collect()
    }

    /// The nodes whose start the run waits for. A damaged node gets its chance to serve wrong data.
    pub(super) fn starting_nodes(&self) -> Vec<NodeId> {
        let guests = &self.guests;
        let is_starting = |id: &NodeId| !guests[id.0 as usize - 1].standing.has_refused();
        self.world.active().filter(is_starting).collect()
    }

    pub(super) fn exempt_absent_nodes(&mut self) {
        let required = self.required_nodes();
        for node in self
            .world
            .ids()
            .into_iter()
            .filter(|id| !required.contains(id))
        {
            self.nodes.exempt(node);
        }
    }

    pub(super) fn is_damaged_node_down(&self) -> bool {
        self.world.active().any(|id| {
            let index = id.0 as usize - 1;
            self.guests[index].standing.is_damaged && !self.world.machines[index].is_up()
        })
    }
}
