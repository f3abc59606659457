//! Keeps a follower's slow state machine from holding up the commits.
//!
//! A follower whose backlog was full lacks committed entries, and takes them only as fast as it
//! applies. When a commit waits for such a follower, the leader tells it that it is *needed*, and the
//! follower takes the log at once.

use std::collections::BTreeMap;

use afterimage_engine::Result;
use afterimage_engine::rule::Rule;

use super::Core;
use crate::NodeId;
use crate::config::ELECTION_TICKS;

/// Until which tick each follower is told that it is needed.
pub(super) type Needed = BTreeMap<NodeId, u64>;

impl Core {
    /// Call it at each tick.
    pub(super) fn review_need(&mut self) -> Result<()> {
        let node = &self.node;
        if node.is_leader() && self.commit_time.so_far() >= self.shared.config.election_timeout {
            let lacks_commits = |id: &&NodeId| {
                (node.progress(**id)).is_some_and(|peer| peer.match_index < node.commit_index())
            };
            // It lasts beyond the commit, or the last entries would fill the backlog again.
            let until = self.ticks + u64::from(ELECTION_TICKS);
            let behind = node.membership().voters.iter().filter(lacks_commits);
            self.needed.extend(behind.map(|id| (*id, until)));
        }
        self.needed.retain(|_, until| self.ticks < *until);
        let headways = &self.shared.headways;
        headways.set_needed(self.needed.keys().copied().collect());
        if headways.take_is_needed() && Rule::NeededFollowersTakeTheLog.is_kept() {
            self.node.forgive_backlog()?;
        }
        Ok(())
    }
}
