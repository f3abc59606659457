//! Connects the repair protocol (`repair/protocol`) to a node: carries out its decisions, schedules
//! the scrub, and stops the node when it has met damage.

use std::sync::Arc;

use super::reads::{Found, Reads, Wanted};
use super::{Loan, Node, NodeBuilder, StateMachine};
use crate::defensive::defensive;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::ids::{Index, NodeId};
use crate::job::Job;
use crate::raft::history::TermStart;
use crate::raft::{Message, Raft};
use crate::repair::aside::Aside;
use crate::repair::memory::Memory;
use crate::repair::protocol::{Context, Disk, Protocol};
use crate::repair::{Doubt, Envelope, Position, RepairStatus, Span};
use crate::rule::rule;
use crate::store::Store;

const SCRUB_PAUSE_TIMEOUTS: u64 = 10;

#[derive(Debug)]
pub(super) struct Repairer {
    pub protocol: Protocol,
    aside: Arc<Aside>,
    /// The end of the log at the open.
    opened_index: Index,
    scrub_passes: u64,
    scrub_from_tick: u64,
}

struct Files<'a> {
    store: &'a Store,
    aside: &'a Arc<Aside>,
    reads: Option<&'a Reads>,
}

impl Disk for Files<'_> {
    fn snapshot_end(&self) -> Position {
        let meta = self.store.snapshot().unwrap_or_default();
        Position::new(meta.last_term, meta.last_index)
    }

    fn snapshot_terms(&self) -> Vec<TermStart> {
        self.store.snapshot_terms()
    }

    fn saved_doubt(&self) -> Option<Doubt> {
        self.store.saved_doubt()
    }

    fn possible_doubt(&self) -> Option<Doubt> {
        self.store.possible_doubt()
    }

    fn spans_aside(&self) -> Vec<Span> {
        self.aside.spans().collect()
    }

    fn terms_aside(&self) -> Vec<TermStart> {
        self.aside.terms.clone()
    }

    fn entries_aside(&self, first: Position) -> Result<Vec<Entry>> {
        self.aside.entries(&self.store.directory(), first)
    }

    fn defers_fetch(&self, to: NodeId, first: Position, bytes_max: usize) -> bool {
        let Some(reads) = self.reads else {
            return false;
        };
        let (store, aside) = (self.store.clone(), self.aside.clone());
        reads.want(Wanted::Fetch(to, first), move || {
            let of_log = store.entries_if_present(first.index, bytes_max);
            let aside = || aside.entries(&store.directory(), first);
            Ok(Found::Fetch(
                to,
                Protocol::fetched(first, bytes_max, of_log, aside)?,
            ))
        });
        true
    }
}

impl Files<'_> {
    #[inline]
    fn lend<T>(&self, raft: &mut Raft, host: &Host, call: impl FnOnce(&mut Context<'_>) -> T) -> T {
        call(&mut Context {
            raft,
            log: self.store,
            disk: self,
            random: &|| host.env.random(),
        })
    }
}

impl Repairer {
    pub fn start(
        settings: &NodeBuilder,
        aside: Aside,
        raft: &mut Raft,
        store: &Store,
        host: &Host,
    ) -> Result<Box<Self>> {
        let (config, memory) = (&settings.raft, store.saved_memory());
        let aside = Arc::new(aside);
        let files = Files {
            store,
            aside: &aside,
            reads: None,
        };
        let protocol = files.lend(raft, host, |cx| Protocol::start(config, memory, cx))?;
        Ok(Box::new(Repairer {
            protocol,
            aside,
            opened_index: store.status().last_index,
            scrub_passes: 0,
            scrub_from_tick: 0,
        }))
    }
}

impl<S: StateMachine> Node<S> {
    /// Whether the node takes the envelope's content. Others only take part in a handshake: they are
    /// from or to an earlier incarnation, or of another history, or the node has just started and waits
    /// for its peers or its disk.
    pub fn knows_sender(&self, envelope: &Envelope) -> bool {
        self.repairer.protocol.accepts(envelope, &self.raft)
    }

