//! Does what the Raft core asks for in a [`Ready`]: submits batches to the store, sends messages
//! once what they promise is durable, and applies committed entries. A node calls `drain` after
//! each call of the core.

use std::mem;

use crate::defensive::defensive;
use crate::entry::Entry;
use crate::error::Result;
use crate::event::Event;
use crate::ids::Index;
use crate::knob::{Knob, Limit};
use crate::raft::{LogView, Message, Ready};
use crate::repair::protocol::Protocol;
use crate::store::{Batch, Ticket};

use super::reads::{Found, InMemory};
use super::receive::Receiving;
use super::{Node, Reply, StateMachine};

/// How much data of entries is read from the log at once to apply them, in bytes.
pub(super) const APPLY_BYTES: Limit<usize> = Limit(1 << 20, Knob::ApplyBytes);

/// A batch that the core wants persisted, before it is submitted to the store. Once it is durable,
/// the node sends `after_persist`, and reports the batch's number `seq` to the core.
#[derive(Debug)]
pub(super) struct Unsubmitted {
    seq: u64,
    batch: Batch,
    after_persist: Vec<Message>,
}

/// A batch that was submitted to the store and is not durable yet.
#[derive(Debug)]
pub(super) struct InFlight {
    ticket: Ticket,
    seq: u64,
    after_persist: Vec<Message>,
}

impl<S: StateMachine> Node<S> {
    /// Does what the core asks for, until it asks for nothing more.
    pub(super) fn drain(&mut self) -> Result<()> {
        loop {
            let ready = match &self.reads {
                Some(reads) => self.raft.lend_ready(&InMemory(&self.store, reads))?,
                None => self.raft.lend_ready(&self.store)?,
            };
            let is_done = ready.is_none();
            // Report the events before the first commit now, and the rest after the append. The
            // observer must see a leader before its first entry, and an entry before its commit.
            let mut events = self.raft.take_events();
            if is_done && events.is_empty() {
                break;
            }
            let is_commit = |event: &Event| matches!(event, Event::Committed { .. });
            let first_commit = events.iter().position(is_commit).unwrap_or(events.len());
            for event in events.drain(..first_commit) {
                self.host.env.observe(event);
            }
            if let Some(mut ready) = ready {
                self.handle_ready(&mut ready)?;
                self.raft.reuse(ready);
            }
            for event in events {
                self.host.env.observe(event);
            }
            if is_done {
                break;
            }
        }
        self.review_repair()?;
        self.apply_committed()
    }

    /// Leaves `ready` empty.
    fn handle_ready(&mut self, ready: &mut Ready) -> Result<()> {
        ready.commit = None; // `apply_committed` asks the core
        match ready.seq.take() {
            Some(seq) => self.persist(Unsubmitted {
                seq,
                batch: Batch {
                    hard_state: ready.hard_state.take(),
                    entries: mem::take(&mut ready.entries),
                },
                after_persist: mem::take(&mut ready.after_persist),
            })?,
            None => assert!(
                ready.hard_state.is_none()
                    && ready.entries.is_empty()
                    && ready.after_persist.is_empty(),
                "each batch has a sequence number"
            ),
        }
        for message in ready.messages.drain(..) {
            self.send(message);
        }
        for read in ready.snapshot_reads.drain(..) {
            self.retain_log();
            let bytes = self.raft.piece_bytes(read.to);
            self.send_piece(read, bytes, Found::Piece)?;
        }
        for read in ready.reads.drain(..) {
            self.clients.confirmed(read);
        }
        for context in ready.failed_reads.drain(..) {
            defensive!("read-outlived-leadership");
            self.clients
                .refused(context, self.raft.leader(), &mut self.outputs);
        }
        // This comes last: it calls the core, which expects its `Ready` to be handled by then.
        if let Some(piece) = ready.snapshot_piece.take() {
            self.take_piece(piece);
        }
        Ok(())
    }

