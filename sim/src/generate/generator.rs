//! The shared state for generating a cluster plan's faults from a seed: the random stream, the
//! choice of targets, and the steps so far. `faults.rs` decides when each fault comes. The methods
//! that generate one are in `crashes.rs`, `disks.rs`, `members.rs` and `partitions.rs`.

use afterimage_host::NodeId;

use super::ratio;
use crate::model::plan::Cluster;
use crate::model::{Action, Target};
use crate::rng::SimRng;

pub struct FaultGenerator {
    /// The stream of the kind of fault that is being drawn.
    pub rng: SimRng,
    /// The number of members at the beginning.
    pub nodes: u64,
    /// The number of members plus the spares, which can join later.
    pub machines: u64,
    /// The id of the last spare that a step has added; at first, that of the last member.
    pub last_spare: u64,
    pub focus: Focus,
    /// The members whose disks may go bad: a minority at most, unless faults are unbounded.
    pub victims: Vec<Target>,
    /// The steps so far, each with its time in milliseconds.
    pub planned: Vec<(u64, Action)>,
}

/// The members that most faults hit.
#[derive(Debug, Clone, Copy)]
pub enum Focus {
    /// Sometimes the leader, sometimes a follower, sometimes any member.
    None,
    Leader,
    Followers,
    /// Just enough members for a quorum: those from the `first` on, counted from 0.
    Quorum {
        first: u64,
    },
    /// Only this member.
    Node(NodeId),
}

impl FaultGenerator {
    pub fn new(rng: SimRng, cluster: &Cluster, focus: Focus) -> Self {
        FaultGenerator {
            rng,
            nodes: u64::from(cluster.nodes),
            machines: u64::from(cluster.nodes + cluster.spares),
            last_spare: u64::from(cluster.nodes),
            focus,
            victims: Vec::new(),
            planned: Vec::new(),
        }
    }

    pub fn push(&mut self, at_ms: u64, action: Action) {
        self.planned.push((at_ms, action));
    }

    /// How long a member stays down: usually briefly, sometimes until it is far behind.
    pub fn down_ms(&mut self) -> u64 {
        if self.rng.chance(ratio(1, 6)) {
            self.rng.between(1500, 4000)
        } else {
            self.rng.between(20, 800)
        }
    }

    pub fn any_machine(&mut self) -> Target {
        Target::Node(NodeId(self.rng.between(1, self.machines)))
    }

    fn follower(&mut self) -> Target {
        match self.nodes {
            1 => self.any_machine(),
            nodes => Target::Follower(self.rng.below(nodes - 1) as u32),
        }
    }

    /// A member, chosen by the focus.
    pub fn target(&mut self) -> Target {
        match self.focus {
            Focus::None => match self.rng.below(5) {
                0 | 1 => Target::Leader,
                2 | 3 => self.follower(),
                _ => self.any_machine(),
            },
            Focus::Leader => Target::Leader,
            Focus::Followers => self.follower(),
            Focus::Quorum { first } => {
                let place = first + self.rng.below(self.nodes / 2 + 1);
                Target::Node(NodeId(1 + place % self.nodes))
            }
            Focus::Node(id) => Target::Node(id),
        }
    }
}
