//! The state machine that the simulated cluster replicates: a map from keys to numbers. Padding
//! makes entries and snapshots as large as the plan requires.
//!
//! ```text
//! put       key u32, value u64, padding        answer: version u64
//! get       key u32                            answer: version u64, value u64 (0, 0: never written)
//! snapshot  count u32, stamp u32, the slots, XXH3-64 of the content xor the stamp u64
//! slot      key u32, version u64, value u64, padding length u32, padding
//! ```
//! All little-endian. A version is the index of the entry that wrote it. The answers of a user's
//! own state machine have `u64::MAX` in its place.
//!
//! `StateMachine` allows equal states to give different snapshots, and the *stamp* stands for what
//! makes them so: a time in a header, or the order of a hash map. The slots are rotated by it.

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_host::store::SnapshotSource;
use afterimage_host::{Index, Reply, Request, RequestKind, StateMachine};
use xxhash_rust::xxh3::Xxh3;

const PUT_HEADER: usize = 12;
const SLOT_HEADER: usize = 24;
/// A node's snapshot begins with the length of its sessions, and with their number.
pub const NODE_HEAD: usize = 16;
/// Stands for the version of any value in an answer of a state machine that has no versions.
pub(crate) const UNVERSIONED: u64 = u64::MAX;

/// A client's operation on the key-value state machine.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Operation {
    /// The value is unique in the run.
    Put {
        key: u32,
        value: u64,
    },
    Get {
        key: u32,
    },
}

impl Operation {
    /// What a client asks for. `None` if no client has sent these bytes.
    pub fn of(request: &Request) -> Option<Operation> {
        decode(request.kind, &request.body)
    }
}

/// The answer to a put, without a version.
pub(crate) fn put_reply() -> Reply {
    Reply::Done(UNVERSIONED.to_le_bytes().to_vec())
}

/// The answer to a get, without a version.
pub(crate) fn get_reply(value: Option<u64>) -> Reply {
    let numbers = value.map_or([0, 0], |value| [UNVERSIONED, value]);
    Reply::Done(numbers.map(u64::to_le_bytes).concat())
}

/// The answer to an [`Operation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    Put { version: u64 },
    Get { version: u64, value: u64 },
}

impl Answer {
    /// `None` if these are not the bytes of an answer.
    pub fn decode(body: &[u8]) -> Option<Answer> {
        match body.as_chunks() {
            ([version], []) => Some(Answer::Put {
                version: u64::from_le_bytes(*version),
            }),
            ([version, value], []) => Some(Answer::Get {
                version: u64::from_le_bytes(*version),
                value: u64::from_le_bytes(*value),
            }),
            _ => None,
        }
    }
}

/// The version in an answer of the key-value state machine, and the value if it was read.
pub fn answered_value(reply: &Reply) -> (Option<u64>, Option<u64>) {
    let Reply::Done(body) = reply else {
        return (None, None);
    };
    let known = |version| Some(version).filter(|version| *version != UNVERSIONED);
    match Answer::decode(body) {
        Some(Answer::Put { version }) => (known(version), None),
        Some(Answer::Get { version, value }) => (known(version), Some(value)),
        None => (None, None),
    }
}

/// The request for an operation. A put carries `padding` bytes derived from its value, so that the
/// bytes of one write can't be mistaken for those of another.
pub fn encode(operation: &Operation, padding: usize) -> (RequestKind, Vec<u8>) {
    match *operation {
        Operation::Put { key, value } => {
            let mut body = Vec::with_capacity(PUT_HEADER + padding.next_multiple_of(8));
            body.extend_from_slice(&key.to_le_bytes());
            body.extend_from_slice(&value.to_le_bytes());
            let mut word = value;
            while body.len() < PUT_HEADER + padding {
                // A linear congruential generator with full period: no word repeats.
                word = word
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963_407);
                body.extend_from_slice(&word.to_be_bytes());
            }
            body.truncate(PUT_HEADER + padding);
            (RequestKind::Command, body)
        }
        Operation::Get { key } => (RequestKind::Query, key.to_le_bytes().to_vec()),
    }
}

