//! What a follower does with its leader's log (Raft thesis, 3.5).
//!
//! It compares the leader's entries with its own, replaces those that differ, and acknowledges what
//! is durable. A `rule!` is always true in production: see `rule.rs`.

#[cfg(test)]
mod tests;

use super::core::{Raft, State};
use super::{Body, LogView};
use crate::defensive::defensive;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::ids::{Index, NodeId, Term};
use crate::rule::rule;
use crate::sometimes::sometimes;

impl Raft {
    pub(super) fn on_append(
        &mut self,
        from: NodeId,
        prev_index: Index,
        prev_term: Term,
        leader_commit: Index,
        entries: Vec<Entry>,
        log: &dyn LogView,
    ) -> Result<()> {
        self.follow(from);
        // The snapshot may replace the log at any moment. The leader retries after a heartbeat.
        if self.is_finishing_install() {
            sometimes!(AppendDuringInstall);
            return Ok(());
        }
        if !self.matches(prev_index, prev_term, log)? {
            return self.reject(from, prev_index, prev_term, log);
        }
        let last_new = prev_index + entries.len() as u64;
        defensive!(
            "append-ends-before-verified",
            last_new < self.verified_index
        );
        let fresh = self.skip_known(&entries, log)?;
        self.append(fresh, log)?;
        self.verified_index = self.verified_index.max(last_new);
        let commit_limit = if rule!(FollowersCommitWhatWasCompared) {
            // Past the message's entries, this log may have stale ones that must not be committed.
            last_new
        } else {
            self.view(log).last_index()
        };
        self.commit_to(leader_commit.min(commit_limit), log)?;
        if last_new <= self.acknowledgeable_index() || self.answers_early() {
            self.acknowledge(from);
        }
        // Otherwise it is acknowledged once it is durable: see `acknowledge_progress`.
        Ok(())
    }

    pub(super) fn on_heartbeat(
        &mut self,
        from: NodeId,
        commit: Index,
        round: u64,
        log: &dyn LogView,
    ) -> Result<()> {
        self.follow(from);
        defensive!(
            "heartbeat-commit-beyond-durable",
            commit > self.durable_index()
        );
        // The leader caps `commit` at what this node has acknowledged, so the logs match up to it.
        // The `min` keeps it within this log even if acknowledged entries were lost.
        self.commit_to(commit.min(self.durable_index()), log)?;
        self.send(from, Body::HeartbeatReply { round });
        Ok(())
    }

    /// For a host whose log has no space: drops the entries that are neither durable nor committed,
    /// if a term or the leader's snapshot waits behind them, or a vote soon may. That is safe because a
    /// crash may do the same. Returns the first of them, from which the host must truncate `log`.
    pub(crate) fn drop_unwritten(
        &mut self,
        log: &dyn LogView,
        holds_up_install: bool,
    ) -> Option<Index> {
        let from = self.durable_index().max(self.commit_index).next();
        let holds_up_vote = self.durability.hard_state_waits_for().is_some() || !self.is_in_lease();
        // A member in doubt does not vote, and its repair counts on the entries that it has fetched.
        let is_in_the_way =
            (holds_up_vote && self.doubt.is_none()) || (holds_up_install && self.is_in_lease());
        if from > log.last_index() || !is_in_the_way || self.is_leader() {
            return None;
        }
        assert!(self.fresh.is_empty(), "the host has all entries");
        if matches!(self.state, State::Candidate(_)) {
            // It has asked for votes with the longer log.
            self.become_follower(self.term(), None, None);
        }
        self.durability.truncate_suffix(from);
        self.members.truncate_suffix(from);
        self.history.truncate_suffix(from);
        self.verified_index = self.verified_index.min(from.prev());
        self.term_from = self.term_from.filter(|first| *first < from);
        self.report_membership();
        Some(from)
    }

    /// Whether this node's log equals the leader's up to `prev_index`.
    fn matches(&self, prev_index: Index, prev_term: Term, log: &dyn LogView) -> Result<bool> {
        // Every leader has all committed entries. So if the entry at `prev_index` was purged
        // here, that is not a conflict (openraft #511).
        if prev_index <= self.commit_index {
            return Ok(true);
        }
        Ok(self.view(log).term_if_present(prev_index)? == Some(prev_term))
    }

    /// The part of `entries` that isn't in this node's log yet. Its first entry may contradict an
    /// existing one.
    fn skip_known<'a>(&self, entries: &'a [Entry], log: &dyn LogView) -> Result<&'a [Entry]> {
        let view = self.view(log);
        for (known, entry) in entries.iter().enumerate() {
            let in_snapshot = entry.index < view.first_index() && entry.index <= self.commit_index;
            defensive!("appended-entry-in-snapshot", in_snapshot);
            let differs = if in_snapshot {
                // Committed, so it equals the leader's. Only a planted bug sees a conflict.
                !rule!(CoveredEntriesNeverConflict)
            } else {
                match view.term_if_present(entry.index) {
                    // A cleaner on another thread has purged it since the check above.
                    Err(Error::Purged { .. }) if entry.index <= self.commit_index => {
                        defensive!("entry-purged-while-compared");
                        false
                    }
                    term => term? != Some(entry.term),
                }
            };
            if differs {
                assert!(
                    entry.index > self.commit_index && entry.index > self.verified_index,
                    "entry {} of term {} contradicts what is committed or verified",
                    entry.index,
                    entry.term
                );
                return Ok(&entries[known..]);
            }
        }
        Ok(&[])
    }

    fn reject(
        &mut self,
        leader: NodeId,
        prev_index: Index,
        prev_term: Term,
        log: &dyn LogView,
    ) -> Result<()> {
        let view = self.view(log);
        let from = prev_index.min(view.last_index());
        // The hint tells the leader where to retry. It skips entries with terms above `prev_term`:
        // the leader's log has no such terms up to `prev_index`.
        let hint_index = view.last_not_above(from, self.commit_index, prev_term)?;
        let hint_term = view.term(hint_index)?;
        let body = Body::AppendRejected {
            prev_index,
            hint_index,
            hint_term,
        };
        self.send(leader, body);
        Ok(())
    }

    /// The log is known to equal the leader's up to here: an `Append` of this term proved it
    /// (`verified_index`), or it is committed.
    pub(crate) fn matched_index(&self) -> Index {
        self.verified_index.max(self.commit_index)
    }

    /// The leader may rely on the log up to here: it equals the leader's, and it is durable.
    pub(super) fn acknowledgeable_index(&self) -> Index {
        if rule!(FollowersAcknowledgeWhatIsDurable) {
            self.matched_index().min(self.durable_index())
        } else {
            self.matched_index()
        }
    }

    pub(super) fn acknowledge(&mut self, leader: NodeId) {
        let match_index = self.acknowledgeable_index();
        self.acked_index = self.acked_index.max(match_index);
        self.send(leader, Body::AppendAccepted { match_index });
    }

    /// Tells the leader if more has become durable.
    pub(super) fn acknowledge_progress(&mut self) {
        if let (State::Follower, Some(leader)) = (&self.state, self.leader)
            && self.acknowledgeable_index() > self.acked_index
        {
            self.acknowledge(leader);
        }
    }
}
