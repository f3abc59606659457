//! The state to which a node applies committed entries: the user's state machine, and the client
//! *sessions*. A session holds a client's last command number and answer, so that a retry is not
//! applied twice. Snapshots contain both.

use crate::defensive::defensive;
use crate::entry::{Entry, EntryKind};
use crate::error::{Corruption, Error, Result};
use crate::event::Event;
use crate::ids::{Index, Term};
use crate::raft::history::TermStart;
use crate::rule::rule;
use crate::store::{SnapshotReader, SnapshotSource, Store};

use super::StateMachine;
use super::checkpoint::Checkpoint;
use super::request::Reply;
use super::session::{Command, Decoder, Frozen, Limits, Seen, Sessions};

/// The state machine and the sessions, as of one entry.
#[derive(Debug)]
pub(super) struct Replica<S> {
    machine: S,
    sessions: Sessions,
    applied_index: Index,
    applied_term: Term,
    /// That of `applied_term`: see `raft/history.rs`.
    term_nonce: u64,
}

impl<S: StateMachine> Replica<S> {
    /// `machine` must be in its initial state.
    pub fn new(machine: S, limits: Limits) -> Self {
        Replica {
            machine,
            sessions: Sessions::new(limits),
            applied_index: Index(0),
            applied_term: Term(0),
            term_nonce: 0,
        }
    }

    /// Goes back to the initial state.
    pub fn reset(&mut self) {
        self.machine.reset();
        self.sessions = Sessions::new(self.sessions.limits());
        (self.applied_index, self.applied_term) = (Index(0), Term(0));
        self.term_nonce = 0;
    }

    pub fn into_machine(self) -> S {
        self.machine
    }

    pub fn machine(&self) -> &S {
        &self.machine
    }

    pub fn machine_mut(&mut self) -> &mut S {
        &mut self.machine
    }

    pub fn checkpoint(&self) -> Checkpoint {
        let (mut frozen, mut sessions) = (self.sessions.freeze(), Vec::new());
        frozen.read(&mut sessions, usize::MAX);
        Checkpoint {
            term_nonce: self.term_nonce,
            ..Checkpoint::new(self.applied_index, self.applied_term, sessions)
        }
    }

    /// The state machine must be as of that entry. `None`: the table is invalid.
    pub fn resume(&mut self, at: &Checkpoint, term_nonce: u64) -> Option<()> {
        let mut decoder = Decoder::new(self.sessions.limits());
        decoder.push(&at.sessions).ok()?;
        let sessions = decoder.finish().ok();
        self.sessions = sessions.filter(|sessions| sessions.last_use() <= at.index)?;
        (self.applied_index, self.applied_term) = (at.index, at.term);
        self.term_nonce = term_nonce;
        Some(())
    }

    pub fn applied_index(&self) -> Index {
        self.applied_index
    }

    pub fn applied_term(&self) -> Term {
        self.applied_term
    }

    /// The event which reports that this state came from a snapshot.
    pub fn restored_event(&self) -> Event {
        Event::Restored {
            last_index: self.applied_index(),
            last_term: self.applied_term(),
        }
    }

    /// Applies the next committed entry, and returns the reply for a client that waits for it. That
    /// is `Unknown` if the entry is not a command, or is older than its client's last command.
    pub fn apply(&mut self, entry: &Entry) -> Result<Reply> {
        assert_eq!(entry.index, self.applied_index.next(), "no gaps");
        assert!(entry.term >= self.applied_term, "terms never decrease");
        let answer = match entry.kind {
            EntryKind::Blank | EntryKind::Membership => Reply::Unknown,
            EntryKind::Command => self.command(entry)?,
        };
        if entry.term != self.applied_term {
            self.term_nonce = TermStart::of_blank(entry.into()).map_or(0, |start| start.nonce);
        }
        self.applied_index = entry.index;
        self.applied_term = entry.term;
        Ok(answer)
    }

