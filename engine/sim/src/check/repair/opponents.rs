//! A fork somewhere in the cluster excuses nothing. A member may ignore only a peer whose own log
//! contradicts the member's, an *opponent*, and may stop for good only if opponents outnumber it.

use std::collections::BTreeMap;

use afterimage_engine::NodeId;
use afterimage_sim::verdict::RuleId;

use super::{Judged, RepairCheck, breaks};

/// A peer counts as running for this many election timeouts after its last message.
const RUNNING_TIMEOUTS: u64 = 4;
const SHORT_RUNS_MAX: u32 = 16;

#[derive(Clone, Default)]
pub(super) struct Opponents {
    /// Those that the member's present incarnation has heard.
    pub heard: BTreeMap<NodeId, LastHeard>,
    /// Files that the member has set aside may hold entries of any log that it ever had.
    pub has_files_aside: bool,
    /// The last incarnation that has rightly stopped for good.
    stopped_in: Option<u64>,
    /// Its last incarnations in a row, on one disk, that have ended before they were well known.
    pub short_runs: u32,
}

#[derive(Clone, Copy)]
pub(super) struct LastHeard {
    incarnation: u64,
    /// On the clock of the member that has heard the opponent.
    tick: u64,
}

impl RepairCheck {
    /// Whether this incarnation of `peer` may have another history than the member has now.
    pub fn is_opponent(&self, id: NodeId, peer: NodeId, incarnation: u64) -> bool {
        let Some(member) = self.members.get(&id) else {
            return false;
        };
        if (member.opponents.heard.get(&peer)).is_some_and(|last| last.incarnation == incarnation) {
            return true;
        }
        if !self.is_loss_accepted && !self.members.values().any(|any| any.has_gone_back) {
            return false;
        }
        let ends = |id: NodeId, last: u64| {
            let keeps_old_logs =
                (self.members.get(&id)).is_some_and(|it| it.opponents.has_files_aside);
            self.forks
                .ends_of(id, if keeps_old_logs { 0 } else { last }..=last)
        };
        let theirs = ends(peer, incarnation);
        (ends(id, member.incarnation).into_iter()).any(|own| {
            theirs
                .iter()
                .any(|other| self.forks.may_contradict(own, *other))
        })
    }

    pub fn has_rightly_stopped(&self, id: NodeId) -> bool {
        (self.members.get(&id)).is_some_and(|member| member.opponents.stopped_in.is_some())
    }

    /// Whether the member's present incarnation has rightly decided to stop for good.
    pub fn is_stopping(&self, id: NodeId) -> bool {
        (self.members.get(&id)).is_some_and(|it| it.opponents.stopped_in == Some(it.incarnation))
    }

    /// Whether the member has run for so long that its peers must know this incarnation. A member
    /// that never runs so long is not excused for ever.
    pub fn is_well_known(&self, id: NodeId) -> bool {
        let short_runs = (self.members.get(&id)).map_or(0, |it| it.opponents.short_runs);
        self.has_run_long(id) || short_runs >= SHORT_RUNS_MAX
    }

    fn has_run_long(&self, id: NodeId) -> bool {
        self.ticks(id) > RUNNING_TIMEOUTS * self.timeout_ticks
    }

    /// Call this before the member starts again.
    pub(super) fn count_run(&mut self, id: NodeId) {
        let is_long = self.has_run_long(id);
        let short_runs = &mut self.member(id).opponents.short_runs;
        *short_runs = if is_long { 0 } else { *short_runs + 1 };
    }

    pub(super) fn drops_message(&mut self, id: NodeId, from: NodeId, incarnation: u64) {
        if self.is_opponent(id, from, incarnation) {
            let tick = self.ticks(id);
            (self.member(id).opponents.heard).insert(from, LastHeard { incarnation, tick });
        }
    }

    pub(super) fn ignores(&mut self, id: NodeId, peer: NodeId) -> Judged {
        if self.member(id).opponents.heard.contains_key(&peer) {
            return Ok(());
        }
        let how = format!("it ignores n{peer}, although the two have one history");
        breaks(RuleId::IgnoringExplained, how)
    }

    pub(super) fn stops_for_good(&mut self, id: NodeId, voters: usize) -> Judged {
        let since = self
            .ticks(id)
            .saturating_sub(RUNNING_TIMEOUTS * self.timeout_ticks);
        let member = self.member(id);
        let opponents = &mut member.opponents;
        let running = opponents
            .heard
            .values()
            .filter(|last| last.tick >= since)
            .count();
        if 2 * running > voters {
            opponents.stopped_in = Some(member.incarnation);
            return Ok(());
        }
        let how = format!(
            "it stops for good; voters: {voters}, running peers of another history: {running}"
        );
        breaks(RuleId::StopExplained, how)
    }
}

#[test]
fn only_the_incarnation_that_rightly_stops_is_stopping() {
    let is_stopping = |voters, restarts| {
        let (mut check, id) = (RepairCheck::new(1), NodeId(1));
        let heard = LastHeard {
            incarnation: 1,
            tick: 0,
        };
        check.member(id).opponents.heard.insert(NodeId(2), heard);
        assert_eq!(check.stops_for_good(id, voters).is_ok(), voters == 1);
        check.member(id).incarnation += restarts;
        check.is_stopping(id)
    };
    assert!(is_stopping(1, 0) && !is_stopping(1, 1) && !is_stopping(3, 0));
}

#[test]
fn a_member_that_keeps_restarting_on_one_disk_is_well_known() {
    let (mut check, id) = (RepairCheck::new(1), NodeId(1));
    for _ in 0..SHORT_RUNS_MAX {
        assert!(!check.is_well_known(id));
        check.count_run(id);
    }
    assert!(check.is_well_known(id));
    check.goes_back(id, 0);
    assert!(!check.is_well_known(id));
}
