//! Does with a member's store what its node does, for the simulation of one store without a node.

use std::path::Path;

use super::{Options, Report, SnapshotSource, Store};
use crate::entry::SnapshotMeta;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::ids::{Index, NodeId};
use crate::job::Job;
use crate::recovery::Role;
use crate::repair::Doubt;
use crate::repair::memory::Memory;

/// The store of a node with `repair_itself` and `follow_space`.
pub struct MemberStore<'a>(pub &'a Store);

impl MemberStore<'_> {
    pub async fn open(
        host: Host,
        dir: &Path,
        options: Options,
        id: NodeId,
        began_alone: bool,
        snapshot_bytes: u64,
    ) -> Result<(Store, Report)> {
        let role = Some(Role {
            id,
            began_alone,
            founds: true,
        });
        let (store, report) = Store::open_as(host, dir, options, role).await?;
        store.follow_space(snapshot_bytes).await;
        Ok((store, report))
    }

    /// As a node does that lends its reads.
    pub fn remember_terms(&self) -> Result<()> {
        self.0.remember_terms()
    }

    /// As a node does at each tick.
    pub fn review_space(&self, applied: Index) {
        self.0.review_space(applied, /* is_saving */ false);
    }

    /// Gives the upkeep the files that were set aside to trim.
    pub fn trim_aside(&self, bytes_max: u64) {
        self.0.trim_aside(bytes_max);
    }

    pub fn doubt(&self) -> Option<Doubt> {
        self.0.saved_doubt()
    }

    /// Gives the upkeep the file `member` to save. All that the store was given must be durable.
    pub fn remember(&self, committed: Index) {
        self.0.save_memory(&self.memory(committed));
    }

    fn memory(&self, committed: Index) -> Memory {
        let mut memory = self.0.saved_memory();
        // A poisoned store may have been given a term that never became durable.
        if !self.0.is_poisoned() {
            memory.promised.term = self.0.hard_state().term;
        }
        memory.promised.committed = committed.min(self.0.durable_index());
        memory.generation = self.0.last_generation();
        memory
    }

    /// Lets the upkeep read this much. Returns the number of its complete passes so far.
    pub fn scrub(&self, bytes: u64) -> u64 {
        self.0.allow_scrub(bytes);
        self.0.scrub_passes()
    }

    /// See `Node::prepare_repair`.
    pub fn prepare_repair(
        &self,
        cause: Error,
        committed: Index,
        state: Option<(SnapshotMeta, Box<dyn SnapshotSource>)>,
    ) -> Job<Result<()>> {
        (self.0).prepare_repair(
            cause,
            self.memory(committed),
            state.map(|(meta, data)| (meta, Vec::new(), data)),
        )
    }
}
