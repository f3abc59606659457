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
pub(crate) mod disk_fault_text;
mod edit;
pub(crate) mod external;
pub(crate) mod fault_names;
mod fields;
mod host;
mod kinds;
mod limits;
pub(crate) mod loss;
pub(crate) mod milestone;
mod named;
mod node;
mod problem;
mod sections;
mod store_op;
mod store_op_text;

pub(crate) mod words;

#[cfg(test)]
mod tests;

pub(crate) use action::NET_HOLD;
pub use action::{Action, Ask, CountFrom, Side, Target};
pub use action_name::ActionName;
pub use action_text::FLOOD_MAX;
pub(crate) use definition::timeout_us;
pub use definition::{ClusterSource, Plan, Step};
pub use disk_fault_text::damage_in;
pub use external::ExternalSetup;
pub use fault_names::{FAULT_NAMES, FaultName};
pub(crate) use host::HostSetup;
pub(crate) use limits::{Limits, LimitsGuard};
pub use loss::{DISK_ROLLED_BACK, DISK_WIPED, FILE_DELETED, Loss};
pub use milestone::{Handling, MessageKind, Milestone, Naming};

pub use named::{NamedPlan, STORIES, WORKLOADS};
pub use node::NodeSetup;
pub use problem::{PlanError, Problem};
pub use sections::{Cluster, Disk, Heal, Net, Workload};
pub use seed_file::SeedFile;
pub use store_op::{StoreEntry, StoreOp};
pub(crate) use words::NODES_MAX;

use afterimage_engine::NodeId;

pub use crate::model::member::wire::interned;

/// The newest version of the text form. A plan is written in the oldest one that can say it.
const VERSION: u32 = 5;

/// The scenario whose steps drive one store directly: all of them are
/// store operations, and no cluster has such steps.
pub const STORE: &str = "store";
/// Like [`STORE`], but the store is opened as that of a cluster's member that repairs itself.
pub const MEMBER_STORE: &str = "member-store";
/// The node to which the events of that scenario belong.
pub(crate) const NODE: NodeId = NodeId(1);
/// The scenario whose plans may damage any number of members.
pub(crate) const REPAIR: &str = "repair";
/// The scenario whose plans each have one long hardship.
pub(crate) const SERVING: &str = "serving";
/// Where a node keeps its files.
pub(crate) const DIR: &str = "/raft";
