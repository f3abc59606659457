//! Differential testing of the engine's Raft core against raft-rs, TiKV's `raft` crate.
//!
//! Each member of a [`Cluster`] runs both: the engine's `Raft`, and raft-rs as its *shadow*. Only
//! the engine's messages are sent; a seed decides which are lost, duplicated or reordered. The
//! shadow gets a translation of each, and the same ticks, proposals and restarts. After every input
//! the two must agree on:
//!
//! - role, term, vote and leader;
//! - the log, as the terms of its entries;
//! - the commit index;
//! - the reply: whether a vote or pre-vote is granted, whether an append is accepted, and if not,
//!   from where to retry.
//!
//! Writes are durable at once here. Waiting for the disk is tested by the simulator.
//!
//! # Known differences
//!
//! The comparison tolerates these differences in replies:
//!
//! - **A message of an older term**: the replies are not compared.
//! - **A pre-vote for the receiver's current term** is never granted by the engine. raft-rs grants
//!   it to the candidate that it voted for. This is harmless, because a pre-vote is not binding.
//! - **A member that has recently heard from its leader** ignores all pre-votes in the engine.
//!   raft-rs rejects those that are not for a newer term.
//! - **An accepted append**: the engine replies with the highest index known to match, raft-rs with
//!   the end of the append.
//! - **The hint in a rejection** stops at the commit index in the engine. raft-rs may go lower.
//!
//! For these, the shadow's input is adjusted:
//!
//! - **An append that begins below the commit index**: the engine uses the entries after that
//!   index, but raft-rs only replies with its commit index. So the shadow gets only those entries.
//! - **A restart**: the engine forgets the commit index, but raft-rs persists it. So the shadow is
//!   made to forget it.
//!
//! Not compared: what a leader sends and when (batches, probes, windows, snapshots), read indexes,
//! membership changes (effective when applied in raft-rs, when appended in the engine), and
//! leadership transfers, except for their votes.

mod cluster;
mod ours;
mod rng;
mod theirs;
mod translate;

pub use cluster::{Cluster, Seen, run};

/// A member's election timeout is this many ticks plus its id.
pub const ELECTION_TICKS: u32 = 10;
pub const HEARTBEAT_TICKS: u32 = 3;
/// Bytes of data in one append.
pub const APPEND_BYTES: usize = 16;

/// The state of a member on which the engine and raft-rs must agree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    pub role: Role,
    pub term: u64,
    pub vote: Option<u64>,
    pub leader: Option<u64>,
    pub commit: u64,
    /// The terms of all entries, from index 1 on.
    pub log: Vec<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// A reply to a request, in a form common to both implementations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    PreVote { granted: bool },
    Vote { granted: bool },
    Accepted { upto: u64 },
    Rejected { hint: u64, hint_term: u64 },
}
