//! The released targets of a step, in which `any` is member 0.

use afterimage_engine::NodeId;

use crate::model;

const ANY: NodeId = NodeId(0);

/// The node that a fault aims at. When the step is carried out, `Node` replaces the other variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Node(NodeId),
    Leader,
    /// The n-th (from 0) of the nodes that should run and are not the leader, in order of their ids
    /// (modulo their number).
    Follower(u32),
}

/// One side of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Side {
    Nodes(Vec<NodeId>),
    /// The leader alone.
    Leader,
    /// The leader and as many followers as keep it in a minority.
    LeaderMinority,
    /// A topology rather than a side: each member hears only its two neighbours.
    Ring,
    /// Another topology: two halves can't hear each other, but both are connected to this member.
    Bridge(NodeId),
}

impl From<Target> for model::Target {
    fn from(it: Target) -> Self {
        match it {
            Target::Node(ANY) => Self::Any,
            Target::Node(id) => Self::Node(id),
            Target::Leader => Self::Leader,
            Target::Follower(nth) => Self::Follower(nth),
        }
    }
}

impl From<model::Target> for Target {
    fn from(it: model::Target) -> Self {
        match it {
            model::Target::Any => Self::Node(ANY),
            model::Target::Node(id) => Self::Node(id),
            model::Target::Leader => Self::Leader,
            model::Target::Follower(nth) => Self::Follower(nth),
        }
    }
}

impl From<Side> for model::Side {
    fn from(it: Side) -> Self {
        match it {
            Side::Nodes(ids) if ids.contains(&ANY) => {
                Self::AnyAnd(ids.into_iter().filter(|id| *id != ANY).collect())
            }
            Side::Bridge(ANY) => Self::AnyBridge,
            Side::Nodes(ids) => Self::Nodes(ids),
            Side::Leader => Self::Leader,
            Side::LeaderMinority => Self::LeaderMinority,
            Side::Ring => Self::Ring,
            Side::Bridge(id) => Self::Bridge(id),
        }
    }
}

impl From<model::Side> for Side {
    fn from(it: model::Side) -> Self {
        match it {
            model::Side::AnyAnd(ids) => Self::Nodes([vec![ANY], ids].concat()),
            model::Side::AnyBridge => Self::Bridge(ANY),
            model::Side::Nodes(ids) => Self::Nodes(ids),
            model::Side::Leader => Self::Leader,
            model::Side::LeaderMinority => Self::LeaderMinority,
            model::Side::Ring => Self::Ring,
            model::Side::Bridge(id) => Self::Bridge(id),
        }
    }
}
