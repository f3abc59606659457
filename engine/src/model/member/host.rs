//! Carries out what the core and the protocol ask for, in the order of `node/ready.rs`.

use crate::ids::Index;
use std::sync::Arc;

use super::Member;
use crate::entry::{Entry, HardState, SnapshotMeta};
use crate::error::Result;
use crate::model::disk::Digest;
use crate::raft::{Body, Message, Ready, SnapshotPiece, SnapshotRead};
use crate::repair::Position;
use crate::repair::protocol::Protocol;

/// The state of two entries.
const PIECE_BYTES: usize = 8;

/// Each becomes durable as a whole, and in order.
#[derive(Clone, Hash)]
pub(super) enum Write {
    Batch {
        seq: u64,
        /// It becomes durable first.
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
        after_persist: Vec<Message>,
    },
    Install(SnapshotMeta),
    Truncate(Index),
}

impl Member {
    pub(super) fn drain(&mut self) -> Result<()> {
        loop {
            let ready = self.raft.ready(&self.log)?;
            if ready == Ready::default() {
                break;
            }
            self.handle_ready(ready);
        }
        let memory = self.ask(|protocol, cx| protocol.review(cx).map(Option::<&_>::cloned))?;
        if let Some(memory) = memory.filter(|it| self.has_save() || it != self.saved()) {
            self.due_save = Some(Arc::new((memory, self.truth.told)));
        }
        while let Some(read) = self.protocol.outputs.snapshot_reads.pop() {
            self.protocol.send_piece(self.read_piece(&read), &self.raft);
        }
        let is_installing = self.writes.iter().any(|it| matches!(it, Write::Install(_)));
        let goes_on = is_installing || self.raft.is_fetching_snapshot();
        let is_outdated = |(term, _): &mut _| *term < self.raft.term() && !goes_on;
        if self.pieces.take_if(is_outdated).is_some() {
            self.raft.snapshot_failed();
        }
        Ok(())
    }

    fn handle_ready(&mut self, ready: Ready) {
        if let Some(seq) = ready.seq {
            self.log.append(&ready.entries);
            self.writes.push_back(Write::Batch {
                seq,
                hard_state: ready.hard_state,
                entries: ready.entries,
                after_persist: ready.after_persist,
            });
        }
        for message in ready.messages {
            self.send(message);
        }
        for read in &ready.snapshot_reads {
            self.send(self.read_piece(read));
        }
        // The context is the number of entries that were committed when the read was asked.
        self.has_stale_read |= ready.reads.iter().any(|read| read.index.0 < read.context);
        if let Some(piece) = ready.snapshot_piece {
            self.take_piece(piece);
        }
    }

    fn send(&mut self, message: Message) {
        match message.body {
            Body::AppendAccepted { match_index } if message.term == self.raft.term() => {
                let entry = self.log.position(match_index.0 as usize);
                self.truth.promises(message.term, entry);
            }
            Body::Vote { .. } | Body::VoteReply { granted: true } => {
                self.truth.promises(message.term, Position::default());
            }
            _ => {}
        }
        self.protocol.send(message, &self.raft);
    }

    pub(super) fn write(&mut self) -> Result<()> {
        let files = Arc::make_mut(&mut self.files);
        if let Some(Write::Batch {
            hard_state,
            entries,
            ..
        }) = self.writes.front_mut()
            && let Some(written) = hard_state.take()
        {
            files.hard_state = written;
            if !entries.is_empty() {
                return Ok(());
            }
        }
        match self.writes.pop_front() {
            None => return Ok(()),
            Some(Write::Batch {
                seq,
                entries,
                after_persist,
                ..
            }) => {
                files.log.append(&entries);
                let term = self.raft.term();
                for message in after_persist.into_iter().filter(|it| it.term >= term) {
                    self.send(message);
                }
                if self.raft.is_leader() {
                    self.truth.promises(term, self.files.log.end());
                }
                self.raft.persisted(seq, &self.log)?;
            }
            Some(Write::Truncate(from)) => drop(files.log.cut(from)),
            Some(Write::Install(meta)) => {
                let (_, data) = self.pieces.take().expect("all have arrived");
                let words = data.as_chunks().0.iter();
                let state = Vec::from_iter(words.map(|word| Digest(u32::from_le_bytes(*word))));
                let kept_suffix = self.install(&meta, self.raft.offered_terms.clone(), &state);
                return self.raft.snapshot_installed(&meta, kept_suffix, &self.log);
            }
        }
        self.drain()?;
        if self.writes.is_empty() {
            self.ask(Protocol::fetch)?;
        }
        Ok(())
    }

    /// As a node does whose log is full. The writer skips the dropped entries.
    pub(super) fn drop_unwritten(&mut self) {
        if self.pieces.is_some() {
            return;
        }
        let Some(from) = self
            .raft
            .drop_unwritten(&self.log, /* holds_up_install */ true)
        else {
            return;
        };
        self.log.cut(from);
        for write in &mut self.writes {
            if let Write::Batch { entries, .. } = write {
                entries.retain(|entry| entry.index < from);
            }
        }
        self.writes.push_back(Write::Truncate(from));
    }

    fn read_piece(&self, read: &SnapshotRead) -> Message {
        let meta = self.log.snapshot.clone().expect("it is read");
        let state = &self.log.digests[..self.log.covered()];
        let all = Vec::from_iter(state.iter().flat_map(|digest| digest.0.to_le_bytes()));
        let is_current = meta.last_index == read.last_index;
        let offset = if is_current { read.offset } else { 0 };
        let rest = &all[offset as usize..];
        Message {
            from: self.id(),
            to: read.to,
            term: read.term,
            body: Body::Snapshot {
                meta,
                offset,
                data: rest[..rest.len().min(PIECE_BYTES)].to_vec(),
                done: rest.len() <= PIECE_BYTES,
            },
        }
    }

    fn take_piece(&mut self, piece: SnapshotPiece) {
        if piece.offset == 0 {
            self.pieces = Some((self.raft.term(), Vec::new()));
        }
        let (_, data) = self.pieces.as_mut().expect("the first piece has come");
        data.extend(piece.data);
        if piece.done {
            self.writes.push_back(Write::Install(piece.meta));
        } else {
            let (last_index, offset) = (piece.meta.last_index, data.len() as u64);
            self.raft.snapshot_stored(piece.from, last_index, offset);
        }
    }
}
