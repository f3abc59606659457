//! Knows which nodes are upgraded or damaged, and therefore which must run, and with which program.

use std::mem;
use std::sync::Arc;

use afterimage_host::NodeId;
use afterimage_sim::execute::world::Duty;

use super::guest::GuestState;
use super::guests::Guests;
use super::surroundings::{ProgramWorld, hardware};
use crate::check::nodes::NodeService;
use crate::file::ClusterFile;
use crate::model::{GuestRole, PerNode};

/// A node that may refuse to start stays down after this many exits.
const REFUSALS_MAX: u32 = 3;

/// What the plan has done to a node for good.
#[derive(Default)]
struct Standing {
    /// The program to which it is upgraded.
    upgrade: Option<usize>,
    /// The place in the plan of an upgrade that waits for the node's next start.
    upgrade_step: Option<usize>,
    /// The commands of actions do not count.
    has_started: bool,
    is_damaged: bool,
    /// It is among the minority whose power may be cut.
    may_lose_power: bool,
    may_be_removed: bool,
    /// Its exits since it may refuse.
    refusals: u32,
}

/// How a machine starts.
pub(super) struct Launch {
    /// The number of a program of the runbook, or `None` for the machine's own.
    pub program: Option<usize>,
    /// The place in the plan of the upgrade that this start completes.
    pub upgrade_step: Option<usize>,
}

pub(super) struct Roster {
    cluster: Arc<ClusterFile>,
    standings: PerNode<Standing>,
}

impl Roster {
    pub fn new(cluster: &Arc<ClusterFile>) -> Self {
        Roster {
            cluster: cluster.clone(),
            standings: (cluster.machines.iter())
                .map(|_| Standing::default())
                .collect(),
        }
    }

    /// Whether the node need not start, stay up or serve.
    pub fn may_refuse(&self, node: NodeId) -> bool {
        self.is_damaged(node) || self.standings[node].may_be_removed
    }

    fn has_refused(&self, node: NodeId) -> bool {
        self.standings[node].refusals >= REFUSALS_MAX
    }

    fn is_damaged(&self, node: NodeId) -> bool {
        self.standings[node].is_damaged
    }

    pub fn count_exit(&mut self, node: NodeId) {
        self.standings[node].refusals += u32::from(self.may_refuse(node));
    }

    /// The plan has damaged the node's disk, or the operator has emptied it on purpose.
    pub fn set_damaged(&mut self, node: NodeId, is_damaged: bool) {
        let standing = &mut self.standings[node];
        standing.is_damaged = is_damaged;
        standing.refusals = 0;
    }

    pub fn allow_power_cuts(&mut self, node: NodeId) {
        self.standings[node].may_lose_power = true;
    }

    pub fn allow_removal(&mut self, node: NodeId) {
        self.standings[node].may_be_removed = true;
    }

    /// The upgrade takes effect at the node's next start. The error says why the step is skipped.
    pub fn upgrade(&mut self, node: NodeId, step_index: usize) -> Result<(), String> {
        let Some(&program) = self.cluster.runbook.upgrades.get(&node) else {
            return Err(format!("n{node} has no `upgrade`"));
        };
        let standing = &mut self.standings[node];
        if standing.upgrade.replace(program).is_some() {
            return Err(format!("n{node} is upgraded already"));
        }
        standing.upgrade_step = Some(step_index);
        Ok(())
    }

    /// `command` is the program that an action runs on the machine. `None` if the machine must stay off.
    pub fn launch(
        &mut self,
        world: &ProgramWorld,
        guest: &GuestState,
        command: Option<usize>,
    ) -> Option<Launch> {
        if command.is_some() {
            return Some(Launch {
                program: command,
                upgrade_step: None,
            });
        }
        let is_off = match guest.role {
            GuestRole::Node(_) => {
                hardware(world, guest.id).duty == Duty::Spare || self.has_refused(guest.id)
            }
            role => role == GuestRole::Operator,
        };
        let standing = &mut self.standings[guest.id];
        (!is_off).then(|| {
            let is_first = !mem::replace(&mut standing.has_started, true);
            let first = self.cluster.runbook.first_programs.get(&guest.id);
            Launch {
                program: standing.upgrade.or(first.copied().filter(|_| is_first)),
                upgrade_step: standing.upgrade_step.take(),
            }
        })
    }

    /// The nodes that are switched on, without the helpers.
    pub fn members(&self, world: &ProgramWorld) -> Vec<NodeId> {
        (world.active().filter(|id| !self.cluster.is_helper(*id))).collect()
    }

    /// The nodes that must run and serve after the faults.
    pub fn required(&self, world: &ProgramWorld) -> Vec<NodeId> {
        world.active().filter(|id| !self.may_refuse(*id)).collect()
    }

    /// Whether each node has survived its start, or has refused it. A damaged node gets its chance to serve
    /// wrong data.
    pub fn have_started(&self, world: &ProgramWorld, guests: &Guests) -> bool {
        let mut starting = world.active().filter(|id| !self.has_refused(*id));
        starting.all(|id| {
            let node = &guests[id];
            node.has_survived_start(hardware(world, id), world.now_us)
                && node.supervisor.is_stable(node.ran_us(world.now_us))
        })
    }

    /// The numbers of the nodes whose disks the plan has damaged.
    pub fn damaged(&self) -> Vec<u8> {
        let damaged = (self.standings.entries()).filter(|(_, standing)| standing.is_damaged);
        damaged.map(|(id, _)| id.0 as u8).collect()
    }

    pub fn is_damaged_node_down(&self, world: &ProgramWorld) -> bool {
        (world.active()).any(|id| self.is_damaged(id) && !hardware(world, id).is_up())
    }

    /// Whether most nodes are sound without this one. The node that an action has `in_change` is not.
    pub fn may_damage(
        &self,
        world: &ProgramWorld,
        node: NodeId,
        in_change: Option<NodeId>,
    ) -> bool {
        let mut members = self.members(world);
        members.retain(|id| Some(*id) != in_change);
        let total = members.len() + usize::from(in_change.is_some());
        members.retain(|id| {
            *id != node && !self.is_damaged(*id) && !self.standings[*id].may_lose_power
        });
        2 * members.len() > total && !self.cluster.is_helper(node)
    }

    /// Whether damage may keep an action for `target` from succeeding. Another node is no excuse if it
    /// is switched off, or works again.
    pub fn may_damage_block(
        &self,
        world: &ProgramWorld,
        nodes: &NodeService,
        target: NodeId,
    ) -> bool {
        let works =
            |id: &NodeId| hardware(world, *id).is_up() && nodes.has_served_write_since_damage(*id);
        let mut suspects = world.active().filter(|id| !works(id)).chain([target]);
        suspects.any(|id| self.is_damaged(id))
    }

    /// Whether a new action may stop this node, as far as damaged nodes are concerned.
    pub fn can_do_without(&self, world: &ProgramWorld, node: NodeId) -> bool {
        let is_other_damaged = world.active().any(|id| id != node && self.is_damaged(id));
        !is_other_damaged || self.may_damage(world, node, None)
    }

    /// Whether an action may start this node on the disk that it has.
    pub fn may_return(&self, world: &ProgramWorld, node: NodeId) -> bool {
        let mut members = self.members(world);
        members.push(node);
        let sound = members.iter().filter(|id| !self.is_damaged(**id));
        2 * sound.count() > members.len()
    }
}
