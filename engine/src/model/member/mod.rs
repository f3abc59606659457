//! One member: the real core and the real repair protocol, and what a node does around them.

use std::collections::VecDeque;
use std::sync::Arc;

use super::damage::{self, Damage};
use super::disk::{Digest, Files, Log};
use super::place;
use super::safety::Violation;
use super::table::{Key, Pool};
use super::truth::{Promise, Told, Truth};
use crate::entry::{EntryKind, SnapshotMeta};
use crate::error::Result;
use crate::ids::{Index, NodeId, Term};
use crate::membership::Membership;
use crate::raft::history::TermStart;
use crate::raft::{Change, Config, LogView, Raft};
use crate::repair::memory::Memory;
use crate::repair::protocol::{Context, Disk, Protocol};
use crate::repair::{Doubt, Envelope};

mod host;

use self::host::Write;

pub(super) const ELECTION_TICKS: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Input {
    Receive(Key),
    /// No election begins, and no leader steps down.
    Tick,
    /// A follower's lease expires, and a leader finds that it has lost its quorum.
    Silence,
    /// The election timer fires.
    Campaign,
    /// The oldest write to the log, the hard state or the snapshot becomes durable.
    Write,
    /// The file `member` does.
    Save,
    Propose,
    /// Asked when this many entries were committed.
    Read {
        committed: u8,
    },
    Add(NodeId),
    Promote(NodeId),
    Remove(NodeId),
    HandOver(NodeId),
    /// Saves the applied state, and purges the log up to there.
    Snapshot,
    /// Gives up the entries that wait for a stalled write.
    DropUnwritten,
    // Each of these stops the member, loses what is not durable, and starts it again.
    Restart,
    Damage(Damage),
    AcceptLoss,
    /// An operator empties the directory of a member that has diverged, and starts it as a joiner.
    Rejoin,
}

impl Input {
    pub fn restarts(self) -> bool {
        matches!(
            self,
            Input::Restart | Input::Damage(_) | Input::AcceptLoss | Input::Rejoin
        )
    }
}

#[derive(Hash)]
pub(super) struct Packet {
    pub envelope: Envelope,
    /// What the sender had really promised by then.
    promise: Promise,
}

#[derive(Clone, Hash)]
pub(super) struct Member {
    config: Arc<Config>,
    pub raft: Raft,
    protocol: Protocol,
    files: Arc<Files>,
    /// With the entries that are not durable yet.
    pub log: Log,
    writes: VecDeque<Write>,
    due_save: Option<Arc<(Memory, Told)>>,
    /// A snapshot that is arriving, in this term.
    pieces: Option<(Term, Vec<u8>)>,
    /// Counts the starts, whatever happens to the disk. Random numbers are made from it.
    starts: u64,
    /// Since the start, up to an election timeout.
    pub age_ticks: u32,
    pub truth: Truth,
    /// It has answered a read without all that was committed before.
    has_stale_read: bool,
}

impl Member {
    /// A member with an empty directory. It greets its peers with its first input.
    pub fn new(id: NodeId, membership: Membership, mut truth: Truth) -> Self {
        truth.is_new = membership.voters.is_empty();
        let doubt = damage::doubt_of_empty_directory().filter(|_| truth.is_new);
        let config = Config {
            id,
            membership,
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: 1,
            // One entry at a time.
            append_bytes_max: 1,
            inflight_max: 4,
        };
        let started = Member::start(config, Files::default(), doubt, 0, truth);
        started.expect("an empty directory opens")
    }

    fn start(
        config: Config,
        mut files: Files,
        shown: Option<Doubt>,
        starts: u64,
        mut truth: Truth,
    ) -> Result<Self> {
        let starts = starts + 1;
        let memory = damage::open(&mut files, config.id, shown, random(config.id, starts));
        let log = files.log.clone();
        let snapshot = log.snapshot.as_ref();
        let mut raft = Raft::new(config.clone(), files.hard_state, snapshot, &log, 0)?;
        raft.keep_serving(1024);
        let mut context = Context {
            raft: &mut raft,
            log: &log,
            disk: &files,
            random: &|| unreachable!("a start draws nothing"),
        };
        let protocol = Protocol::start(&config, memory, &mut context)?;
        (truth.promise, truth.told) = (Promise::default(), files.told);
        Ok(Member {
            config: Arc::new(config),
            raft,
            protocol,
            files: Arc::new(files),
            log,
            writes: VecDeque::new(),
            due_save: None,
            pieces: None,
            starts,
            age_ticks: 0,
            truth,
            has_stale_read: false,
        })
    }

    pub fn is_founder(&self) -> bool {
        !self.config.membership.voters.is_empty()
    }

    pub fn id(&self) -> NodeId {
        self.config.id
    }

    pub fn files(&self) -> &Files {
        &self.files
    }

    pub fn doubt(&self) -> Option<Doubt> {
        self.raft.doubt().max(self.files.saved_doubt())
    }

