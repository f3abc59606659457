//! Scripted tests of the Raft core. Each drives a cluster (`lab.rs`) through one situation.

mod config;
mod elections;
mod members;
mod reads;
mod replication;
mod snapshots;
