//! The replicated state: the user's state machine, and the addresses of the members that were added.
//!
//! ```text
//! command   0, the user's bytes  |  1, ID u64, address
//! query     0, the user's bytes  |  nothing: only confirms the leadership
//! snapshot  length u32, the addresses (postcard), the user's bytes
//! ```
//! Numbers are little-endian. The identity file's version covers this format.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;

use crate::addresses::Addresses;
use crate::{Index, NodeId, SnapshotSource, StateMachine};

const USER: u8 = 0;
const ADDRESS: u8 = 1;

pub fn user_request(mut body: Vec<u8>) -> Vec<u8> {
    body.insert(0, USER);
    body
}

pub fn address_command(id: NodeId, address: &str) -> Vec<u8> {
    [&[ADDRESS][..], &id.0.to_le_bytes(), address.as_bytes()].concat()
}

pub fn parse_address(command: &[u8]) -> Option<(NodeId, String)> {
    let (id, address) = command.strip_prefix(&[ADDRESS])?.split_first_chunk()?;
    let address = str::from_utf8(address).ok()?;
    Some((NodeId(u64::from_le_bytes(*id)), address.to_owned()))
}

pub struct Machine {
    user: Box<dyn StateMachine>,
    added: BTreeMap<u64, String>,
    addresses: Arc<Addresses>,
    /// While a snapshot is restored, its bytes until the addresses are complete.
    head: Option<Vec<u8>>,
}

impl Machine {
    pub fn new(user: Box<dyn StateMachine>, addresses: Arc<Addresses>) -> Self {
        Machine {
            user,
            added: BTreeMap::new(),
            addresses,
            head: None,
        }
    }

    fn add(&mut self, id: NodeId, address: String) {
        self.addresses.set_replicated(id, address.clone());
        self.added.insert(id.0, address);
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        if let [USER, command @ ..] = command {
            return self.user.apply(index, command);
        }
        if let Some((id, address)) = parse_address(command) {
            self.add(id, address);
        } else {
            tracing::error!(%index, "skipped an entry that no server has proposed");
        }
        Vec::new()
    }

    fn query(&self, request: &[u8]) -> Vec<u8> {
        match request {
            [USER, request @ ..] => self.user.query(request),
            _ => Vec::new(),
        }
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        let added = postcard::to_allocvec(&self.added).expect("a map of strings can be encoded");
        let len = u32::try_from(added.len()).expect("a cluster has few members");
        Box::new(Frozen {
            head: Some(Cursor::new([&len.to_le_bytes()[..], &added].concat())),
            user: self.user.snapshot(),
        })
    }

    fn reset(&mut self) {
        self.added.clear();
        self.head = Some(Vec::new());
        self.user.reset();
    }

    fn restore(&mut self, piece: &[u8]) {
        let Some(mut head) = self.head.take() else {
            return self.user.restore(piece);
        };
        head.extend_from_slice(piece);
        let Some((added, rest)) = split_head(&head) else {
            self.head = Some(head);
            return;
        };
        for (id, address) in added {
            self.add(NodeId(id), address);
        }
        if !rest.is_empty() {
            self.user.restore(rest);
        }
    }

    fn restored(&mut self) -> Result<(), String> {
        if self.head.take().is_some() {
            return Err("the snapshot does not begin with the members' addresses".to_owned());
        }
        self.user.restored()
    }
}

fn split_head(bytes: &[u8]) -> Option<(BTreeMap<u64, String>, &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (added, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    Some((postcard::from_bytes(added).ok()?, rest))
}

struct Frozen {
    head: Option<Cursor<Vec<u8>>>,
    user: Box<dyn SnapshotSource>,
}

impl SnapshotSource for Frozen {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let Some(head) = &mut self.head else {
            return self.user.read(out, max);
        };
        if !head.read(out, max) {
            self.head = None;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Last(Vec<u8>);

    impl StateMachine for Last {
        fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
            std::mem::replace(&mut self.0, command.to_vec())
        }
        fn query(&self, _: &[u8]) -> Vec<u8> {
            self.0.clone()
        }
        fn snapshot(&self) -> Box<dyn SnapshotSource> {
            Box::new(Cursor::new(self.0.clone()))
        }
        fn reset(&mut self) {
            self.0.clear();
        }
        fn restore(&mut self, piece: &[u8]) {
            self.0.extend(piece);
        }
        fn restored(&mut self) -> Result<(), String> {
            Ok(())
        }
    }

    fn machine() -> Machine {
        let addresses = Arc::new(Addresses::new(BTreeMap::new()));
        Machine::new(Box::new(Last::default()), addresses)
    }

    /// These bytes are on users' disks, and must never change.
    const ADDRESS_COMMAND: &[u8] = b"\x01\x07\0\0\0\0\0\0\0h:1";
    const USER_COMMAND: &[u8] = b"\0user";
    const SNAPSHOT: &[u8] = b"\x06\0\0\0\x01\x07\x03h:1user";

    #[test]
    fn commands_and_snapshots_keep_their_format() {
        assert_eq!(address_command(NodeId(7), "h:1"), ADDRESS_COMMAND);
        assert_eq!(user_request(b"user".to_vec()), USER_COMMAND);
        let mut machine = machine();
        machine.apply(Index(1), USER_COMMAND);
        machine.apply(Index(2), ADDRESS_COMMAND);
        let (mut frozen, mut bytes) = (machine.snapshot(), Vec::new());
        while frozen.read(&mut bytes, 3) {}
        assert_eq!(bytes, SNAPSHOT);
    }

    #[test]
    fn a_snapshot_is_restored_from_pieces_of_any_size() {
        for size in 1..=SNAPSHOT.len() {
            let mut machine = machine();
            machine.reset();
            for piece in SNAPSHOT.chunks(size) {
                machine.restore(piece);
            }
            machine.restored().unwrap();
            assert_eq!(machine.query(&[USER]), b"user");
            assert_eq!(machine.addresses.get(NodeId(7)).unwrap(), "h:1");
        }
        let mut machine = machine();
        machine.reset();
        machine.restore(&SNAPSHOT[..9]);
        assert!(machine.restored().is_err());
    }
}
