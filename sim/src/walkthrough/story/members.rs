//! Explains failures in which a leader or a snapshot has the wrong membership. An `explain_..` adds
//! sentences about events to the report (`say`), sets the advice (`fix`), and returns (what broke,
//! why), or `None` if its case does not apply. `self.end` is the index of the violating event.

use std::collections::BTreeSet;

use afterimage_engine::{Event, Index, Membership, NodeId, SnapshotMeta, Term};

use super::history::{Events, commits};
use super::{FindingAndReason, Teller, Tone, names};
use crate::trace::TraceEvent;

impl Teller<'_> {
    /// A node leads, although it should not according to the membership in force.
    pub(super) fn explain_wrong_leader(&mut self, node: NodeId) -> Option<FindingAndReason> {
        let (won, term) = self.history.elected(node, self.end + 1)?;
        let (from, members) = self.members_of(node);
        if !members.voters.contains(&node) && won < self.end {
            return Some(self.explain_removed_leader(node, from));
        }
        self.explain_election_without_majority(node, term, &members)
            .or_else(|| self.explain_old_members(node, from, &members))
    }

    /// An entry is committed that is not on the disks of a majority, because nodes without a vote
    /// were counted.
    pub(super) fn explain_commit_without_majority(
        &mut self,
        node: NodeId,
        index: Index,
    ) -> Option<FindingAndReason> {
        let (_, members) = self.members_of(node);
        let entry = self.history.log(node, self.end).entry(index)?;
        let disks = self.history.disks_with(entry, self.end).into_iter();
        let (voters, others): (Vec<NodeId>, Vec<NodeId>) =
            disks.partition(|id| members.voters.contains(id));
        if voters.len() > members.voters.len() / 2 || others.is_empty() {
            return None;
        }
        self.entry = Some(entry);
        self.tell_election(node, self.end);
        let have = match voters.len() {
            0 => "none has it".to_owned(),
            1 => format!("only {} has it", names(&voters)),
            _ => format!("only {} have it", names(&voters)),
        };
        let text = format!(
            "n{node} commits {entry}. Of the voters, {}, {have} on the disk.",
            names(&members.voters)
        );
        self.say(self.end, Tone::Wrong, text, []);
        self.fix = "Count the disks of voters only, and wait for more than half of them.";
        Some((
            format!("n{node} committed entry {entry} without a majority."),
            wrongly_counted(&others),
        ))
    }

    /// A node installs a leader's snapshot, but does not take over the members in it.
    pub(super) fn explain_members_after_install(
        &mut self,
        node: NodeId,
        meta: &SnapshotMeta,
    ) -> Option<FindingAndReason> {
        let (_, own) = self.members_of(node);
        if own == meta.membership {
            return None;
        }
        let last = meta.last_index;
        let (right, wrong) = (listed(&meta.membership), listed(&own));
        let text = format!(
            "n{node} takes a leader's snapshot up to entry {last}, by which the members are {right}. It \
             goes on with {wrong}."
        );
        self.say(self.end, Tone::Wrong, text, []);
        self.fix = "With a leader's snapshot, take the members that are in it.";
        Some((
            format!(
                "n{node} goes on with the wrong members after a snapshot: {wrong}, not {right}."
            ),
            "It will count its majorities among the wrong nodes.".to_owned(),
        ))
    }

    /// The membership that the node itself uses at the failure, with the log index that set it.
    fn members_of(&self, node: NodeId) -> (Index, Membership) {
        let changed = self.history.events_of(node, 0..self.end + 1).rev();
        let own = changed.into_iter().find_map(|(_, what)| match what {
            TraceEvent::Engine(Event::MembershipChanged { index, membership }) => {
                Some((*index, membership.clone()))
            }
            _ => None,
        });
        let founders = Membership::of((1..=self.plan.cluster.nodes.into()).map(NodeId));
        own.unwrap_or((Index(0), founders))
    }

    fn explain_removed_leader(&mut self, node: NodeId, removal: Index) -> FindingAndReason {
        let committed = self
            .history
            .events_of(node, 0..self.end)
            .first_that(|what| commits(what, removal));
        if let Some(at) = committed {
            let text =
                format!("Entry {removal} is committed. With it, n{node} is no member any more.");
            self.say(at, Tone::Promise, text, []);
        }
        let text = format!("n{node} leads on, and commits more.");
        self.say(self.end, Tone::Wrong, text, committed);
        self.fix = "A leader that was removed steps down once its removal is committed.";
        (
            format!("n{node} goes on as the leader, although entry {removal} had removed it."),
            "Its own copy counts towards no majority any more.".to_owned(),
        )
    }

    fn explain_election_without_majority(
        &mut self,
        node: NodeId,
        term: Term,
        members: &Membership,
    ) -> Option<FindingAndReason> {
        let (replies, mut votes): (Vec<usize>, BTreeSet<NodeId>) =
            self.history.votes_for(node, term, 0..self.end).unzip();
        votes.insert(node);
        let (voters, others): (Vec<NodeId>, Vec<NodeId>) =
            (votes.into_iter()).partition(|id| members.voters.contains(id));
        if voters.len() > members.voters.len() / 2 {
            return None;
        }
        let text = format!(
            "n{node} becomes leader of term {term}. Of the voters, {}, it has only the {} of {}.",
            names(&members.voters),
            if voters.len() == 1 { "vote" } else { "votes" },
            names(&voters),
        );
        self.say(self.end, Tone::Wrong, text, replies);
        self.fix = "Count the votes of voters only, and wait for more than half of them.";
        Some((
            format!("n{node} became leader of term {term} without a majority."),
            wrongly_counted(&others),
        ))
    }

    /// The node's log has a change of the membership that the node does not follow.
    fn explain_old_members(
        &mut self,
        node: NodeId,
        from: Index,
        own: &Membership,
    ) -> Option<FindingAndReason> {
        let log = self.history.log(node, self.end + 1);
        let (change, members) =
            (self.history.events(0..self.end).rev()).find_map(|(at, what)| {
                let TraceEvent::Engine(Event::MembershipChanged { index, membership }) = what
                else {
                    return None;
                };
                let theirs = self.history.log(self.history.node(at)?, self.end);
                let term = *log.entries.get(index)?;
                let same = theirs.entries.get(index) == Some(&term);
                (same && *index > from && membership != own).then(|| (*index, membership.clone()))
            })?;
        let appended = (self.history.events_of(node, 0..self.end)).rfind(|(_, what)| match what {
            TraceEvent::Engine(Event::Appended { entries }) => {
                entries.iter().any(|entry| entry.index == change)
            }
            _ => false,
        });
        if let Some((at, _)) = appended {
            let text = format!(
                "n{node} appends entry {change}. From there on the members are {}.",
                listed(&members)
            );
            self.say(at, Tone::Promise, text, []);
        }
        let text = format!("n{node} leads, and still counts {}.", listed(own));
        self.say(self.end, Tone::Wrong, text, appended.map(|(at, _)| at));
        self.fix = "A change of the members counts as soon as it is in the log.";
        Some((
            format!("n{node} leads by an old list of the members."),
            format!("Entry {change} of its log has changed it."),
        ))
    }

    /// A node saves a snapshot whose members are not those at its last entry.
    pub(super) fn explain_members_in_snapshot(
        &mut self,
        node: NodeId,
        meta: &SnapshotMeta,
    ) -> Option<FindingAndReason> {
        let last = meta.last_index;
        let (changed, (from, membership)) =
            self.history.latest(node, self.end, |what| match what {
                TraceEvent::Engine(Event::MembershipChanged { index, membership })
                    if *index <= last =>
                {
                    Some((*index, membership))
                }
                _ => None,
            })?;
        if *membership == meta.membership {
            return None;
        }
        let (right, wrong) = (listed(membership), listed(&meta.membership));
        let text = format!("From entry {from} on, the members are {right}.");
        self.say(changed, Tone::Promise, text, []);
        let text = format!(
            "n{node} saves a snapshot up to entry {last}, and writes into it that the members are {wrong}."
        );
        self.say(self.end, Tone::Wrong, text, [changed]);
        self.fix = "Store in a snapshot the members that count at the last entry that it covers.";
        Some((
            format!("n{node} saved a snapshot with the wrong members: {wrong}, not {right}."),
            "A node that starts from it counts its majorities among the wrong nodes.".to_owned(),
        ))
    }
}

fn listed(membership: &Membership) -> String {
    let voters = names(&membership.voters);
    match &membership.learners[..] {
        [] => voters,
        learners => format!("{voters} (and without a vote {})", names(learners)),
    }
}

/// Names nodes that were counted although they are not voters; empty if there are none.
fn wrongly_counted(nodes: &[NodeId]) -> String {
    match nodes {
        [] => String::new(),
        [one] => format!("It counted n{one}, which has no vote."),
        several => format!("It counted {}, which have no vote.", names(several)),
    }
}