/// The operation of a request. `None` if these are not the bytes of a request.
pub fn decode(kind: RequestKind, body: &[u8]) -> Option<Operation> {
    let (key, rest) = body.split_first_chunk()?;
    let key = u32::from_le_bytes(*key);
    Some(match kind {
        RequestKind::Command => Operation::Put {
            key,
            value: u64::from_le_bytes(*rest.first_chunk()?),
        },
        RequestKind::Query => Operation::Get { key },
    })
}

/// The encoded sessions and the state in a node's snapshot. `None` if it has no valid state.
pub fn of_node_snapshot(data: &[u8]) -> Option<(&[u8], Kv)> {
    let sessions_len = usize::try_from(u64::from_le_bytes(*data.first_chunk()?)).ok()?;
    let (sessions, rest) = data.get(NODE_HEAD..)?.split_at_checked(sessions_len)?;
    let mut state = Kv::new();
    state.restore(rest);
    state.restored().ok()?;
    Some((sessions, state))
}

/// Reads the numbers of a body, from the front.
struct Fields<'a> {
    rest: &'a [u8],
}

impl Fields<'_> {
    /// Panics if there are too few bytes. Clients send only valid requests, so a log, a snapshot or
    /// a message has returned wrong data, and the run must fail.
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let (bytes, rest) = self
            .rest
            .split_first_chunk()
            .expect("the state machine got bytes that no client sent");
        self.rest = rest;
        *bytes
    }
    fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.take())
    }
    fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.take())
    }

    /// Takes a key and its slot, if all their bytes are there.
    fn slot(&mut self) -> Option<(u32, Slot)> {
        let (header, rest) = self.rest.split_at_checked(SLOT_HEADER)?;
        let mut header = Fields { rest: header };
        let (key, version, value) = (header.u32(), header.u64(), header.u64());
        let (padding, rest) = rest.split_at_checked(header.u32() as usize)?;
        self.rest = rest;
        let slot = Slot {
            version,
            value,
            padding: padding.into(),
        };
        Some((key, slot))
    }
}

#[derive(Debug, Clone, Default)]
pub struct Kv {
    slots: BTreeMap<u32, Slot>,
    restoring: Restoring,
}

/// What is stored for one key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Slot {
    version: u64,
    value: u64,
    /// Shared with the snapshots being written.
    padding: Arc<[u8]>,
}

/// The progress of a restore from a snapshot, which comes in pieces of any size.
#[derive(Debug, Clone, Default)]
struct Restoring {
    /// The bytes after the last complete slot.
    unread: Vec<u8>,
    /// The number of slots that are still to come, once the count is known.
    left: Option<u32>,
    stamp: u32,
    /// The first error, because [`StateMachine::restore`] can't return one.
    error: Option<String>,
}

impl Kv {
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of keys that have a value.
    pub fn keys(&self) -> usize {
        self.slots.len()
    }

    /// XXH3-64 of the contents: members with the same state have the same digest.
    pub fn digest(&self) -> u64 {
        let mut hash = Xxh3::new();
        for (&key, slot) in &self.slots {
            hash.update(&slot.header(key));
            hash.update(&slot.padding);
        }
        hash.digest()
    }

    /// A snapshot whose first and last bytes fit those of no snapshot with another stamp.
    pub fn stamped_snapshot(&self, stamp: u32) -> Box<dyn SnapshotSource> {
        let count = u32::try_from(self.slots.len()).expect("a plan has few keys");
        let mut slots = Vec::from_iter(self.slots.iter().map(|(key, slot)| (*key, slot.clone())));
        slots.rotate_left((stamp % count.max(1)) as usize);
        Box::new(Frozen {
            head: Some([count, stamp]),
            slots: slots.into_iter(),
            digest: Some(self.digest() ^ u64::from(stamp)),
        })
    }

    /// Restores the slots that this piece of a snapshot completes.
    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), String> {
        let Restoring {
            unread,
            left,
            stamp,
            ..
        } = &mut self.restoring;
        unread.extend_from_slice(piece);
        let mut fields = Fields { rest: unread };
        if left.is_none() && fields.rest.len() >= size_of::<u64>() {
            *left = Some(fields.u32());
            *stamp = fields.u32();
        }
        while let Some(left @ 1..) = left
            && let Some((key, slot)) = fields.slot()
        {
            if self.slots.insert(key, slot).is_some() {
                return Err(format!("key {key} comes twice"));
            }
            *left -= 1;
        }
        unread.drain(..unread.len() - fields.rest.len());
        Ok(())
    }
}

