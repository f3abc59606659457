//! Keeps each state of a member once, and remembers what each input does to it. A cluster's state is
//! then a few numbers, and most steps are lookups that do not run the engine at all.

use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher};
use std::ops::{Index, Range};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::disk::Files;
use super::exchange::Situation;
use super::member::{Input, Member, Packet};
use super::safety::Violation;
use crate::ids::NodeId;

#[expect(clippy::disallowed_types, reason = "no such map is iterated")]
pub(super) type Map<K, V> = std::collections::HashMap<K, V, BuildHasherDefault<Fold>>;

/// A folded multiplication. With SipHash, the search would spend most of its time hashing.
#[derive(Default)]
pub(super) struct Fold(u64);

impl Hasher for Fold {
    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word ^ 0x243f_6a88_85a3_08d3) * 0x9e37_79b9_7f4a_7c15;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }
    fn write_u8(&mut self, word: u8) {
        self.write_u64(word.into());
    }
    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }
    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.write_u8(*byte);
        }
    }
    fn finish(&self) -> u64 {
        self.0
    }
}

/// The number of a value in a [`Pool`].
pub(super) type Key = u32;

/// Values count as equal if their 64-bit hashes are.
pub(super) struct Pool<T> {
    values: Vec<T>,
    keys: Map<u64, Key>,
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Pool {
            values: Vec::new(),
            keys: Map::default(),
        }
    }
}

impl<T: Hash> Pool<T> {
    pub fn intern(&mut self, value: T) -> Key {
        let hash = self.keys.hasher().hash_one(&value);
        *self.keys.entry(hash).or_insert_with(|| {
            self.values.push(value);
            self.values.len() as Key - 1
        })
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }
}

impl<T> Index<Key> for Pool<T> {
    type Output = T;

    fn index(&self, key: Key) -> &T {
        &self.values[key as usize]
    }
}

/// What one input does to one state of a member.
#[derive(Clone)]
pub(super) struct Transition {
    pub next: Key,
    /// In [`Table::sent`].
    pub sent: Range<u32>,
    pub has_write: bool,
    pub has_save: bool,
    /// Its role, its leader or its commit index has changed.
    pub needs_check: bool,
}

#[derive(Default)]
pub(super) struct Table {
    pub members: Pool<Member>,
    pub packets: Pool<Packet>,
    pub backups: Pool<Files>,
    /// Packets with their receivers.
    pub sent: Vec<(NodeId, Key)>,
    /// Those in which an election timeout changes nothing.
    pub settled: Map<Situation, ()>,
    transitions: Map<(Key, Input), Transition>,
}

impl Table {
    #[inline]
    pub fn transition(&mut self, from: Key, input: Input) -> Result<Transition, Violation> {
        match self.transitions.get(&(from, input)) {
            Some(known) => Ok(known.clone()),
            None => self.compute(from, input),
        }
    }

    #[inline(never)]
    fn compute(&mut self, from: Key, input: Input) -> Result<Transition, Violation> {
        let before = &self.members[from];
        let mut member = before.clone();
        let take = AssertUnwindSafe(|| member.take(input, &self.packets, &self.backups));
        let packets = catch_unwind(take).map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            Violation::Failure(before.id(), text.unwrap_or("a panic").to_owned())
        })??;
        let first = self.sent.len() as u32;
        for packet in packets {
            let to = packet.envelope.receiver();
            self.sent.push((to, self.packets.intern(packet)));
        }
        let needs_check = member.standing() != before.standing();
        let transition = Transition {
            sent: first..self.sent.len() as u32,
            has_write: member.has_write(),
            has_save: member.has_save(),
            needs_check,
            next: self.members.intern(member),
        };
        self.transitions.insert((from, input), transition.clone());
        Ok(transition)
    }
}
