//! The registered sessions (Raft thesis, 6.3): the last sequence number of each client.
//!
//! The engine answers a retry from its own table, and passes on a command of a client that it has
//! forgotten as a new one. This table then prevents the second effect. A session enters it only by
//! its registration, which is sent once, so one that has expired never comes back.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::command::Outcome;
use crate::Index;
use crate::call::Session;

#[derive(Debug)]
pub struct Sessions {
    max: u64,
    /// The last sequence number, and the index of the last use.
    by_client: BTreeMap<u64, (u64, u64)>,
    /// Each client at one of its uses. Commands are far more frequent than expiries, so only an
    /// expiry moves a client to its last use.
    by_use: BTreeMap<u64, u64>,
}

/// The table in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub struct Stored {
    max: u64,
    by_client: BTreeMap<u64, (u64, u64)>,
}

impl Sessions {
    pub fn new(max: u64) -> Self {
        let by_client = BTreeMap::new();
        Stored { max, by_client }.into()
    }

    pub fn stored(&self) -> Stored {
        let (max, by_client) = (self.max, self.by_client.clone());
        Stored { max, by_client }
    }

    pub fn register(&mut self, index: Index, client: u64) {
        if self.renew(index, client).is_some() {
            return;
        }
        while self.by_client.len() as u64 >= self.max
            && let Some((listed, oldest)) = self.by_use.pop_first()
        {
            match self.by_client[&oldest] {
                (_, used) if used > listed => drop(self.by_use.insert(used, oldest)),
                _ => drop(self.by_client.remove(&oldest)),
            }
        }
        self.by_client.insert(client, (0, index.0));
        self.by_use.insert(index.0, client);
    }

    /// Makes the session the last to expire, and returns its last sequence number.
    pub fn renew(&mut self, index: Index, client: u64) -> Option<&mut u64> {
        let (sequence, used) = self.by_client.get_mut(&client)?;
        *used = index.0;
        Some(sequence)
    }

    /// Records a command. It is to be applied only if the outcome is `Applied`.
    pub fn admit(&mut self, index: Index, session: Session) -> Outcome {
        match self.renew(index, session.client) {
            None => Outcome::Expired,
            Some(last) if *last >= session.sequence => Outcome::Forgotten,
            Some(last) => {
                *last = session.sequence;
                Outcome::Applied
            }
        }
    }
}

impl From<Stored> for Sessions {
    fn from(Stored { max, by_client }: Stored) -> Self {
        let uses = by_client.iter().map(|(client, (_, used))| (*used, *client));
        Sessions {
            max,
            by_use: uses.collect(),
            by_client,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_expire_in_the_order_of_their_last_use() {
        // Each sequence of six calls of five clients.
        for calls in 0..5u64.pow(6) {
            let (mut sessions, mut by_last_use) = (Sessions::new(3), Vec::new());
            for at in 0..6 {
                let client = calls / 5u64.pow(at) % 5;
                sessions.register(Index(1 + u64::from(at)), client);
                by_last_use.retain(|other| *other != client);
                by_last_use.insert(0, client);
                by_last_use.truncate(3);
            }
            by_last_use.sort_unstable();
            assert_eq!(Vec::from_iter(sessions.by_client.into_keys()), by_last_use);
        }
    }
}
