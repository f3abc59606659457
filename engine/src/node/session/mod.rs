//! Client sessions: a retried command takes effect once (Raft thesis, 6.3).
//!
//! A command in the log is `client u64 | sequence u64 | body`, little-endian.
//! For each client the table remembers the last sequence number and its answer. It is part of the
//! replicated state: every replica must have the same table after the same entry. So it is stored
//! at the start of every snapshot, and it forgets clients by log index, never by time.

mod encoding;

use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::sync::Arc;

pub use self::encoding::{Decoder, Frozen};
use crate::ids::Index;
use crate::store::ENTRY_BYTES_MAX;

const COMMAND_HEADER: usize = 16;
/// The largest body of a request, in bytes.
pub const BODY_BYTES_MAX: usize = ENTRY_BYTES_MAX - COMMAND_HEADER;

/// A client's command as it is stored in an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Command<'a> {
    pub client: u64,
    pub sequence: u64,
    pub body: &'a [u8],
}

impl<'a> Command<'a> {
    /// The entry's data.
    pub fn encode(&self) -> Arc<[u8]> {
        // A `Vec` would be copied once more.
        let mut data: Arc<[u8]> = repeat_n(0, COMMAND_HEADER + self.body.len()).collect();
        let (header, body) = Arc::make_mut(&mut data).split_at_mut(COMMAND_HEADER);
        header[..8].copy_from_slice(&self.client.to_le_bytes());
        header[8..].copy_from_slice(&self.sequence.to_le_bytes());
        body.copy_from_slice(self.body);
        data
    }

    /// `None` if the data is too short to be a command.
    pub fn decode(data: &'a [u8]) -> Option<Self> {
        let (client, rest) = data.split_first_chunk::<8>()?;
        let (sequence, body) = rest.split_first_chunk::<8>()?;
        Some(Command {
            client: u64::from_le_bytes(*client),
            sequence: u64::from_le_bytes(*sequence),
            body,
        })
    }
}

/// The limits of the table. All replicas must use the same ones, because they decide which
/// clients are forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub clients_max: usize,
    /// The size of all answers together, in bytes.
    pub answer_bytes_max: usize,
}

impl Limits {
    /// The limits of a node that sets none. Changing them changes the replicated state.
    pub const DEFAULT: Limits = Limits {
        clients_max: 1 << 16,
        answer_bytes_max: 64 << 20,
    };
}

/// The last command of each client.
///
/// When the table exceeds one of its [`Limits`], the client whose last use is oldest (in log order)
/// is forgotten. A retry of its last command would then be applied again. So a command is applied
/// exactly once only if its client stops retrying it before that.
#[derive(Debug, Clone, Eq)]
pub struct Sessions {
    by_client: BTreeMap<u64, Session>,
    /// Each client at the log index of one of its commands. Those are far more frequent than a full
    /// table, so only `forget_oldest` moves a client to its last one.
    by_use: BTreeMap<Index, u64>,
    answer_bytes: usize,
    limits: Limits,
}

impl PartialEq for Sessions {
    fn eq(&self, other: &Self) -> bool {
        (&self.by_client, self.limits) == (&other.by_client, other.limits)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Session {
    sequence: u64,
    /// The entry of the client's last command, new or repeated.
    used: Index,
    answer: Arc<[u8]>,
}

/// What the table knows about a command before it is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    /// The command must be applied now.
    New,
    /// Already applied, with this answer.
    Duplicate(Arc<[u8]>),
    /// The client has sent a newer command since, and this answer is forgotten.
    Stale,
}

impl Sessions {
    pub fn new(limits: Limits) -> Self {
        assert!(limits.clients_max > 0, "the newest client is always kept");
        Sessions {
            by_client: BTreeMap::new(),
            by_use: BTreeMap::new(),
            answer_bytes: 0,
            limits,
        }
    }