impl Slot {
    fn header(&self, key: u32) -> [u8; SLOT_HEADER] {
        let padding = u32::try_from(self.padding.len()).expect("a plan's padding is small");
        let mut header = [0; SLOT_HEADER];
        header[..4].copy_from_slice(&key.to_le_bytes());
        header[4..12].copy_from_slice(&self.version.to_le_bytes());
        header[12..20].copy_from_slice(&self.value.to_le_bytes());
        header[20..].copy_from_slice(&padding.to_le_bytes());
        header
    }
}

impl StateMachine for Kv {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        let mut fields = Fields { rest: command };
        let key = fields.u32();
        let slot = Slot {
            version: index.0,
            value: fields.u64(),
            padding: fields.rest.into(),
        };
        let old = self.slots.insert(key, slot);
        assert!(old.is_none_or(|old| old.version < index.0));
        index.0.to_le_bytes().to_vec()
    }

    fn query(&self, request: &[u8]) -> Vec<u8> {
        let mut fields = Fields { rest: request };
        let slot = self.slots.get(&fields.u32());
        assert!(fields.rest.is_empty(), "a get is a key and nothing else");
        let (version, value) = slot.map_or((0, 0), |slot| (slot.version, slot.value));
        [version.to_le_bytes(), value.to_le_bytes()].concat()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.stamped_snapshot(0)
    }

    fn reset(&mut self) {
        *self = Kv::default();
    }

    fn restore(&mut self, piece: &[u8]) {
        if self.restoring.error.is_none() {
            self.restoring.error = self.restore_piece(piece).err();
        }
    }

    fn restored(&mut self) -> Result<(), String> {
        let restoring = std::mem::take(&mut self.restoring);
        if let Some(error) = restoring.error {
            return Err(error);
        }
        let expected = (self.digest() ^ u64::from(restoring.stamp)).to_le_bytes();
        match (restoring.left, restoring.unread.split_first_chunk()) {
            (Some(0), Some((digest, []))) if *digest == expected => Ok(()),
            (Some(0), Some((_, []))) => Err("the key-value state is not what was saved".into()),
            (Some(0), Some(_)) => Err("there is more after the end".into()),
            _ => Err("the key-value state is cut off".into()),
        }
    }
}

/// A copy of the state that is being written to a snapshot, while commands go on changing the
/// original. Each field is consumed as it is written.
struct Frozen {
    /// The count and the stamp.
    head: Option<[u32; 2]>,
    slots: std::vec::IntoIter<(u32, Slot)>,
    digest: Option<u64>,
}

impl SnapshotSource for Frozen {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let begin = out.len();
        if let Some(head) = self.head.take() {
            out.extend_from_slice(head.map(u32::to_le_bytes).as_flattened());
        }
        while out.len() - begin < max {
            if let Some((key, slot)) = self.slots.next() {
                out.extend_from_slice(&slot.header(key));
                out.extend_from_slice(&slot.padding);
            } else {
                if let Some(digest) = self.digest.take() {
                    out.extend_from_slice(&digest.to_le_bytes());
                }
                break;
            }
        }
        self.digest.is_some() // there is more until the digest is written
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn put(kv: &mut Kv, index: u64, key: u32, value: u64, padding: usize) -> Vec<u8> {
        let (kind, body) = encode(&Operation::Put { key, value }, padding);
        assert_eq!(kind, RequestKind::Command);
        assert_eq!(decode(kind, &body), Some(Operation::Put { key, value }));
        assert_eq!(body.len(), PUT_HEADER + padding);
        kv.apply(Index(index), &body)
    }

    /// Checks the answer to a get of `key`: version and value.
    fn assert_get(kv: &Kv, key: u32, expected: (u64, u64)) {
        let (kind, body) = encode(&Operation::Get { key }, 0);
        assert_eq!(kind, RequestKind::Query);
        assert_eq!(decode(kind, &body), Some(Operation::Get { key }));
        let answer = kv.query(&body);
        let mut fields = Fields { rest: &answer };
        assert_eq!((fields.u64(), fields.u64()), expected);
        assert!(fields.rest.is_empty());
    }

