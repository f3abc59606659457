//! What a `DiskMachine` stores for the server, and the decision at a start whether its data counts.
//!
//! ```text
//! version 1   1, cluster ID, index, term, the engine's sessions, the head (postcard), CRC-32
//! version 2   2, the same, the nonce of the term (postcard), CRC-32
//! ```
//! The snapshot and the log can always rebuild the data, so an unreadable checkpoint only costs time.

use afterimage_engine::node::{Checkpoint, Node};
use serde_bytes::Bytes;
use tracing::{info, warn};

use super::{Head, Machine, OnDisk, User};
use crate::activity::Doing;
use crate::{Config, Error, Index, Term};

const VERSION: u8 = 2;

fn encode(cluster_id: Option<u64>, at: &Checkpoint, head: &Head) -> Vec<u8> {
    let (sessions, head) = (Bytes::new(&at.sessions), head.encode());
    let parts = (
        VERSION,
        cluster_id,
        at.index.0,
        at.term.0,
        sessions,
        Bytes::new(&head),
        at.term_nonce,
    );
    let mut bytes = postcard::to_vec(&parts).expect("numbers and bytes can be encoded");
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// `None` also without a cluster ID: nothing would show whose entries were applied.
fn decode(bytes: &[u8]) -> Option<(u64, Checkpoint, Head)> {
    let (body, crc) = bytes.split_last_chunk()?;
    let is_intact = crc32fast::hash(body).to_le_bytes() == *crc;
    let is_readable = |(version, _): &(&u8, _)| is_intact && (1..=VERSION).contains(version);
    let (&version, body) = body.split_first().filter(is_readable)?;
    let ((cluster_id, index, term, sessions, head), rest): ((Option<u64>, _, _, &[u8], _), _) =
        postcard::take_from_bytes(body).ok()?;
    let mut at = Checkpoint::new(Index(index), Term(term), sessions.to_vec());
    if version > 1 {
        at.term_nonce = postcard::from_bytes(rest).ok()?;
    }
    Some((cluster_id?, at, Head::split(head).ok()??.0))
}

impl Machine {
    fn on_disk(&self) -> Option<&OnDisk> {
        match &self.user {
            User::Plain(..) => None,
            User::OnDisk(machine) => Some(machine),
        }
    }

    /// After an error, no answer since the last check may be sent.
    pub fn check(&self) -> Result<(), Error> {
        self.on_disk().map_or(Ok(()), OnDisk::check)
    }

    pub fn has_apply_failed(&self) -> bool {
        self.on_disk()
            .is_some_and(|machine| machine.has_apply_failed.get())
    }

    pub fn is_commit_due(&self, every: u64) -> bool {
        self.on_disk()
            .is_some_and(|machine| machine.uncommitted.get() >= every.max(1))
    }

    pub fn commit(&mut self, at: Checkpoint) {
        if let Some(machine) = self.on_disk() {
            self.begin(Doing::Call("commit"));
            machine.uncommitted.set(0);
            machine.call(|user| user.commit(&encode(self.cluster.id(), &at, &self.to_head())));
        }
    }

    /// Lets a node that was just opened go on from the state machine's own data, if it can.
    pub fn resume(
        node: &mut Node<Machine>,
        config: &Config,
        founds_alone: bool,
    ) -> Result<(), Error> {
        let Some(machine) = node.machine().on_disk() else {
            return Ok(());
        };
        let (applied, bytes) = machine.applied()?;
        let rebuild = |why| {
            warn!(
                node = config.id.0,
                "the state machine's data will be built anew: {why}"
            );
        };
        let Some((cluster_id, at, head)) = decode(&bytes) else {
            if applied > Index(0) || !bytes.is_empty() {
                rebuild("it has no usable checkpoint");
            }
            return Ok(());
        };
        // Servers that have all lost their logs then found no empty cluster over their data.
        let cluster = &node.machine().cluster;
        cluster.learn_id(cluster_id);
        if cluster.id() != Some(cluster_id) || founds_alone {
            return Err(Error::Identity {
                dir: config.dir.clone(),
                why: format!(
                    "the state machine has data of the cluster with the ID {cluster_id:016x}, whose \
                     log is not here. Use that cluster's directory, or move the data away"
                ),
            });
        }
        if applied > at.index {
            rebuild("it has commands from after its last commit");
        } else if node.resume(&at)? {
            info!(node = config.id.0, index = %at.index, "the state machine goes on from its own data");
            let machine = node.machine_mut();
            machine.on_disk().expect("seen above").keep_data();
            (machine.has_state, machine.head) = (true, None);
            machine.take_head(head);
        } else {
            rebuild("the log does not continue it");
        }
        Ok(())
    }
}

#[test]
fn a_checkpoint_keeps_its_formats_and_shows_damage() {
    let sealed = |body: &[u8]| [body, &crc32fast::hash(body).to_le_bytes()].concat();
    let first = sealed(b"\x01\x01\x09\x07\x02\x01s\x05\x01\0\0\0\0");
    let second = sealed(b"\x02\x01\x09\x07\x02\x01s\x05\x01\0\0\0\0\x2a");
    for (mut golden, term_nonce) in [(first, 0), (second, 42)] {
        let (cluster_id, at, head) = decode(&golden).unwrap();
        assert_eq!(at, Checkpoint::new(Index(7), Term(2), b"s".into()));
        assert_eq!((cluster_id, at.term_nonce), (9, term_nonce));
        assert!(term_nonce == 0 || encode(Some(cluster_id), &at, &head) == golden);
        for byte in 0..golden.len() {
            golden[byte] ^= 2;
            assert!(decode(&golden).is_none());
            golden[byte] ^= 2;
        }
    }
}
