//! Runs OpenRaft, with the storage of `afterimage-openraft`, in the simulated cluster. Start
//! reading at `member.rs`. This tests it with 500 random schedules of faults:
//!
//! ```no_run
//! use afterimage_openraft_sim::OpenRaft;
//! use afterimage_sim::Campaign;
//!
//! Campaign::new().seeds(500).run::<OpenRaft>().assert();
//! ```

mod log;
mod machine;
mod member;
mod message;
mod network;
mod observer;
mod runtime;
mod shared;
mod watch;

pub use member::OpenRaft;

openraft::declare_raft_types!(
    /// What is replicated: commands of the simulated clients.
    pub Types:
        D = afterimage_sim::member::Command,
        R = (),
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = runtime::Runtime,
);
