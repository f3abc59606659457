//! The episodes that cut the power.

use afterimage_disk::disk::{CrashPoint, Keep};
use afterimage_sim::generate::script::sends;
use afterimage_sim::plan::{Action, CountFrom, Milestone, Side, Target};

use super::episodes::{Episode, Episodes};
use crate::model::Fault;

impl Episodes {
    pub(super) fn blackout(&mut self) -> u64 {
        let milestone = if self.one_in(4) {
            sends("reply-unsynced")
        } else {
            Milestone::Commits
        };
        self.cut_after(milestone, self.cluster.nodes())
    }

    pub(super) fn cut_after_send(&mut self) -> u64 {
        let nodes = self.cluster.nodes();
        let kind = if nodes > 1 && self.one_in(2) {
            "data-unsynced"
        } else {
            "reply-unsynced"
        };
        let count = *self.rng.pick(&[0, nodes / 2, nodes / 2 + 1]);
        self.cut_after(sends(kind), count)
    }

    pub(super) fn cut_at_file_operation(&mut self) -> u64 {
        for target in self.one_or_all() {
            let (pattern, point) = (
                *self.rng.pick(&["*:?", "sync:?"]),
                *self.rng.pick(&CrashPoint::ALL),
            );
            self.arm_cut(target, pattern, 8, point, None);
        }
        self.wait_for(Milestone::Dies, 1, 1500);
        300
    }

    /// Renames are rare, so every node waits for one. A sync of the directory or the removal of an older
    /// file follows a rename, and relies on it.
    pub(super) fn cut_at_rename(&mut self) -> u64 {
        let pattern = *self.rng.pick(&["rename", "rename", "sync_dir", "unlink"]);
        let point = if self.one_in(5) {
            CrashPoint::Before
        } else {
            CrashPoint::After
        };
        for target in self.all_nodes() {
            self.arm_cut(target, pattern, 2, point, None);
        }
        self.wait_for(Milestone::Dies, 1, 3000);
        300
    }

    /// After a kill, the recovery finds unsynced data in the page cache, and may take it for durable.
    pub(super) fn cut_in_recovery(&mut self) -> u64 {
        let (target, down_ms) = (Target::Node(self.some_nodes(1)[0]), self.absence_ms());
        if self.may(Fault::Kill) && self.one_in(2) {
            self.push(Action::Kill { target, down_ms });
        } else {
            self.arm_cut(target, "sync", 2, CrashPoint::Mid, None);
        }
        let (nth_max, point) = (self.spread(2, 32), *self.rng.pick(&CrashPoint::ALL));
        self.arm_cut(target, "*", nth_max, point, Some(CountFrom::Recovery));
        down_ms + 600
    }

    /// Without a leader, the next thing that a node writes and sends is likely to be a vote.
    pub(super) fn cut_in_election(&mut self) -> u64 {
        if self.cluster.nodes() == 1 {
            return self.blackout();
        }
        let (down_ms, keep) = (self.spread(20, 3000), self.keep());
        self.cut_now(Target::Leader, down_ms, keep);
        self.at_ms += 50;
        let nth = self.rng.between(1, 4);
        self.wait_for(sends("data-unsynced"), nth, 3000);
        self.cut_now(Target::Any, 1, Some(Keep::default()));
        if self.may(Fault::Partition) {
            let (side, for_ms) = (Side::Nodes(self.some_nodes(1)), self.spread(1000, 6000));
            self.at_ms += self.spread(2, 200);
            return self.partition(side, for_ms, 0);
        }
        down_ms
    }

    pub(super) fn cut_last_copy(&mut self) -> u64 {
        let after_commit: Episode = |it| {
            let (target, keep) = (
                if it.one_in(2) {
                    Target::Leader
                } else {
                    Target::Follower(it.cluster.nodes() / 2)
                },
                it.keep(),
            );
            it.wait_for(Milestone::Commits, 1, 1000);
            it.cut_now(target, 100, keep);
            100
        };
        let strike = *self
            .rng
            .pick(&[after_commit, after_commit, Self::cut_at_rename]);
        self.last_copy(
            |it, target, down_ms| it.cut_now(target, down_ms, None),
            strike,
        )
    }
}
