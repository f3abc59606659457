//! How a cluster begins, and why it does not begin twice.
//!
//! A server can't tell its first directory from the replacement of a lost one. So on an empty
//! directory it is in doubt, whatever its settings say: it does not vote until a leader has repaired
//! it. Only a *founding* spares it that doubt, either offline (`found.rs`) or by a call to running
//! servers (`client/found.rs`). These are the rules of that call.
//!
//! A server that starts on an empty directory draws a random *ticket*, and stores it in its file
//! `identity`. The server is *blank* while it has that ticket, has no entries, and has heard of no
//! cluster. A founding is the list of the founders with their tickets.
//!
//! The server:
//!
//! 1. It becomes a founder only while it is blank, and only of a founding that has its ticket. The
//!    founding comes in the call, or in the handshake of a peer that is a founder already.
//! 2. One atomic write of `identity` replaces the ticket by the founding, before the server votes.
//! 3. A server that learns a cluster's ID in any other way replaces its ticket by that ID, before it
//!    takes a message. It stays in doubt.
//! 4. The cluster's ID is a hash of the founding, so servers of different foundings refuse each other.
//!
//! The caller:
//!
//! 5. It asks all its servers, and then all again. Each must be blank with the same ticket both times,
//!    and must have exactly these servers as its `Config::members`.
//! 6. It then stores the founding in a file, the *receipt*, and only then sends it to each server.
//! 7. If the receipt exists, the caller sends no other founding than the receipt's.
//!
//! By 1 to 4, each member of a cluster has at most one directory that votes without a repair, and that
//! directory votes in no other cluster. By 5, all founders were blank at one moment, so none had kept
//! anything of an earlier cluster. By 7, the same call does not found again even then.
//!
//! | The call is made, and                  | Result                                          | Rule |
//! |----------------------------------------|-------------------------------------------------|------|
//! | a server is down, or is left out       | It fails, and changes nothing.                  | 5    |
//! | it is interrupted before it has sent   | A repetition sends the same founding.           | 6, 7 |
//! | it is interrupted after one server     | That server passes the founding on.             | 1    |
//! | another call runs at the same time     | Both find the same tickets, or one fails.       | 4, 5 |
//! | a copy of it arrives after a wipe      | The new directory has another ticket.           | 1    |
//! | it is repeated after some disks' loss  | A survivor is not blank, and nothing is sent.   | 5    |
//! | it is repeated after all disks' loss   | The receipt has other tickets, and it fails.    | 7    |
//!
//! A second history thus needs the loss of the receipt and of every founder's directory, or a founder's
//! rollback to its blank directory. The first leaves nothing that could tell the call from a first one.
//! The second is a silent rollback, which only a witness can show (`docs/raft-server.md`). A mark would not help,
//! because the copy keeps its ticket. So `Inspector::mark_restored` refuses a copy without entries.
//! `model.rs` checks these rules in every short schedule.

#[cfg(test)]
mod model;

use std::collections::BTreeMap;

use afterimage_engine::rule::Rule;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::NodeId;

/// Their IDs and tickets must fit into a handshake.
pub const FOUNDERS_MAX: usize = 15;

/// The ticket of each founder, by its ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tickets(pub BTreeMap<u64, u64>);

impl Tickets {
    /// Directories and receipts rely on this function, so it must never change.
    pub fn cluster_id(&self) -> u64 {
        let numbers = self.0.iter().flat_map(|(id, ticket)| [id, ticket]);
        let bytes = Vec::from_iter(numbers.flat_map(|number| number.to_le_bytes()));
        // The highest bit marks a restored cluster.
        xxh3_64(&bytes) >> 1
    }

    /// Rule 1. `ticket` is that of the server's directory.
    pub fn admit(&self, id: NodeId, ticket: Option<u64>) -> bool {
        let (Some(listed), Some(own)) = (self.0.get(&id.0), ticket) else {
            return false;
        };
        *listed == own || !Rule::FoundingsNameTheirDirectories.is_kept()
    }
}

/// What a blank server says in its status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blank {
    pub ticket: u64,
    /// The IDs in its `Config::members`.
    pub members: Vec<u64>,
}