    /// Submits a batch to the store. From the last piece of a leader's snapshot until the end of
    /// its install, none may be submitted: the batch is then held, and `receive.rs` submits it.
    fn persist(&mut self, next: Unsubmitted) -> Result<()> {
        if let Receiving::Finishing { held, .. } = &mut self.receiving {
            defensive!("batch-held-for-install");
            assert!(
                next.batch.entries.is_empty(),
                "the core appends nothing while an install is finished"
            );
            held.push(next);
            return Ok(());
        }
        self.submit(next)
    }

    pub(super) fn submit(&mut self, next: Unsubmitted) -> Result<()> {
        if let Some(first) = next.batch.entries.first()
            && first.index <= self.store.last_index()
        {
            // Entries are overwritten. Clients that wait for them are told: outcome unknown.
            self.clients.replaced(first.index, &mut self.outputs);
        }
        self.backlog.add(&next.batch.entries);
        let ticket = self.store.submit(next.batch)?;
        if let Some(last) = self.in_flight.back() {
            assert!(last.ticket < ticket && last.seq < next.seq);
        }
        self.in_flight.push_back(InFlight {
            ticket,
            seq: next.seq,
            after_persist: next.after_persist,
        });
        Ok(())
    }

    /// For each batch that has become durable, sends its messages and notifies the core.
    pub(super) fn release_persisted(&mut self) -> Result<()> {
        let persisted = self.store.persisted();
        while let Some(batch) = self
            .in_flight
            .pop_front_if(|batch| batch.ticket <= persisted)
        {
            let term = self.raft.term();
            defensive!(
                "message-outdated-when-durable",
                batch.after_persist.iter().any(|m| m.term < term)
            );
            // Drop messages of an earlier term: they are useless, and the entries that they
            // acknowledge may have been truncated since.
            for message in batch.after_persist.into_iter().filter(|m| m.term >= term) {
                self.send(message);
            }
            self.raft.persisted(batch.seq, &self.store)?;
            self.drain()?;
            if self.in_flight.is_empty() && self.ask_protocol(Protocol::fetch)? {
                self.drain()?;
            }
        }
        Ok(())
    }

    /// Applies the entries that are committed and locally durable, then answers waiting reads. A
    /// node that lends its state machine leaves both to `lend.rs`.
    pub(super) fn apply_committed(&mut self) -> Result<()> {
        // Not while a leader's snapshot is replacing the log or the state machine's state.
        if !self.receiving.may_apply() {
            self.backlog.clear();
            return Ok(());
        }
        self.store.hint_commit(self.commit_to_hint());
        if !self.lends_machine() {
            self.run_machine()?;
        }
        if self.replica.applied_index() >= self.applicable_index() {
            self.backlog.clear();
        }
        self.drop_useless_pieces(); // of a snapshot: for example, if its entries are applied now
        Ok(())
    }

    fn run_machine(&mut self) -> Result<()> {
        while self.replica.applied_index() < self.applicable_index() {
            for entry in self.entries_to_apply()? {
                let answer = self.replica.get_mut().apply(&entry)?;
                self.report_applied(&entry, answer);
            }
        }
        let machine = self.replica.get().machine();
        self.clients.serve(
            self.replica.applied_index(),
            |request| machine.query(request),
            &mut self.outputs,
        );
        Ok(())
    }

    /// The last entry that may be applied. A snapshot of the applied state must not be ahead of
    /// this node's own log.
    pub(super) fn applicable_index(&self) -> Index {
        self.raft.commit_index().min(self.raft.durable_index())
    }

    /// The next entries that may be applied, as many as are read at once.
    pub(super) fn entries_to_apply(&self) -> Result<Vec<Entry>> {
        let (applied, goal) = (self.replica.applied_index(), self.applicable_index());
        if applied >= goal {
            return Ok(Vec::new());
        }
        let mut entries = self.store.entries(applied.next(), APPLY_BYTES.get())?;
        assert!(!entries.is_empty(), "a durable entry can be read");
        entries.retain(|entry| entry.index <= goal);
        Ok(entries)
    }

    pub(super) fn report_applied(&mut self, entry: &Entry, answer: Reply) {
        self.host.env.observe(Event::Applied { entry: entry.id() });
        self.clients
            .applied(entry.index, entry.term, answer, &mut self.outputs);
    }
}