    /// It has stopped, and opens no more.
    pub fn is_diverged(&self) -> bool {
        self.saved().is_diverged
    }

    /// The peers that it has found to have another history.
    pub fn forked(&self) -> Vec<NodeId> {
        self.protocol.status(&self.raft, None).forked
    }

    pub fn saved(&self) -> &Memory {
        self.files.memory.as_ref().expect("an open writes it")
    }

    /// Whether it doubts what it has lost, or is already repaired.
    pub fn has_noticed(&self) -> bool {
        self.doubt().is_some() || !self.truth.is_damaged
    }

    /// Whether it takes this server for a voter or a learner.
    pub fn counts_in(&self, id: NodeId) -> bool {
        let Membership { voters, learners } = self.raft.membership();
        voters.contains(&id) || learners.contains(&id)
    }

    pub fn committed(&self) -> &[Digest] {
        &self.log.digests[..self.raft.commit_index().0 as usize]
    }

    /// The checks of a cluster are repeated when this changes.
    pub fn standing(&self) -> impl PartialEq {
        let raft = &self.raft;
        (self.starts, raft.term(), raft.leader(), self.committed())
    }

    pub fn has_write(&self) -> bool {
        !self.writes.is_empty()
    }

    pub fn has_save(&self) -> bool {
        self.due_save.is_some()
    }

    /// Returns what the member sends.
    pub fn take(
        &mut self,
        input: Input,
        packets: &Pool<Packet>,
        backups: &Pool<Files>,
    ) -> Result<Vec<Packet>, Violation> {
        let id = self.id();
        if self.is_diverged() && !matches!(input, Input::Rejoin | Input::Damage(_)) {
            return Ok(Vec::new());
        }
        let end = self.files.log.end();
        let handled = self.handle(input, packets, backups);
        (handled.and_then(|()| self.drain()))
            .map_err(|error| Violation::Failure(id, error.to_string()))?;
        self.check()?;
        // Its next start, or a peer, would take that for damage.
        let is_kept = self.files.log.has(end) || self.files.hard_state.term > end.term;
        if !is_kept && !input.restarts() {
            return Err(Violation::PromiseBroken(id));
        }
        // While `member` can't be written, a whole repair may pass without a trace in that file.
        if self.doubt().is_none() && self.protocol.memory().lineage != self.saved().lineage {
            self.truth.is_repaired();
        }
        self.raft.take_events();
        self.raft.forget_time();
        self.protocol.outputs.events.clear();
        self.protocol.forget_time();
        let (promise, is_remembered) = (self.truth.promise, self.truth.is_remembered);
        let names_members = self.truth.names_members;
        let pack = |mut envelope: Envelope| {
            if !names_members {
                envelope.outline.others.clear();
            }
            if !is_remembered {
                envelope.stamp.promised = Default::default();
            }
            Packet { envelope, promise }
        };
        let envelopes = std::mem::take(&mut self.protocol.outputs.envelopes);
        Ok(envelopes.into_iter().map(pack).collect())
    }

    fn check(&self) -> Result<(), Violation> {
        // What it would put into a snapshot, and what it counts majorities in.
        let (applied, last) = (self.applied_index(), self.log.last_index());
        let used = [
            (applied, self.raft.membership_at(applied)),
            (last, self.raft.membership()),
        ];
        let is_wrong = |(index, used): (Index, &Membership)| {
            let logged = self.log.membership_at(index);
            used != logged.as_ref().unwrap_or(&self.config.membership)
        };
        if self.has_stale_read {
            Err(Violation::StaleRead(self.id()))
        } else if self.doubt().is_some() && !self.truth.explains_doubt() {
            Err(Violation::DoubtWithoutDamage(self.id()))
        } else if used.into_iter().any(is_wrong) {
            Err(Violation::WrongMembership(self.id()))
        } else {
            Ok(())
        }
    }

    fn handle(
        &mut self,
        input: Input,
        packets: &Pool<Packet>,
        backups: &Pool<Files>,
    ) -> Result<()> {
        let (raft, log) = (&mut self.raft, &self.log);
        let mut change = |change| raft.change_membership(change, 0, log).map(drop);
        // A request that is refused changes nothing, and so is no step.
        match input {
            Input::Add(id) => change(Change::AddLearner(id))?,
            Input::Promote(id) => change(Change::Promote(id))?,
            Input::Remove(id) => change(Change::Remove(id))?,
            Input::Propose => {
                let data = [self.config.id.0 as u8, self.starts as u8].into();
                raft.propose(EntryKind::Command, data, 0, log).map(drop)?;
            }
            Input::Read { committed } => raft.read_index(committed.into(), log).map(drop)?,
            Input::HandOver(id) => drop(raft.transfer_leadership(id)),
            Input::Silence if !raft.is_leader() => raft.expire_timer(),
            Input::Campaign if raft.is_leader() => {}
            Input::Silence | Input::Campaign => {
                raft.expire_timer();
                raft.tick(log, 0)?;
            }
            Input::Tick => self.tick()?,
            Input::Receive(packet) => self.receive(&packets[packet])?,
            Input::Write => self.write()?,
            Input::Save => self.save(),
            Input::Snapshot => self.save_snapshot(),
            Input::DropUnwritten => self.drop_unwritten(),
            Input::Restart | Input::Damage(_) | Input::AcceptLoss | Input::Rejoin => {
                self.restart(input, backups)?;
            }
        }
        Ok(())
    }

