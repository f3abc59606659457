//! One member of a test cluster: the Raft core, and a host for it with a log in memory. A batch
//! becomes durable only when the test calls `persist`. The core's decisions are reported to the
//! [`Oracle`], which checks Raft's invariants across members.

use std::collections::VecDeque;

use afterimage_engine::raft::{
    Body, Config, LogView, Message, Raft, ReadState, Ready, SnapshotPiece, SnapshotRead,
};
use afterimage_engine::rule::Rule;
use afterimage_engine::{
    Entry, EntryKind, HardState, Index, Membership, NodeId, Result as EngineResult, SnapshotMeta,
};

use crate::raft::image::Image;
use crate::raft::oracle::{Oracle, apply};

/// Bytes of a snapshot in one message.
const PIECE_BYTES: usize = 16;

struct Batch {
    /// The core's number for this batch, which `Raft::persisted` gets once it is durable.
    seq: u64,
    hard_state: Option<HardState>,
    entries: Vec<Entry>,
    /// Messages that may be sent only once the batch is durable.
    after_persist: Vec<Message>,
}

pub struct Member {
    pub id: NodeId,
    config: Config,
    /// `None` while it is down.
    pub raft: Option<Raft>,
    /// The storage as the core reads it, including batches that are not durable yet.
    pub view: Image,
    /// The durable storage, which survives a crash.
    pub disk: Image,
    /// The batches that are in `view` but not yet on `disk`, oldest first.
    queue: VecDeque<Batch>,
    pub applied: Index,
    /// The state machine: a hash of the applied entries.
    state: u64,
    /// The snapshot that is being received, with its data so far.
    install: Option<(SnapshotMeta, Vec<u8>)>,
}

/// What a call of the core leaves for the cluster to do.
#[derive(Default)]
pub struct Out {
    pub messages: Vec<Message>,
    /// A received piece of a snapshot. Pass it to `take_piece`. Then call `piece_stored`, or
    /// `finish_install` if it is the last one.
    pub piece: Option<SnapshotPiece>,
    pub reads: Vec<ReadState>,
    pub failed_reads: Vec<u64>,
}

impl Out {
    fn add(&mut self, later: Out) {
        self.messages.extend(later.messages);
        self.reads.extend(later.reads);
        self.failed_reads.extend(later.failed_reads);
        assert!(self.piece.is_none() || later.piece.is_none());
        self.piece = self.piece.take().or(later.piece);
    }
}

impl Member {
    pub fn new(config: Config) -> Self {
        Member {
            id: config.id,
            config,
            raft: None,
            view: Image::new(),
            disk: Image::new(),
            queue: VecDeque::new(),
            applied: Index(0),
            state: 0,
            install: None,
        }
    }

    pub fn core(&self) -> &Raft {
        self.raft.as_ref().expect("it is up")
    }