    /// How many clients are remembered.
    pub fn len(&self) -> usize {
        self.by_client.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    /// The index of the newest command that the table has seen; 0 if it is empty.
    pub(super) fn last_use(&self) -> Index {
        self.by_client
            .values()
            .map(|it| it.used)
            .max()
            .unwrap_or_default()
    }

    /// Call this before applying the command at `index`; if it is `New`, apply it and call
    /// `record`. A repeated or stale command also counts as its client's latest use.
    pub fn look_up(&mut self, index: Index, client: u64, sequence: u64) -> Seen {
        let Some(session) = self.by_client.get_mut(&client) else {
            return Seen::New;
        };
        if sequence > session.sequence {
            return Seen::New;
        }
        assert!(index > session.used, "each entry is applied once, in order");
        session.used = index;
        if sequence == session.sequence {
            Seen::Duplicate(session.answer.clone())
        } else {
            Seen::Stale
        }
    }

    /// Remembers the answer of the command that was applied at `index`. If a limit is exceeded,
    /// forgets the clients whose last use is oldest.
    pub fn record(&mut self, index: Index, client: u64, sequence: u64, answer: Arc<[u8]>) {
        let session = Session {
            sequence,
            used: index,
            answer,
        };
        self.answer_bytes += session.answer.len();
        if let Some(old) = self.by_client.insert(client, session) {
            assert!(sequence > old.sequence && index > old.used);
            self.answer_bytes -= old.answer.len();
        } else {
            self.list(index, client);
        }
        while self.is_over_limits() && self.by_client.len() > 1 {
            self.forget_oldest();
        }
    }

    fn is_over_limits(&self) -> bool {
        self.by_client.len() > self.limits.clients_max
            || self.answer_bytes > self.limits.answer_bytes_max
    }

    fn list(&mut self, index: Index, client: u64) {
        let previous = self.by_use.insert(index, client);
        assert!(previous.is_none(), "one command per entry");
    }

    fn forget_oldest(&mut self) {
        while let Some((listed, client)) = self.by_use.pop_first() {
            let Session { used, answer, .. } = &self.by_client[&client];
            if *used == listed {
                self.answer_bytes -= answer.len();
                self.by_client.remove(&client);
                break;
            }
            self.list(*used, client);
        }
        assert_eq!(self.by_use.len(), self.by_client.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SMALL: Limits = Limits {
        clients_max: 4,
        answer_bytes_max: 40,
    };

    /// Applies `commands` of (client, sequence) and checks their answers. The answer to a new
    /// command is its index, from 1. `None` stands for a stale command.
    fn check(commands: &[(u64, u64)], expected: &[Option<u64>]) -> Sessions {
        let mut sessions = Sessions::new(SMALL);
        let got: Vec<_> = (1..)
            .zip(commands)
            .map(|(n, &(client, sequence))| run(&mut sessions, Index(n), client, sequence))
            .collect();
        assert_eq!(got, expected);
        sessions
    }

    fn run(sessions: &mut Sessions, index: Index, client: u64, sequence: u64) -> Option<u64> {
        let answer = match sessions.look_up(index, client, sequence) {
            Seen::New => {
                let answer: Arc<[u8]> = index.0.to_le_bytes().into();
                sessions.record(index, client, sequence, answer.clone());
                answer
            }
            Seen::Duplicate(answer) => answer,
            Seen::Stale => return None,
        };
        Some(u64::from_le_bytes(answer[..].try_into().unwrap()))
    }

    fn encode(sessions: &Sessions, max: usize) -> Vec<u8> {
        let (mut frozen, mut out) = (sessions.freeze(), Vec::new());
        while frozen.read(&mut out, max) {}
        out
    }

    #[test]
    fn a_command_applies_once() {
        check(
            &[(7, 1), (7, 1), (8, 1), (7, 2), (7, 1), (7, 2)],
            &[Some(1), Some(1), Some(3), Some(4), None, Some(4)],
        );
    }

    #[test]
    fn sequences_may_have_gaps() {
        check(&[(7, 5), (7, 9), (7, 5)], &[Some(1), Some(2), None]);
    }

    #[test]
    fn the_client_with_the_oldest_last_use_is_forgotten() {
        // Client 1 is used again at index 5, so client 5 displaces client 2. That one returns and
        // displaces client 3.
        let sessions = check(
            &[(1, 1), (2, 1), (3, 1), (4, 1), (1, 1), (5, 1), (2, 1)],
            &[1, 2, 3, 4, 1, 6, 7].map(Some),
        );
        assert_eq!(sessions.len(), 4);
        assert!(sessions.by_client.contains_key(&1));
        assert!(!sessions.by_client.contains_key(&3));
    }

    #[test]
    fn the_size_of_answers_is_limited_but_the_newest_is_kept() {
        let mut sessions = Sessions::new(SMALL);
        sessions.record(Index(1), 1, 1, [0; 30].into());
        sessions.record(Index(2), 2, 1, [0; 30].into());
        assert_eq!((sessions.len(), sessions.answer_bytes), (1, 30));
        sessions.record(Index(3), 3, 1, [0; 99].into());
        assert_eq!((sessions.len(), sessions.answer_bytes), (1, 99));
        assert_eq!(sessions.look_up(Index(4), 1, 1), Seen::New);
    }

    #[test]
    fn a_damaged_table_is_refused() {
        let good = encode(&check(&[(1, 1), (2, 1)], &[Some(1), Some(2)]), 9);
        // Overwrites the u64 at a byte offset (see `encoding.rs`), and returns the decoder's error.
        let damaged = |at: usize, value: u64| {
            let mut bytes = good.clone();
            bytes[at..at + 8].copy_from_slice(&value.to_le_bytes());
            let mut decoder = Decoder::new(SMALL);
            match decoder.push(&bytes) {
                Ok(_) => decoder.finish().err(),
                Err(error) => Some(error),
            }
        };
        assert_eq!(damaged(0, 80), None, "the undamaged table is accepted");
        for (at, value) in [
            (0, 79),              // shorter than its records
            (0, 81),              // longer
            (8, 1),               // fewer records
            (8, 3),               // more
            (16, 2),              // the same client twice
            (32, 2),              // the same index twice
            (40, u64::MAX),       // a wild answer length
            (40, (1 << 40) + 32), // one that would cost memory
        ] {
            assert!(damaged(at, value).is_some(), "{value} at {at}");
        }
        for len in 0..good.len() {
            let mut decoder = Decoder::new(SMALL);
            assert!(decoder.push(&good[..len]).unwrap().is_empty());
            assert!(decoder.finish().is_err(), "cut at {len}");
        }
    }

    #[test]
    fn a_short_entry_is_no_command() {
        let command = Command {
            client: 3,
            sequence: 4,
            body: b"x",
        };
        let data = command.encode();
        assert_eq!(Command::decode(&data), Some(command));
        assert_eq!(Command::decode(&data[..15]), None);
    }

    proptest! {
        /// A replica that restored the table half way, from pieces of any size, continues like
        /// one that never did.
        #[test]
        fn a_restored_table_gives_the_same_answers(
            commands in prop::collection::vec((0u64..8, 0u64..6), 1..60),
            restore_at in 0usize..60,
            read_max in 1usize..80,
            piece_len in 1usize..50,
            tail in prop::collection::vec(any::<u8>(), 0..40),
        ) {
            let mut original = Sessions::new(SMALL);
            let mut restored = None;
            for (n, &(client, sequence)) in (1..).zip(&commands) {
                if n == restore_at {
                    let mut stream = encode(&original, read_max);
                    stream.extend_from_slice(&tail);
                    let (mut decoder, mut rest) = (Decoder::new(SMALL), Vec::new());
                    for piece in stream.chunks(piece_len) {
                        rest.extend_from_slice(decoder.push(piece).unwrap());
                    }
                    prop_assert_eq!(&rest, &tail);
                    restored = Some(decoder.finish().unwrap());
                }
                let index = Index(n as u64);
                let answer = run(&mut original, index, client, sequence);
                if let Some(restored) = &mut restored {
                    prop_assert_eq!(run(restored, index, client, sequence), answer);
                    prop_assert_eq!(&*restored, &original);
                }
            }
        }

        #[test]
        fn clients_are_forgotten_in_the_order_of_their_last_use(
            commands in prop::collection::vec((0..8u64, 0..6u64), 0..100),
        ) {
            let mut sessions = Sessions::new(SMALL);
            let mut by_last_use = Vec::new();
            for (index, (client, sequence)) in (1..).zip(commands) {
                run(&mut sessions, Index(index), client, sequence);
                by_last_use.retain(|other| *other != client);
                by_last_use.insert(0, client);
                by_last_use.truncate(SMALL.clients_max);
                prop_assert_eq!(sessions.len(), by_last_use.len());
                prop_assert!(by_last_use.iter().all(|it| sessions.by_client.contains_key(it)));
                prop_assert_eq!(sessions.last_use(), Index(index));
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut decoder = Decoder::new(SMALL);
            let accepted = decoder.push(&bytes).is_ok();
            prop_assert!(accepted || !bytes.is_empty());
        }
    }
}
