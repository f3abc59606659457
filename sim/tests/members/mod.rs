//! Tests the trait `Member`, through which users run their own protocols in the simulator. Each
//! module implements it using only the public interface. Bugs planted in these small protocols show
//! that the checkers work for them.

mod abd;
mod ambient;
mod campaign;
mod chance;
mod panics;
mod paxos;
mod primary_backup;
mod raft;
mod search;
mod vault;
