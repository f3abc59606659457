//! Tests the Raft core without a store. Each test in `scenarios` drives a cluster (`lab`) by hand.
//! A `member` is one core with in-memory storage (`image`), and `oracle` checks Raft's invariants.
//! Clusters under random faults are tested in the simulator.

mod image;
mod lab;
mod member;
mod oracle;
mod scenarios;