    pub fn is_leader(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::is_leader)
    }

    pub fn start(&mut self, entropy: u64) {
        self.view = self.disk.clone();
        let (hard_state, meta) = (self.disk.hard_state, self.disk.meta());
        let raft = Raft::new(self.config.clone(), hard_state, meta, &self.view, entropy);
        self.raft = Some(raft.unwrap());
        (self.applied, self.state) = match &self.disk.snapshot {
            Some((meta, data)) => (meta.last_index, snapshot_state(data).unwrap()),
            None => (Index(0), 0),
        };
    }

    /// The power fails. Batches that are not durable yet are lost.
    pub fn crash(&mut self, oracle: &mut Oracle) {
        oracle.crashed(self.id);
        self.queue.clear();
        self.raft = None;
        self.install = None;
    }

    fn write(&mut self, batch: &Batch, oracle: &mut Oracle) {
        if let Some(hard_state) = batch.hard_state {
            oracle.hard_state_written(self.id, hard_state);
            self.disk.hard_state = hard_state;
        }
        self.disk.append(&batch.entries);
    }

    /// Calls the core, then handles and checks its `Ready`.
    pub fn call<T>(
        &mut self,
        oracle: &mut Oracle,
        call: impl FnOnce(&mut Raft, &Image) -> EngineResult<T>,
    ) -> (T, Out) {
        let raft = self.raft.as_mut().expect("it is up");
        let old_commit = raft.commit_index();
        let answer = call(raft, &self.view).unwrap();
        let ready = raft.ready(&self.view).unwrap();
        let events = raft.take_events();
        let commit = raft.commit_index();
        assert!(old_commit <= commit && ready.commit == (old_commit < commit).then_some(commit));
        for event in &events {
            oracle.event(self.id, event, &self.view);
        }
        let out = self.handle(ready, old_commit, oracle);
        oracle.check_steps_down(self.id, self.core(), &self.view);
        (answer, out)
    }

    fn handle(&mut self, ready: Ready, old_commit: Index, oracle: &mut Oracle) -> Out {
        let mut out = Out {
            messages: ready.messages,
            piece: ready.snapshot_piece,
            reads: ready.reads,
            failed_reads: ready.failed_reads,
        };
        match ready.seq {
            None => {
                assert!(ready.hard_state.is_none() && ready.entries.is_empty());
                assert!(ready.after_persist.is_empty());
            }
            Some(seq) => {
                self.submit(&ready.entries, ready.hard_state, oracle);
                self.queue.push_back(Batch {
                    seq,
                    hard_state: ready.hard_state,
                    entries: ready.entries,
                    after_persist: ready.after_persist,
                });
            }
        }
        for message in &out.messages {
            oracle.check_message(message, &self.disk);
        }
        for read in ready.snapshot_reads {
            out.messages.push(self.read_snapshot(read));
        }
        self.check_durable();
        if let Some(commit) = ready.commit {
            oracle.commits(self.id, (old_commit, commit), &self.view);
        }
        self.apply(oracle);
        out
    }

    fn submit(&mut self, entries: &[Entry], hard_state: Option<HardState>, oracle: &mut Oracle) {
        if let Some(first) = entries.first() {
            assert!(!self.has_whole_snapshot(), "entries during an install");
            let prev = self.view.term(first.index.prev()).unwrap();
            oracle.appended(self.id, prev, entries);
            if self.is_leader() {
                self.check_change(first);
            }
        }
        self.view.hard_state = hard_state.unwrap_or(self.view.hard_state);
        self.view.append(entries);
        if !entries.is_empty() {
            self.check_membership();
        }
    }

    /// The membership in effect at `index`, preceded by the index at which it took effect.
    fn membership_at(&self, index: Index) -> (Index, Membership) {
        let initial = || (Index(0), self.config.membership.clone());
        self.view.membership_at(index).unwrap_or_else(initial)
    }

    /// The core's membership must be the newest one in its log.
    fn check_membership(&self) {
        let (_, logged) = self.membership_at(self.view.last_index());
        let in_use = self.core().membership();
        assert_eq!(*in_use, logged, "membership-as-logged: {}", self.id);
    }

    /// Checks that a leader changes the membership only after the previous change, and an entry of
    /// its own term, are committed.
    fn check_change(&self, entry: &Entry) {
        if entry.kind != EntryKind::Membership {
            return;
        }
        let (id, index) = (self.id, entry.index);
        let (previous, _) = self.membership_at(index.prev());
        let commit = self.core().commit_index();
        assert!(
            previous <= commit,
            "one-change-at-a-time: {id}: {previous}, then {index}"
        );
        let commit_term = self.view.term(commit).unwrap();
        assert_eq!(commit_term, entry.term, "changes-after-own-commit: {id}");
    }

    fn has_whole_snapshot(&self) -> bool {
        matches!(&self.install, Some((_, data)) if snapshot_state(data).is_some())
    }

    /// The entry at the core's durable index must be on `disk`, with the same term as in `view`.
    fn check_durable(&self) {
        let durable = self.core().durable_index();
        let (disk, view) = (self.disk.term(durable).ok(), self.view.term(durable).ok());
        if durable > self.disk.last_index() || disk != view {
            panic!(
                "acked-durable: {} claims {durable}: {disk:?}, {view:?}",
                self.id
            );
        }
    }

    fn apply(&mut self, oracle: &mut Oracle) {
        let upto = self.core().commit_index().min(self.core().durable_index());
        while self.applied < upto {
            self.applied = self.applied.next();
            self.state = apply(self.state, self.view.entry(self.applied).id());
            oracle.check_state(self.id, self.applied, self.state);
        }
    }

    /// Makes up to `count` of the oldest batches durable, and notifies the core.
    pub fn persist(&mut self, count: usize, oracle: &mut Oracle) -> Out {
        let mut out = Out::default();
        let mut done = None;
        for _ in 0..count.min(self.queue.len()) {
            let batch = self.queue.pop_front().unwrap();
            self.write(&batch, oracle);
            for message in &batch.after_persist {
                oracle.check_message(message, &self.disk);
            }
            out.messages.extend(batch.after_persist);
            done = Some(batch.seq);
        }
        if let Some(seq) = done {
            out.add(self.call(oracle, |raft, log| raft.persisted(seq, log)).1);
        }
        out
    }

    pub fn has_pending_batches(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Saves a snapshot of what is applied, and purges the entries before its last one.
    pub fn save_snapshot(&mut self) {
        let last_index = self.applied;
        if self.view.snapshot_index() >= last_index {
            return;
        }
        let membership = self.core().membership_at(last_index).clone();
        let (_, logged) = self.membership_at(last_index);
        assert_eq!(membership, logged, "snapshot-of-its-time: {}", self.id);
        let meta = SnapshotMeta {
            last_index,
            last_term: self.view.term(last_index).unwrap(),
            membership,
        };
        let data = snapshot_data(self.id, self.state);
        for image in [&mut self.view, &mut self.disk] {
            image.snapshot = Some((meta.clone(), data.clone()));
            image.purge_prefix(last_index);
        }
        self.raft.as_mut().unwrap().snapshot_saved(last_index);
    }

    fn read_snapshot(&self, read: SnapshotRead) -> Message {
        let (meta, data) = self.view.snapshot.as_ref().expect("the log was purged");
        // Start from offset 0 if the core names a replaced snapshot, or none yet (index 0).
        let current = meta.last_index == read.last_index;
        let from = if current { read.offset as usize } else { 0 };
        let upto = data.len().min(from + PIECE_BYTES);
        let body = Body::Snapshot {
            meta: meta.clone(),
            offset: from as u64,
            data: data[from..upto].to_vec(),
            done: upto == data.len(),
        };
        Message {
            from: self.id,
            to: read.to,
            term: read.term,
            body,
        }
    }

    /// Adds a piece to the snapshot that is being received.
    pub fn take_piece(&mut self, piece: &SnapshotPiece) {
        if piece.offset == 0 {
            self.install = Some((piece.meta.clone(), Vec::new()));
        }
        let (meta, data) = self.install.as_mut().expect("offset 0 comes first");
        assert_eq!((&*meta, data.len() as u64), (&piece.meta, piece.offset));
        data.extend_from_slice(&piece.data);
        assert_eq!(piece.done, snapshot_state(data).is_some());
    }

    /// Tells the core that a piece, not the last one, is stored.
    pub fn piece_stored(&mut self, oracle: &mut Oracle, piece: &SnapshotPiece) -> Out {
        let offset = piece.offset + piece.data.len() as u64;
        let (from, last) = (piece.from, piece.meta.last_index);
        let call = |raft: &mut Raft, _: &Image| {
            raft.snapshot_stored(from, last, offset);
            Ok(())
        };
        self.call(oracle, call).1
    }

    /// Installs the completely received snapshot, unless the member has one at least as new.
    pub fn finish_install(&mut self, oracle: &mut Oracle) -> Out {
        // Like the real store, write the queued batches first.
        let mut out = self.persist(usize::MAX, oracle);
        let (meta, data) = self.install.take().expect("a piece came");
        if self.view.snapshot_index() >= meta.last_index {
            let call = |raft: &mut Raft, _: &Image| {
                raft.snapshot_failed();
                Ok(())
            };
            out.add(self.call(oracle, call).1);
            return out;
        }
        let state = snapshot_state(&data).expect("the last piece came");
        oracle.check_state(self.id, meta.last_index, state);
        // The log stays if it has the snapshot's last entry, unless a test has broken that rule.
        let keeps_log = self.view.term(meta.last_index).ok() == Some(meta.last_term)
            && Rule::InstallsKeepALongerLog.is_kept();
        for image in [&mut self.view, &mut self.disk] {
            image.snapshot = Some((meta.clone(), data.clone()));
            if !keeps_log {
                image.discard(meta.last_index);
            }
        }
        if self.applied < meta.last_index {
            (self.applied, self.state) = (meta.last_index, state);
        }
        oracle.installs += 1;
        let call = |raft: &mut Raft, log: &Image| raft.snapshot_installed(&meta, keeps_log, log);
        out.add(self.call(oracle, call).1);
        self.check_membership();
        out
    }
}

/// A length byte, the state, and filler. The filler differs between members, so that a mixture of
/// two members' snapshots is detected.
fn snapshot_data(id: NodeId, state: u64) -> Vec<u8> {
    let length = 20 + 13 * id.0 as usize;
    let mut data = vec![length as u8];
    data.extend(state.to_le_bytes());
    data.resize(length, id.0 as u8);
    data
}

/// `None` while pieces are missing.
fn snapshot_state(data: &[u8]) -> Option<u64> {
    let (&length, rest) = data.split_first()?;
    if data.len() < usize::from(length) {
        return None;
    }
    let (state, filler) = rest.split_at(8);
    assert!(
        filler.iter().all(|&byte| byte == filler[0]),
        "a mixed snapshot"
    );
    assert_eq!(data.len(), 20 + 13 * usize::from(filler[0]));
    Some(u64::from_le_bytes(state.try_into().unwrap()))
}
