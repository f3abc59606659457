//! The records from which availability is checked: the faults that each server and link suffers,
//! and how far each server has come, by its own events.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::time::Duration;

pub use afterimage_disk::health::Ailment;
use afterimage_disk::health::HealthRecord;

use super::machine_faults::MachineFault;
use super::world::now;
use crate::engine::{Event, Phase};
use crate::{Index, Membership, NodeId, Role, Term};

#[derive(Default)]
pub struct Health {
    pub members: BTreeMap<NodeId, Member>,
    pub faults: HealthRecord<NodeId>,
    /// Each rise of the cluster's commit index.
    commits: Vec<(Duration, Index)>,
    /// When an operator's call last began or ended.
    pub operated_at: Option<Duration>,
}

#[derive(Default)]
pub struct Member {
    /// What the next call of its state machine suffers.
    pub machine_fault: Option<MachineFault>,
    /// The version of the program for its next start. Each has other canonical bytes.
    pub version: u32,
    /// When it was last seen far behind the cluster.
    pub behind_at: Duration,
    /// When it was last seen close to the cluster.
    pub close_at: Duration,
    /// When it was last seen as a member, or aware that it is none.
    pub informed_at: Duration,
    pub process: Process,
}

/// What a server has reported since it was started.
#[derive(Default)]
pub struct Process {
    pub opened_at: Option<Duration>,
    pub leads_since: Option<Duration>,
    pub term: Term,
    pub durable: Index,
    pub commit: Index,
    pub applied: Index,
    /// Each rise of `applied`.
    applies: Vec<(Duration, Index)>,
    pub membership: (Index, Membership),
    pub installs: u64,
    pub is_out_of_space: bool,
    /// Since when its state machine hangs for good.
    pub hung_at: Option<Duration>,
    /// The end of a call that takes longer than its `machine_timeout`, or of such a lag.
    pub overdue_until: Duration,
}

impl Process {
    pub fn applied_at(&self, time: Duration) -> Index {
        index_at(&self.applies, time)
    }
}

fn index_at(rises: &[(Duration, Index)], time: Duration) -> Index {
    let count = rises.partition_point(|(at, _)| *at <= time);
    rises[..count].last().map_or(Index(0), |last| last.1)
}

/// Servers that are healthy, and linked pairwise in both directions.
pub struct Group {
    pub ids: Vec<NodeId>,
    pub since: Duration,
}

impl Health {
    pub fn member(&mut self, id: NodeId) -> &mut Member {
        self.members.entry(id).or_default()
    }

    pub fn afflict(&mut self, id: NodeId, ailment: Ailment) {
        self.faults.afflict(id, ailment, now());
    }

    pub fn cure(&mut self, id: NodeId, ailment: Ailment) {
        self.faults.cure(id, ailment, now());
    }

    /// A fault that is over at once, such as a failed sync.
    pub fn trouble(&mut self, id: NodeId) {
        self.faults.trouble(id, now());
    }

    pub fn set_link(&mut self, from: NodeId, to: NodeId, is_cut: bool) {
        self.faults.set_link((from, to), is_cut, now());
    }

    pub fn has(&self, id: NodeId, ailment: Ailment) -> bool {
        self.faults.ailing_since(id, ailment).is_some()
    }

    pub fn observe(&mut self, id: NodeId, event: &Event) {
        let commit = self.commit_index();
        let process = &mut self.members.entry(id).or_default().process;
        match event {
            Event::Recovered(report) => {
                process.opened_at = Some(now());
                (process.term, process.durable) = (report.hard_state.term, report.last_index);
            }
            Event::RoleChanged { term, role, .. } => {
                process.term = *term;
                process.leads_since = (*role == Role::Leader).then(now);
            }
            Event::Durable { index } => {
                (process.durable, process.is_out_of_space) = (*index, false);
            }
            Event::SnapshotInstalled {
                meta,
                kept_suffix: false,
            } => process.durable = meta.last_index,
            Event::Stalled => process.is_out_of_space = true,
            Event::Committed { index, .. } => {
                process.commit = *index;
                if *index > commit {
                    self.commits.push((now(), *index));
                }
            }
            Event::Applied { entry } => {
                process.applied = entry.index;
                process.applies.push((now(), entry.index));
            }
            Event::Restored { last_index, .. } => process.applied = *last_index,
            Event::MembershipChanged { index, membership } => {
                process.membership = (*index, membership.clone());
            }
            Event::Begin(Phase::SnapshotInstall) => process.installs += 1,
            _ => {}
        }
    }