    fn saved(kv: &Kv, max: usize) -> Vec<u8> {
        let (mut source, mut out) = (kv.snapshot(), Vec::new());
        while source.read(&mut out, max) {}
        out
    }

    /// Restores a snapshot in pieces of `split` bytes, over an old state that must vanish.
    fn restore(bytes: &[u8], split: usize) -> Result<Kv, String> {
        let mut kv = Kv::new();
        put(&mut kv, 1, 99, 99, 9);
        kv.reset();
        bytes.chunks(split).for_each(|piece| kv.restore(piece));
        kv.restored().map(|()| kv)
    }

    #[test]
    fn a_get_returns_what_the_last_put_wrote() {
        let mut kv = Kv::new();
        assert_get(&kv, 7, (0, 0));
        assert_eq!(put(&mut kv, 3, 7, 70, 5), 3u64.to_le_bytes());
        put(&mut kv, 4, 8, 80, 0);
        put(&mut kv, 9, 7, 71, 0);
        assert_get(&kv, 7, (9, 71));
        assert_get(&kv, 8, (4, 80));
    }

    #[test]
    fn the_digest_depends_on_each_field() {
        let digest = |index, key, value, padding| {
            let mut kv = Kv::new();
            put(&mut kv, index, key, value, padding);
            kv.digest()
        };
        let mut all = vec![
            Kv::new().digest(),
            digest(1, 1, 1, 1),
            digest(2, 1, 1, 1),
            digest(1, 2, 1, 1),
            digest(1, 1, 2, 1),
            digest(1, 1, 1, 2),
        ];
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 6);
    }

    #[test]
    fn a_damaged_state_is_refused() {
        let mut kv = Kv::new();
        put(&mut kv, 1, 1, 10, 9);
        put(&mut kv, 2, 2, 20, 0);
        let good = saved(&kv, 7);
        assert!(restore(&good, 5).is_ok());
        for at in 0..good.len() {
            assert!(restore(&good[..at], 5).is_err(), "cut at {at}");
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert!(restore(&bad, 5).is_err(), "flipped at {at}");
        }
        assert!(restore(&[&good[..], &[0]].concat(), 5).is_err());
    }

    #[test]
    fn two_snapshots_of_one_state_are_valid_and_no_splice_of_them_is() {
        let mut kv = Kv::new();
        for key in 1..=3 {
            put(&mut kv, key.into(), key, 10, 9);
            let [first, second] = [7, 8].map(|stamp| {
                let mut bytes = Vec::new();
                kv.stamped_snapshot(stamp).read(&mut bytes, usize::MAX);
                assert_eq!(restore(&bytes, 5).unwrap().slots, kv.slots);
                bytes
            });
            for at in 8..=first.len() - 8 {
                let spliced = [&first[..at], &second[at..]].concat();
                assert!(restore(&spliced, 5).is_err(), "{key} keys, at {at}");
            }
        }
    }

    #[test]
    #[should_panic(expected = "no client sent")]
    fn a_command_that_no_client_sent_is_noticed() {
        Kv::new().apply(Index(1), b"short");
    }

    proptest! {
        #[test]
        fn a_snapshot_restores_the_state(
            puts in prop::collection::vec((0u32..6, any::<u64>(), 0usize..40), 0..30),
            max in 1usize..100,
            split in 1usize..60,
        ) {
            let mut kv = Kv::new();
            for (index, &(key, value, padding)) in (1..).zip(&puts) {
                put(&mut kv, index, key, value, padding);
            }
            let mut source = kv.snapshot();
            let restored = restore(&saved(&kv, max), split).unwrap();
            prop_assert_eq!(&restored.slots, &kv.slots);
            prop_assert_eq!(restored.digest(), kv.digest());
            // The source is frozen: later commands do not change a snapshot that was begun before.
            let mut before = Vec::new();
            put(&mut kv, 1000, 3, 3, 3);
            while source.read(&mut before, max) {}
            prop_assert_eq!(restore(&before, split).unwrap().digest(), restored.digest());
        }
    }
}