    fn command(&mut self, entry: &Entry) -> Result<Reply> {
        // The log is checksummed. So this data can only come from a host that wrote entries to
        // the log without using the node.
        let Command {
            client,
            sequence,
            body,
        } = Command::decode(&entry.data).ok_or(Error::Misuse(
            "a command in the log has no client and sequence: it was not proposed by a node",
        ))?;
        Ok(match self.sessions.look_up(entry.index, client, sequence) {
            Seen::New => {
                let answer = self.machine.apply(entry.index, body);
                self.sessions
                    .record(entry.index, client, sequence, answer.as_slice().into());
                Reply::Done(answer)
            }
            Seen::Duplicate(answer) => {
                defensive!("command-repeated");
                Reply::Done(answer.to_vec())
            }
            Seen::Stale if !rule!(LateCommandsAreIgnored) => {
                Reply::Done(self.machine.apply(entry.index, body))
            }
            Seen::Stale => {
                defensive!("command-stale");
                Reply::Unknown
            }
        })
    }

    /// Freezes the state as of the last applied entry.
    pub fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(FrozenReplica {
            sessions: Some(self.sessions.freeze()),
            machine: self.machine.snapshot(),
        })
    }
}

/// A snapshot's data: the sessions' table, then the state machine's own bytes.
struct FrozenReplica {
    /// `None` once the whole table has been read.
    sessions: Option<Frozen>,
    machine: Box<dyn SnapshotSource>,
}

impl SnapshotSource for FrozenReplica {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let Some(sessions) = &mut self.sessions else {
            return self.machine.read(out, max);
        };
        if !sessions.read(out, max) {
            self.sessions = None;
        }
        true
    }

    fn try_read(&mut self, out: &mut Vec<u8>, max: usize) -> std::io::Result<bool> {
        match self.sessions {
            Some(_) => Ok(self.read(out, max)),
            None => self.machine.try_read(out, max),
        }
    }
}

/// Replaces a replica's state with that of the current snapshot, one file operation per step. The
/// replica must not be used until this is finished.
#[derive(Debug)]
pub(super) struct Restore {
    reader: Option<SnapshotReader>,
    offset: u64,
    sessions: Decoder,
}

impl Restore {
    pub fn new() -> Self {
        Restore {
            reader: None,
            offset: 0,
            sessions: Decoder::new(Limits::DEFAULT),
        }
    }

    /// `true` once the replica has the snapshot's state.
    pub fn step<S: StateMachine>(
        &mut self,
        replica: &mut Replica<S>,
        store: &Store,
    ) -> Result<bool> {
        let Some(reader) = &self.reader else {
            let reader = store.open_snapshot()?;
            assert!(reader.is_some(), "only an existing snapshot is restored");
            self.reader = reader;
            self.sessions = Decoder::new(replica.sessions.limits());
            replica.machine.reset();
            return Ok(false);
        };
        let offset = self.offset;
        let corrupt = |why| Error::Corrupt {
            path: store.dir().join("snapshot"),
            offset,
            what: Corruption::State(why),
        };
        let data = reader.read(self.offset)?;
        if !data.is_empty() {
            let rest = self.sessions.push(&data).map_err(corrupt)?;
            if !rest.is_empty() {
                replica.machine.restore(rest);
            }
            self.offset += data.len() as u64;
            return Ok(false);
        }
        assert_eq!(self.offset, reader.data_len(), "a read is empty at the end");
        let sessions = std::mem::replace(&mut self.sessions, Decoder::new(Limits::DEFAULT));
        replica.sessions = sessions.finish().map_err(corrupt)?;
        let meta = reader.meta();
        if replica.sessions.last_use() > meta.last_index {
            return Err(corrupt("a session is newer than the snapshot".to_owned()));
        }
        replica.machine.restored().map_err(corrupt)?;
        replica.applied_index = meta.last_index;
        replica.applied_term = meta.last_term;
        let last_start = reader
            .terms()
            .last()
            .filter(|start| start.term == meta.last_term);
        replica.term_nonce = last_start.map_or(0, |start| start.nonce);
        Ok(true)
    }
}