    pub fn commit_index(&self) -> Index {
        self.commits.last().map_or(Index(0), |(_, index)| *index)
    }

    pub fn commit_index_at(&self, time: Duration) -> Index {
        index_at(&self.commits, time)
    }

    /// The running server that leads in the highest term, and since when.
    pub fn leader(&self) -> Option<(NodeId, Duration)> {
        let running = (self.members.iter()).filter(|(id, _)| !self.has(**id, Ailment::Down));
        let leaders =
            running.filter_map(|(id, m)| Some((m.process.term, *id, m.process.leads_since?)));
        leaders.max().map(|(_, id, since)| (id, since))
    }

    /// Since when these servers have been a [`Group`].
    pub fn since(&self, ids: &[NodeId]) -> Option<Duration> {
        self.faults.healthy_since(ids)
    }

    /// The oldest group that has `with`, and a majority of the committed voters and of each change
    /// that may still be committed.
    pub fn majority(&self, committed: &(Index, Membership), with: &[NodeId]) -> Option<Group> {
        self.majorities(committed, with)
            .into_iter()
            .min_by_key(|group| group.since)
    }

    pub fn majorities(&self, committed: &(Index, Membership), with: &[NodeId]) -> Vec<Group> {
        let known = self.members.values().map(|m| &m.process.membership);
        let open = known.filter(|(index, _)| *index > committed.0);
        let memberships: Vec<_> = open.chain([committed]).map(|(_, m)| m).collect();
        let subsets = (0..1u32 << self.members.len()).map(|bits| {
            let ids = self.members.keys().enumerate();
            let chosen = ids.filter(|(bit, _)| (bits >> bit) & 1 == 1);
            chosen.map(|(_, id)| *id).collect::<Vec<_>>()
        });
        subsets
            .filter(|ids| with.iter().all(|id| ids.contains(id)))
            .filter(|ids| memberships.iter().all(|m| is_majority(m, ids)))
            .filter_map(|ids| self.since(&ids).map(|since| Group { ids, since }))
            .collect()
    }

    /// Why the cluster as a whole might answer no call.
    pub fn obstacle(&self, voters: &[NodeId]) -> String {
        let Some((id, _)) = self.leader() else {
            return "an election: no server leads".to_owned();
        };
        let leader = &self.members[&id].process;
        let commit = leader.commit;
        if leader.applied < commit.min(leader.durable) {
            let next = leader.applied.next();
            return format!("the state machine of leader {id}, which has not applied entry {next}");
        }
        if leader.is_out_of_space {
            return format!("the disk of leader {id}, which is out of space");
        }
        if self.has(id, Ailment::DiskHangs) || self.has(id, Ailment::ReadsHang) {
            return format!("the disk of leader {id}, which hangs");
        }
        let has_next = |id: &&NodeId| self.members[*id].process.durable > commit;
        let holders: Vec<_> = voters.iter().filter(has_next).map(|id| id.0).collect();
        let next = commit.next();
        format!("leader {id} to commit entry {next}, which is durable on the voters {holders:?}")
    }
}

pub fn is_majority(membership: &Membership, ids: &[NodeId]) -> bool {
    let present = membership.voters.iter().filter(|id| ids.contains(id));
    2 * present.count() > membership.voters.len()
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, member) in &self.members {
            let mut state = String::new();
            for (ailment, since) in self.faults.ailments(*id) {
                write!(state, "{ailment:?} since {since:.3?}; ")?;
            }
            if state.is_empty() {
                write!(
                    state,
                    "healthy since {:.3?}; ",
                    self.faults.troubled_at(*id)
                )?;
            }
            let process = &member.process;
            if let Some(since) = process.leads_since {
                write!(state, "leads since {since:.3?}; ")?;
            }
            if process.is_out_of_space {
                state += "out of space; ";
            }
            writeln!(
                f,
                "  node {id}: {state}term {}, durable {}, committed {}, applied {}, {} installs begun",
                process.term, process.durable, process.commit, process.applied, process.installs
            )?;
        }
        for (from, to) in self.faults.cut_links() {
            writeln!(f, "  the link from node {from} to node {to} is cut")?;
        }
        Ok(())
    }
}
