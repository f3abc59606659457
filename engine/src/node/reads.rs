//! Reads the log and the snapshot for peers. A node that lends these reads only notes them, and goes
//! on when the host returns the data. A disk that hangs then holds up no heartbeat, vote or status.

use std::cell::RefCell;
use std::collections::VecDeque;

use crate::defensive::defensive;
use crate::entry::{Entry, fitting};
use crate::error::{Error, Result};
use crate::ids::{Index, NodeId, Term};
use crate::job::Job;
use crate::knob::{Knob, Limit};
use crate::raft::{LogView, Message, SnapshotRead};
use crate::repair::Position;
use crate::rule::rule;
use crate::store::Store;

use super::transfer::read_piece;
use super::{Node, StateMachine};

/// Further ones are dropped, and are asked for again like lost messages.
const WANTED_MAX: Limit<usize> = Limit(64, Knob::QueuedReads);

/// Names a read, so that it is queued only once.
#[derive(Debug, PartialEq)]
pub(super) enum Wanted {
    /// Entries for an `Append`.
    Entries(Index),
    /// Entries that a member gathers without a leader.
    Fetch(NodeId, Position),
    Piece(SnapshotRead),
}

#[derive(Debug)]
pub(super) enum Found {
    Entries(Vec<Entry>),
    Fetch(NodeId, Vec<Entry>),
    Piece(Message),
    /// For a member that gathers without a leader.
    GatheredPiece(Message),
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The one that is lent stays at the front, without its loan.
    wanted: RefCell<VecDeque<(Wanted, Option<ReadLoan>)>>,
    /// What a loan has just brought.
    entries: Vec<Entry>,
}

impl Reads {
    pub fn want(&self, name: Wanted, read: impl FnOnce() -> Result<Found> + Send + 'static) {
        let mut wanted = self.wanted.borrow_mut();
        if wanted.len() < WANTED_MAX.get() && wanted.iter().all(|(known, _)| *known != name) {
            let job = Some(Job::new(async { read() }));
            wanted.push_back((name, Some(ReadLoan { job, found: None })));
        }
    }
}

/// The log without I/O. For entries that are not in memory it returns none, and has them read.
pub(super) struct InMemory<'a>(pub &'a Store, pub &'a Reads);

impl LogView for InMemory<'_> {
    fn first_index(&self) -> Index {
        self.0.first_index()
    }

    fn last_index(&self) -> Index {
        self.0.last_index()
    }

    fn term(&self, index: Index) -> Result<Term> {
        self.0.term(index)
    }

    fn entries(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>> {
        let (InMemory(store, reads), first) = (self, self.first_index());
        if from < first {
            return Err(Error::Purged { first });
        }
        if let Some(cached) = store.cached_entries(from, Index(u64::MAX), max_bytes) {
            return Ok(cached);
        }
        // An entry whose term is not known counts as purged.
        store.term(from)?;
        let brought = reads.entries.iter().skip_while(|entry| entry.index != from);
        let brought = fitting(brought, max_bytes);
        if brought.is_empty() {
            let store = Store::clone(store);
            let read = move || {
                store
                    .entries_if_present(from, max_bytes)
                    .map(Found::Entries)
            };
            reads.want(Wanted::Entries(from), read);
        }
        Ok(brought)
    }
}

/// One read of the log or the snapshot. See [`Node::lend_read`].
#[derive(Debug)]
#[must_use = "the node lends no further read until it has the loan back"]
pub struct ReadLoan {
    job: Option<Job<Result<Found>>>,
    found: Option<Result<Found>>,
}

impl ReadLoan {
    /// Runs the read, which may block.
    pub fn run(&mut self) {
        if let Some(job) = self.job.take() {
            self.found = Some(job.run());
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Whether [`Node::lend_read`] would hand out one.
    #[inline]
    pub fn has_read_work(&self) -> bool {
        (self.reads.as_ref())
            .is_some_and(|it| matches!(it.wanted.borrow().front(), Some((_, Some(_)))))
    }

    /// Hands out the next read of a node that was opened with
    /// [`NodeBuilder::lend_reads`](super::NodeBuilder::lend_reads). The host calls [`ReadLoan::run`]
    /// on any thread, and then [`Node::take_read_back`]. Any call of the node may add a read.
    pub fn lend_read(&mut self) -> Option<ReadLoan> {
        self.reads.as_mut()?.wanted.get_mut().front_mut()?.1.take()
    }

    /// Sends what was read, if it is still of use. An error is fatal for this node.
    pub fn take_read_back(&mut self, loan: ReadLoan) -> Result<()> {
        let lent = self
            .reads
            .as_mut()
            .and_then(|it| it.wanted.get_mut().pop_front());
        assert!(
            matches!(lent, Some((_, None))),
            "the loan is that of another node"
        );
        if let Some(found) = loan.found {
            self.end_read(found?)?;
        }
        self.drain()?;
        self.bring(Vec::new());
        Ok(())
    }

    /// Sends a piece of the snapshot, now or once the host has read it.
    pub(super) fn send_piece(
        &mut self,
        piece: SnapshotRead,
        bytes: Option<usize>,
        found: fn(Message) -> Found,
    ) -> Result<()> {
        // The snapshot is chosen now: a later one may be of a newer term than the piece names.
        let reader = self.transfers.reader(&self.store, &piece)?;
        let (id, name) = (self.settings.raft.id, Wanted::Piece(piece.clone()));
        let read = move || read_piece(&reader, id, &piece, bytes).map(found);
        match &self.reads {
            Some(reads) => reads.want(name, read),
            None => self.end_read(read()?)?,
        }
        Ok(())
    }

    fn end_read(&mut self, found: Found) -> Result<()> {
        match found {
            Found::Entries(entries) => {
                // The log may have been truncated meanwhile. If it has the last one, it has all.
                let is_kept = |last: &Entry| {
                    self.store
                        .term(last.index)
                        .is_ok_and(|term| term == last.term)
                };
                if entries.last().is_some_and(is_kept) || !rule!(LateReadsAreCompared) {
                    self.bring(entries);
                }
            }
            Found::Fetch(to, entries) => {
                self.ask_protocol(|protocol, cx| protocol.pass_on_entries(to, entries, cx))?;
            }
            Found::Piece(message) => {
                defensive!(
                    "piece-read-outlived-leadership",
                    !self.raft.is_leader() || self.raft.term() != message.term
                );
                // It may have been deposed during the read.
                if self.raft.is_leader() && self.raft.term() == message.term {
                    self.send(message);
                }
            }
            Found::GatheredPiece(message) => self.send_gathered_piece(message),
        }
        Ok(())
    }

    fn bring(&mut self, entries: Vec<Entry>) {
        if let Some(reads) = &mut self.reads {
            reads.entries = entries;
        }
    }
}