    /// Whether the node would install the envelope's snapshot, although its sender has forgotten the
    /// term of the node's commit index.
    pub fn replaces_unchecked(&self, envelope: &Envelope) -> bool {
        envelope.lacks_term_of(self.known_commit()) && self.knows_sender(envelope)
    }

    pub(super) fn is_of_own_history(&self, envelope: &Envelope) -> bool {
        (self.repairer.protocol).is_of_own_history(envelope, &self.raft)
    }

    pub(super) fn receive(&mut self, envelope: Envelope) -> Result<()> {
        let to_hold = self.must_hold(&envelope).then(|| envelope.clone());
        let Some(message) = self.ask_protocol(|protocol, cx| protocol.receive(envelope, cx))?
        else {
            return Ok(());
        };
        match to_hold {
            Some(envelope) => self.hold(&message, envelope),
            None => (self.raft).step(message, &self.store, self.host.env.random())?,
        }
        Ok(())
    }

    /// What this member may have forgotten, now or after a restart.
    pub fn doubt(&self) -> Option<Doubt> {
        self.raft.doubt().max(self.store.possible_doubt())
    }

    /// What this member knows of the repairs in its cluster.
    pub fn repair_status(&self) -> RepairStatus {
        self.repairer.protocol.status(&self.raft, self.doubt())
    }

    /// Call this after any error that [is damage](Error::is_damage), once no other thread uses the
    /// node or its tasks. `loan`: the state machine, if it was lent.
    ///
    /// A leader hands over: send the [outputs](Node::outputs). Then run the job, drop the
    /// node and open it again, even if the job has failed. The job saves the vote, the promises and
    /// the applied state, which are intact in memory, and has the next open read everything.
    pub fn prepare_repair(&mut self, cause: &Error, loan: Option<Loan<S>>) -> Job<Result<()>> {
        let memory = self.repairer.protocol.memory();
        let memory = Memory {
            doubt: self.doubt(),
            promised: self.raft.promised().unwrap_or(memory.promised),
            generation: self.store.last_generation(),
            ..memory.clone()
        };
        self.raft.abdicate(None);
        for event in self.raft.take_events() {
            self.host.env.observe(event);
        }
        for message in self.raft.take_messages() {
            self.send(message);
        }
        if let Some(loan) = loan {
            defensive!("repair-while-machine-lent");
            self.replica.take_back(loan);
        }
        let is_applied = self.applied_index() >= self.store.status().snapshot_index.max(Index(1));
        defensive!("repair-during-install", !self.receiving.may_apply());
        let may_save = self.receiving.may_apply() && is_applied && self.replica.is_at_home();
        // Jobs that are under way would hold the lock for publishing a snapshot.
        self.receiving = super::Receiving::Nothing;
        self.save = super::Saving::AtHost;
        let state = (may_save && rule!(AppliedStatesAreSavedFirst)).then(|| {
            (
                self.applied_meta(),
                self.applied_terms(),
                self.replica.get().snapshot(),
            )
        });
        self.store.prepare_repair(cause.clone(), memory, state)
    }

    /// A sole founder refuses damage until it has saved a peer, so no second voter may depend on it yet.
    pub(super) fn is_first_peer_unsaved(&self) -> bool {
        !self.repairer.protocol.memory().peers.is_empty()
            && self.store.saved_memory().peers.is_empty()
    }

    /// Unlike the commit index, this outlasts a restart.
    pub(super) fn known_commit(&self) -> Index {
        self.repairer.protocol.committed(&self.raft)
    }

    /// The terms that a snapshot of the applied state stores.
    pub(super) fn applied_terms(&self) -> Vec<TermStart> {
        let applied = self.raft.history.between(Index(0), self.applied_index());
        applied.starts
    }

    /// Closes the node. `None` if the state machine is lent.
    pub fn into_machine(self) -> Option<S> {
        Some(self.replica.into_replica()?.into_machine())
    }

