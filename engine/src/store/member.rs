//! What a node that repairs itself needs of its store. `tasks/upkeep.rs` does the file operations.

use crate::shared::Shared;
use crate::shared::reserve::Loan;
use std::path::Path;
use std::sync::Arc;

use super::{Options, Report, SnapshotSource, Store, Upkeep};
use crate::dir::Dir;
use crate::entry::SnapshotMeta;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::ids::Index;
use crate::job::Job;
use crate::raft::history::TermStart;
use crate::repair::memory::Memory;
use crate::repair::{Doubt, aside};
use crate::{recovery, snapshot, tasks};

impl Store {
    /// With a `role`, as that member of a cluster: see `recovery/member.rs`.
    pub(crate) async fn open_as(
        host: Host,
        dir: &Path,
        options: Options,
        role: Option<recovery::Role>,
    ) -> Result<(Store, Report)> {
        let (shared, report) =
            recovery::open(host, dir, options, role, /* is_strict */ false).await?;
        let shared = Arc::new(shared);
        Ok((Store { shared }, report))
    }

    /// The background work of a node that repairs itself, for a host that steps the store's tasks on
    /// its own threads. One per store.
    pub fn upkeep(&self) -> Upkeep {
        Upkeep::new(self.shared.clone())
    }

    pub(crate) fn directory(&self) -> Dir {
        self.shared.dir.clone()
    }

    pub(crate) fn save_with_terms(
        &self,
        meta: SnapshotMeta,
        terms: Vec<TermStart>,
        data: Box<dyn SnapshotSource>,
    ) -> Job<Result<bool>> {
        let replaces_equal = false;
        tasks::save(self.shared.clone(), meta, terms, data, replaces_equal)
    }

    pub(crate) fn snapshot_terms(&self) -> Vec<TermStart> {
        let state = self.shared.state();
        state
            .snapshot
            .as_ref()
            .map_or_else(Vec::new, |it| it.terms().to_vec())
    }

    pub(crate) fn saved_memory(&self) -> Memory {
        self.shared.with_member(|member| member.saved.clone())
    }

    pub(crate) fn saved_doubt(&self) -> Option<Doubt> {
        self.shared.state().member.as_ref()?.saved.doubt
    }

    /// The greatest one that an open could find after a crash now.
    pub(crate) fn possible_doubt(&self) -> Option<Doubt> {
        let state = self.shared.state();
        let member = state.member.as_ref()?;
        member.saved.doubt.max(member.unsettled_doubt)
    }

    pub(crate) fn saved_commit(&self) -> Index {
        self.shared
            .with_member(|member| member.saved.promised.committed)
    }

    pub(crate) fn save_memory(&self, memory: &Memory) {
        let due = self.with_durable_index(memory.clone());
        self.shared.with_member(|member| {
            // Entries that the promise does not name can commit nothing, so they cause no save.
            let saved = Memory {
                durable_index: due.durable_index,
                ..member.saved.clone()
            };
            if member.due.is_some() || saved != due {
                member.due = Some(due);
            }
        });
    }

    /// The writer may have begun a segment since the caller has asked for the generation.
    fn with_durable_index(&self, mut memory: Memory) -> Memory {
        let state = self.shared.state();
        let is_last = state.live.last().map(|it| it.header.generation) == Some(memory.generation);
        memory.durable_index = if is_last {
            state.durable_index
        } else {
            Index(0)
        };
        memory
    }

    pub(crate) fn last_generation(&self) -> u64 {
        let state = self.shared.state();
        state
            .live
            .last()
            .map_or(0, |segment| segment.header.generation)
    }

    pub(crate) fn scrub_passes(&self) -> u64 {
        self.shared.with_member(|member| member.scrub_passes)
    }

    /// What the scrub has left unused is not saved up.
    pub(crate) fn allow_scrub(&self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.shared
            .with_member(|member| member.scrub_bytes = member.scrub_bytes.min(0) + bytes);
    }

    pub(crate) fn is_short_of_space(&self) -> bool {
        let state = self.shared.state();
        state.stalled.is_some() || state.space.is_tight
    }

    pub(crate) fn trim_aside(&self, bytes_max: u64) {
        self.shared.with_member(|member| {
            // What fits under one limit needs no second look.
            if member.has_aside && member.trimmed_to_bytes != Some(bytes_max) {
                member.trim_to_bytes = Some(bytes_max);
            }
        });
    }

    /// Makes the next open read everything.
    pub(crate) async fn mark_suspect(&self) -> Result<()> {
        mark_suspect(&self.shared).await
    }

    /// See `Node::prepare_repair`.
    pub(crate) fn prepare_repair(
        &self,
        cause: Error,
        memory: Memory,
        state: Option<(SnapshotMeta, Vec<TermStart>, Box<dyn SnapshotSource>)>,
    ) -> Job<Result<()>> {
        let shared = self.shared.clone();
        let memory = self.with_durable_index(memory);
        Job::new(async move {
            // Each part is worth trying even if an earlier one fails. A disk without a reserve may have no
            // room for the mark, but the promises need none.
            let marked = mark_suspect(&shared).await;
            let saved = tasks::votes::save_memory(&shared, &memory).await;
            // A writer that has met the damage itself has stopped the store.
            shared.state().check_not_poisoned()?;
            let restored = tasks::votes::restore_hard_state(&shared, memory.number).await;
            let restored = marked.and(saved).and(restored);
            let Some((meta, terms, data)) = state else {
                return restored;
            };
            let path = shared.dir.join(snapshot::NAME);
            // One failed read does not show that the file is damaged.
            let is_suspected = match &cause {
                Error::Corrupt { path: at, .. } | Error::Io { path: at, .. } => *at == path,
                _ => false,
            };
            if is_suspected && !recovery::is_snapshot_intact(&shared.dir).await? {
                aside::link(
                    &shared.dir,
                    &*shared.host.env,
                    snapshot::NAME,
                    memory.number,
                )
                .await;
            }
            tasks::save(shared, meta, terms, data, true)
                .await
                .and(restored)
        })
    }
}

/// The mark may borrow from the reserve. Otherwise a damaged member on a full disk would never begin its repair.
async fn mark_suspect(shared: &Arc<Shared>) -> Result<()> {
    let marked = recovery::mark_suspect(&shared.dir).await;
    let mut loan = Loan::new(shared);
    if loan.make_room_after(&marked).await? {
        return recovery::mark_suspect(&shared.dir).await;
    }
    marked
}
