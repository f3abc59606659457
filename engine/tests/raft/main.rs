//! The Raft core, without a store, in situations that each test sets up by hand (`scenarios`) in a
//! cluster that it controls (`lab`). Clusters under random faults are tested in the simulator.

mod image;
mod lab;
mod member;
mod oracle;
mod scenarios;