    #[inline]
    pub(super) fn ask_protocol<T>(
        &mut self,
        call: impl FnOnce(&mut Protocol, &mut Context<'_>) -> Result<T>,
    ) -> Result<T> {
        let Repairer {
            protocol, aside, ..
        } = &mut *self.repairer;
        let (store, reads) = (&self.store, self.reads.as_ref());
        let files = Files {
            store,
            aside,
            reads,
        };
        let answer = files.lend(&mut self.raft, &self.host, |cx| call(protocol, cx))?;
        self.pass_on_repairs()?;
        Ok(answer)
    }

    /// Carries out the protocol's outputs, except for the envelopes.
    #[inline]
    pub(super) fn pass_on_repairs(&mut self) -> Result<()> {
        let protocol = &mut self.repairer.protocol;
        for event in protocol.outputs.events.drain(..) {
            self.host.env.observe(event.into());
        }
        for read in std::mem::take(&mut protocol.outputs.snapshot_reads) {
            self.send_piece(read, None, Found::GatheredPiece)?;
        }
        Ok(())
    }

    pub(super) fn send_gathered_piece(&mut self, piece: Message) {
        self.repairer.protocol.send_piece(piece, &self.raft);
    }

    pub(super) fn send(&mut self, message: Message) {
        self.repairer.protocol.send(message, &self.raft);
    }

    /// Called whenever the core has been called: ends a doubt, and has the memory saved.
    #[inline]
    pub(super) fn review_repair(&mut self) -> Result<()> {
        let memory = self.ask_protocol(|protocol, cx| Ok(protocol.review(cx)?.cloned()))?;
        if let Some(memory) = memory {
            self.store.save_memory(&memory);
        }
        Ok(())
    }

    pub(super) fn tick_repair(&mut self) -> Result<()> {
        let generation = self.store.last_generation();
        self.ask_protocol(|protocol, cx| {
            protocol.set_generation(generation);
            protocol.tick(cx)
        })?;
        let timeout = u64::from(self.settings.raft.election_ticks);
        let applied = self.applied_index();
        let repairer = &mut *self.repairer;
        let (protocol, options) = (&repairer.protocol, self.settings.repair);
        // Only once that is durable: after a restart it could serve its own history again.
        if protocol.memory().is_diverged && self.store.saved_memory().is_diverged {
            return Err(Error::Forked {
                path: self.store.dir().into(),
            });
        }
        let (ticks, passes) = (protocol.ticks(), self.store.scrub_passes());
        if std::mem::replace(&mut repairer.scrub_passes, passes) != passes {
            repairer.scrub_from_tick = ticks + SCRUB_PAUSE_TIMEOUTS * timeout;
        }
        // Without peers, only the applied state can replace what the scrub finds damaged.
        let has_other_copy =
            !protocol.memory().peers.is_empty() || applied >= repairer.opened_index;
        if ticks >= repairer.scrub_from_tick && has_other_copy && rule!(MembersScrub) {
            self.store.allow_scrub(options.scrub_bytes_per_tick);
        }
        // A read that is lent would take the removal of its file for damage.
        if ticks.is_multiple_of(timeout) && Arc::strong_count(&repairer.aside) == 1 {
            // During a repair they may be the only copies, unless a leader has the entries.
            let needs_room = self.store.is_short_of_space();
            let has_copy = self.raft.is_in_lease() || !rule!(LastCopiesOutlastAFullDisk);
            if !protocol.is_repairing() || (needs_room && has_copy) {
                defensive!("aside-dropped-during-repair", protocol.is_repairing());
                repairer.aside = Arc::default();
                self.store.trim_aside(if needs_room {
                    0
                } else {
                    options.aside_bytes_max
                });
            }
        }
        Ok(())
    }

    /// The commit index to save as a hint. A hint may count on a segment only once the member would
    /// notice its loss: the entries that it has replaced would come back, and be taken as committed.
    pub(super) fn commit_to_hint(&self) -> Index {
        if self.settings.store.commit_hint_every > 0 {
            self.store.saved_commit()
        } else {
            self.raft.commit_index()
        }
    }
}
