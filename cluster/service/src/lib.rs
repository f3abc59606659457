#![doc = include_str!("../README.md")]

// Each module imports only those above it.
mod node;

mod adapter;

mod clients;

mod script;

mod panics;

mod programs;

mod description;

mod regressions;

mod outcome;

mod budget;

mod search;

mod cluster;

pub use afterimage_disk::disk::Profile;
pub use afterimage_history::Isolation;
pub use afterimage_sim::Fault;

pub use self::adapter::{ClientResult, NoEffect, TransactionPart};
pub use self::clients::asynchronous::{
    KvClient, ListAppendClient, LogClient, QueueClient, RegisterClient, SetClient,
};
pub use self::clients::blocking;
pub use self::cluster::Cluster;
pub use self::description::Serves;
pub use self::node::Node;
pub use self::outcome::{Outcome, Violation};
pub use self::script::{Script, ScriptError, ScriptResult};
