//! What any member does with its own state: reads, and snapshots on demand.

use afterimage_engine::Result;
use afterimage_engine::raft::LogView;

use super::{Caller, Core, Turn};
use crate::activity::Doing;
use crate::call::{Answer, STALE_INDEX};
use crate::{Index, lock};

impl Core {
    /// The leader's part of a follower's read (Raft thesis, 6.4).
    pub(super) fn read_index(&mut self, mut caller: Caller) -> Result<()> {
        if self.node.is_leader() {
            let (commit, store) = (self.node.commit_index(), self.node.store());
            // Until it has committed an entry of its own, any entry of its log may be committed.
            let is_own = store.term(commit)? == self.node.term();
            caller.read_index = Some(if is_own { commit } else { store.last_index() });
            self.confirmations.add(caller);
        } else {
            drop(caller.send(self.shared.redirect(self.node.leader())));
        }
        Ok(())
    }

    pub(super) fn read_after(&mut self, index: Index, query: Vec<u8>, mut caller: Caller) {
        if let Some(why) = self.why_no_reads().or_else(|| self.why_not_at(index)) {
            drop(caller.send(Answer::Elsewhere(why)));
            return;
        }
        let turn = match index {
            Index(STALE_INDEX) => Turn::StaleReads,
            _ => Turn::Reads,
        };
        caller.query = Some(query);
        lock(&self.queries).add(turn, caller);
    }

    fn why_not_at(&self, index: Index) -> Option<String> {
        if self.node.is_removed() {
            return Some("it was removed from the cluster".to_owned());
        }
        (self.node.applied_index() < index).then(|| format!("it has not applied entry {index}"))
    }

    pub(super) fn snapshot(&mut self, covering: Index) -> Answer {
        if let Some(why) = self.distrust() {
            return Answer::Elsewhere(why);
        }
        let wanted = match covering {
            Index(0) => self.node.applied_index().max(Index(1)),
            index => index,
        };
        let saved = self.node.store().status().snapshot_index;
        if saved >= wanted {
            return Answer::Index(saved.0);
        }
        let failure = self.save_failure.take();
        let stalled = || match self.blocks_save() {
            Some(doing) => Some(format!("{doing} does not return")),
            None => (self.node.is_disk_stalled()).then(|| "its disk is full or hangs".to_owned()),
        };
        if let Some(why) = failure.or_else(stalled).or_else(|| self.why_not_at(wanted)) {
            return Answer::Elsewhere(format!("the snapshot is not saved: {why}"));
        }
        self.node.request_snapshot(wanted);
        Answer::Saving(wanted.0)
    }

    fn blocks_save(&self) -> Option<Doing> {
        let (config, activities) = (&self.shared.config, &self.shared.activities);
        let machine = match activities.machine.lasting(config.machine_ticks()) {
            Some(Doing::Call(_)) => activities.machine.lasting(config.whole_state_ticks()),
            doing => doing,
        };
        machine.or(activities.save.lasting(config.whole_state_ticks()))
    }

    pub fn end_save(&mut self, result: Result<bool>) -> Result<()> {
        let failure = result
            .as_ref()
            .err()
            .filter(|_| self.node.is_snapshot_requested());
        self.save_failure = failure.map(ToString::to_string);
        self.node.end_save(result).map(drop)
    }
}
