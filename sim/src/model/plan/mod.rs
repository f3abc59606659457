//! A plan describes a run completely: the configuration, the workload and the faults. It is plain
//! data, with one text form for found failures and plans written by hand.
//!
//! `text.rs` has the grammar. `generate/` draws a plan from a seed.
//!
//! A step may leave a choice open, such as which member is "the leader". A run writes its choices
//! back into the plan, which is then called *resolved*.

pub mod seed_file;
pub mod text;

pub(crate) mod action;
pub(crate) mod action_name;
pub(crate) mod action_text;
pub(crate) mod definition;
pub mod disk_fault_text;
mod edit;
pub(crate) mod external;
pub(crate) mod fault;
mod fields;
mod host;
mod kinds;
mod limits;
pub(crate) mod loss;
pub(crate) mod milestone;

mod node;
mod problem;
mod sections;
mod store_op;
mod store_op_text;

pub mod words;

#[cfg(test)]
mod tests;

pub(crate) use action::NET_HOLD;
pub use action::{Action, Ask, CountFrom, Side, Target};
pub use action_name::ActionName;
pub use action_text::{FLOOD_MAX, cluster_actions};
pub use definition::timeout_us;
pub use definition::{ClusterSource, Plan, Step};
pub use disk_fault_text::damage_in;
pub use external::ExternalSetup;
pub use fault::{FAULT_NAMES, Fault, FaultName};
pub use host::ABANDONED;
pub use host::HostSetup;
pub use limits::Limits;
pub use loss::{DISK_ROLLED_BACK, DISK_WIPED, FILE_DELETED, Loss};
pub use milestone::{Handling, MessageKind, Milestone, Naming};
pub use store_op_text::store_actions;

pub use node::NodeSetup;
pub use problem::{PlanError, Problem};
pub use sections::{Cluster, Disk, Heal, Net, Workload};
pub use seed_file::SeedFile;
pub use store_op::{StoreEntry, StoreOp};
pub(crate) use words::NODES_MAX;

use afterimage_host::NodeId;

pub use crate::model::member::wire::interned;

/// The newest version of the text form. A plan is written in the oldest one that can say it.
const VERSION: u32 = 5;

/// The scenario whose steps drive one store directly: all of them are
/// store operations, and no cluster has such steps.
pub const STORE: &str = "store";
/// Like [`STORE`], but the store is opened as that of a cluster's member that repairs itself.
pub const MEMBER_STORE: &str = "member-store";
/// The node to which the events of that scenario belong.
pub const NODE: NodeId = NodeId(1);
/// Where a node keeps its files.
pub const DIR: &str = "/raft";

/// The size of the sectors that a step can damage, in bytes.
pub const SECTOR: usize = 512;
