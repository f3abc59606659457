//! Explains failed runs in which a leader or a snapshot has the wrong membership. Searches in the
//! `History` stop before the given event, so `failed_at + 1` includes the one that broke the rule.

use std::collections::BTreeSet;

use afterimage_engine::{Event, Index, Membership, NodeId, SnapshotMeta, Term};

use super::election::election_notes;
use super::explanation::Explanation;
use super::history::{Events, History, appended, commits};
use super::note::{Note, Tone};
use super::words::names;
use crate::trace::TraceEvent;

/// A node leads, although it should not according to the membership in force.
pub(super) fn explain_wrong_leader(run: &History, node: NodeId) -> Option<Explanation> {
    let (won_at, term) = run.elected(node, run.failed_at + 1)?;
    let own = in_use_by(run, node);
    let led_before_failure = won_at < run.failed_at; // else the election itself is the failure
    if !own.members.voters.contains(&node) && led_before_failure {
        return Some(explain_removed_leader(run, node, own.since));
    }
    explain_minority_election(run, node, term).or_else(|| explain_ignored_change(run, node))
}

fn explain_removed_leader(run: &History, node: NodeId, removal: Index) -> Explanation {
    let earlier = run.events_of(node, 0..run.failed_at);
    let committed_at = earlier.first_that(|event| commits(event, removal));
    let text = format!("n{node} leads on, and commits more.");
    let mut notes = vec![Note::new(run.failed_at, Tone::Mistake, text).related_to(committed_at)];
    let text = format!("Entry {removal} is committed. With it, n{node} is no member any more.");
    notes.extend(committed_at.map(|at| Note::new(at, Tone::Promise, text)));
    Explanation {
        finding: format!("n{node} goes on as the leader, although entry {removal} had removed it."),
        reason: "Its own copy counts towards no majority any more.".to_owned(),
        fix: "A leader that was removed steps down once its removal is committed.",
        notes,
        ..Explanation::default()
    }
}

fn explain_minority_election(run: &History, node: NodeId, term: Term) -> Option<Explanation> {
    let voters = in_use_by(run, node).members.voters;
    let (arrivals, mut supporters): (Vec<_>, BTreeSet<NodeId>) =
        run.votes_for(node, term, 0..run.failed_at).unzip();
    supporters.insert(node);
    let (valid, invalid): (Vec<NodeId>, Vec<NodeId>) =
        supporters.into_iter().partition(|id| voters.contains(id));
    if valid.len() > voters.len() / 2 {
        return None;
    }
    let text = format!(
        "n{node} becomes leader of term {term}. Of the voters, {}, it has only the {} of {}.",
        names(&voters),
        if valid.len() == 1 { "vote" } else { "votes" },
        names(&valid),
    );
    Some(Explanation {
        finding: format!("n{node} became leader of term {term} without a majority."),
        reason: wrongly_counted(&invalid),
        fix: "Count the votes of voters only, and wait for more than half of them.",
        notes: vec![Note::new(run.failed_at, Tone::Mistake, text).related_to(arrivals)],
        ..Explanation::default()
    })
}

/// The node's log has a change of the membership that the node does not follow.
fn explain_ignored_change(run: &History, node: NodeId) -> Option<Explanation> {
    let own = in_use_by(run, node);
    let log = run.log(node, run.failed_at + 1);
    // The trace has no payloads. What an entry changes is known from a node that did follow it.
    let changes = run.events(0..run.failed_at).pick(Configuration::set_by);
    let newer = changes.filter(|(_, new)| new.since > own.since && new.members != own.members);
    let ignored = newer.rev().find_map(|(at, new)| {
        let entry = run.log(run.node(at)?, run.failed_at).entry(new.since)?;
        log.has(entry).then_some(new)
    })?;
    let (index, members) = (ignored.since, listed(&ignored.members));
    let earlier = run.events_of(node, 0..run.failed_at);
    let appended_at = earlier.last_that(|event| appended(event).any(|entry| entry.index == index));
    let text = format!("n{node} leads, and still counts {}.", listed(&own.members));
    let mut notes = vec![Note::new(run.failed_at, Tone::Mistake, text).related_to(appended_at)];
    let text = format!("n{node} appends entry {index}. From there on the members are {members}.");
    notes.extend(appended_at.map(|at| Note::new(at, Tone::Promise, text)));
    Some(Explanation {
        finding: format!("n{node} leads by an old list of the members."),
        reason: format!("Entry {index} of its log has changed it."),
        fix: "A change of the members counts as soon as it is in the log.",
        notes,
        ..Explanation::default()
    })
}