    fn restart(&mut self, input: Input, backups: &Pool<Files>) -> Result<()> {
        let (mut config, mut files) = ((*self.config).clone(), (*self.files).clone());
        let mut truth = self.truth.clone();
        let damage = match input {
            Input::Damage(damage) => Some(damage),
            Input::Rejoin => {
                config.membership = Membership::default();
                Some(Damage::Wipe)
            }
            Input::AcceptLoss => {
                files.memory.as_mut().expect("an open writes it").consent();
                None
            }
            _ => None,
        };
        let shown = damage.and_then(|damage| {
            truth.suffers(damage, &files);
            damage.strike(&mut files, backups)
        });
        *self = Member::start(config, files, shown, self.starts, truth)?;
        Ok(())
    }

    fn ask<T>(&mut self, call: impl FnOnce(&mut Protocol, &mut Context<'_>) -> T) -> T {
        // A new lineage. Each repair ends in a later term, or at a later index.
        let (term, index) = (self.raft.term().0, self.log.last_index().0);
        let lineage = (term << 8 | index) << 16 | (random(self.id(), self.starts) + 2);
        let mut context = Context {
            raft: &mut self.raft,
            log: &self.log,
            disk: &*self.files,
            random: &|| lineage,
        };
        call(&mut self.protocol, &mut context)
    }

    fn tick(&mut self) -> Result<()> {
        self.age_ticks = ELECTION_TICKS.min(self.age_ticks + 1);
        self.raft.skip_election();
        self.raft.tick(&self.log, 0)?;
        self.drain()?;
        self.ask(Protocol::tick)?;
        if !self.protocol.is_repairing() && !self.files.aside.is_empty() {
            Arc::make_mut(&mut self.files).aside.clear();
        }
        Ok(())
    }

    fn receive(&mut self, Packet { envelope, promise }: &Packet) -> Result<()> {
        if let Some(message) = self.ask(|protocol, cx| protocol.receive(envelope.clone(), cx))? {
            let checked = self.raft.check_message(&message, &self.log)?;
            // A server drops what it refuses. Within the fault model, `TwoLeaders` shows this cause.
            if checked.is_err_and(|why| why.0 == "the term has another leader") {
                return Ok(());
            }
            assert!(checked.is_ok(), "{}: {checked:?}", envelope.name());
            self.raft.step(message, &self.log, 0)?;
        }
        if self.protocol.accepts(envelope, &self.raft) {
            self.truth.told[place(envelope.sender())].raise_to(*promise);
        }
        Ok(())
    }

    fn save(&mut self) {
        if let Some(due) = self.due_save.take() {
            let (memory, told) = Arc::unwrap_or_clone(due);
            let before = self.saved();
            let is_repaired = before.doubt.is_some() && memory.doubt.is_none();
            let has_regained_votes = memory.forgiven.is_some() && memory.lineage != before.lineage;
            if has_regained_votes && std::mem::take(&mut self.truth.has_silent_loss) {
                // The repair goes on until the member has the entry that has cleared it.
                self.truth.is_damaged |= memory.doubt.is_some();
            }
            if is_repaired {
                self.truth.is_repaired();
            }
            let files = Arc::make_mut(&mut self.files);
            (files.memory, files.told) = (Some(memory), told);
        }
    }

    pub fn applied_index(&self) -> Index {
        self.raft.commit_index().min(self.raft.durable_index())
    }

    fn save_snapshot(&mut self) {
        let last_index = self.applied_index();
        if last_index >= self.log.first_index() && self.pieces.is_none() {
            let state = self.log.digests[..last_index.0 as usize].to_vec();
            let meta = SnapshotMeta {
                last_index,
                last_term: self.log.position(state.len()).term,
                membership: self.raft.membership_at(last_index).clone(),
            };
            let terms = self.raft.history.between(Index(0), last_index).starts;
            self.install(&meta, terms, &state);
            self.raft.snapshot_saved(last_index);
        }
    }

    fn install(&mut self, meta: &SnapshotMeta, terms: Vec<TermStart>, state: &[Digest]) -> bool {
        let durable = &mut Arc::make_mut(&mut self.files).log;
        durable.snapshot_terms = terms;
        durable.install(meta, state);
        self.log.install(meta, state)
    }
}

/// Different for each start of each member, and so are the next few numbers.
fn random(id: NodeId, starts: u64) -> u64 {
    starts << 8 | id.0 << 4
}