/// A leader committed an entry by counting the disks of nodes that have no vote.
pub(super) fn explain_minority_commit(
    run: &History,
    node: NodeId,
    index: Index,
) -> Option<Explanation> {
    let voters = in_use_by(run, node).members.voters;
    let entry = run.log(node, run.failed_at).entry(index)?;
    let disks = run.disks_with(entry, run.failed_at).into_iter();
    let (valid, invalid): (Vec<NodeId>, Vec<NodeId>) = disks.partition(|id| voters.contains(id));
    if valid.len() > voters.len() / 2 || invalid.is_empty() {
        return None;
    }
    let who_has = match &valid[..] {
        [] => "none has".to_owned(),
        [one] => format!("only n{one} has"),
        several => format!("only {} have", names(several)),
    };
    let voters = names(&voters);
    let text =
        format!("n{node} commits {entry}. Of the voters, {voters}, {who_has} it on the disk.");
    let mut notes = election_notes(run, node, run.failed_at);
    notes.push(Note::new(run.failed_at, Tone::Mistake, text));
    Some(Explanation {
        finding: format!("n{node} committed entry {entry} without a majority."),
        reason: wrongly_counted(&invalid),
        fix: "Count the disks of voters only, and wait for more than half of them.",
        notes,
        entry: Some(entry),
        ..Explanation::default()
    })
}

/// A node installed a leader's snapshot, but did not take over the members in it.
pub(super) fn explain_install(
    run: &History,
    node: NodeId,
    meta: &SnapshotMeta,
) -> Option<Explanation> {
    let own = in_use_by(run, node).members;
    if own == meta.membership {
        return None;
    }
    let (last, right, wrong) = (meta.last_index, listed(&meta.membership), listed(&own));
    let text = format!(
        "n{node} takes a leader's snapshot up to entry {last}, by which the members are {right}. \
         It goes on with {wrong}."
    );
    Some(Explanation {
        finding: format!(
            "n{node} goes on with the wrong members after a snapshot: {wrong}, not {right}."
        ),
        reason: "It will count its majorities among the wrong nodes.".to_owned(),
        fix: "With a leader's snapshot, take the members that are in it.",
        notes: vec![Note::new(run.failed_at, Tone::Mistake, text)],
        ..Explanation::default()
    })
}

/// A node saved a snapshot whose members are not those at its last entry.
pub(super) fn explain_save(
    run: &History,
    node: NodeId,
    meta: &SnapshotMeta,
) -> Option<Explanation> {
    let last = meta.last_index;
    let covered = |event| Configuration::set_by(event).filter(|change| change.since <= last);
    let (changed_at, changed) = run.latest(node, run.failed_at, covered).unzip();
    let founded = Some(Configuration::founded(run)).filter(|it| it.members.voters.contains(&node));
    let Configuration { since, members } = changed.or(founded)?;
    if members == meta.membership {
        return None;
    }
    let (right, wrong) = (listed(&members), listed(&meta.membership));
    let changes = format!("From entry {since} on, the members are {right}.");
    let saves = format!(
        "n{node} saves a snapshot up to entry {last}, and writes into it that the members are \
         {wrong}."
    );
    Some(Explanation {
        finding: format!("n{node} saved a snapshot with the wrong members: {wrong}, not {right}."),
        reason: "A node that starts from it counts its majorities among the wrong nodes.".into(),
        fix: "Store in a snapshot the members that count at the last entry that it covers.",
        notes: (changed_at
            .map(|at| Note::new(at, Tone::Promise, changes))
            .into_iter())
        .chain([Note::new(run.failed_at, Tone::Mistake, saves).related_to(changed_at)])
        .collect(),
        ..Explanation::default()
    })
}

/// A membership, and the entry that set it.
struct Configuration {
    since: Index,
    members: Membership,
}

impl Configuration {
    fn founded(run: &History) -> Configuration {
        Configuration {
            since: Index(0),
            members: Membership::of((1..=run.plan.cluster.nodes.into()).map(NodeId)),
        }
    }

    fn set_by(event: &TraceEvent) -> Option<Configuration> {
        let TraceEvent::Engine(Event::MembershipChanged { index, membership }) = event else {
            return None;
        };
        Some(Configuration {
            since: *index,
            members: membership.clone(),
        })
    }
}

/// What the node itself goes by when the run fails.
fn in_use_by(run: &History, node: NodeId) -> Configuration {
    match run.latest(node, run.failed_at + 1, Configuration::set_by) {
        Some((_, changed)) => changed,
        None => Configuration::founded(run),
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
