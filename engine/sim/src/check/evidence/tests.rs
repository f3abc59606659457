//! Each test has a step with its evidence, and the same step without a part of it.

use afterimage_engine::node::{Reply, Request, RequestKind};
use afterimage_engine::raft::{Body, Message};
use afterimage_engine::repair::{Doubt, Envelope};
use afterimage_engine::{Entry, EntryKind, Event, Index, NodeId, Phase, Role, SnapshotMeta, Term};
use afterimage_sim::check::{Checker, ClusterModel, Exemption, Fact, Observation};

use super::Evidence;
use crate::check::EngineFact;
use crate::check::repair::RepairFact;
use crate::check::testing::{Stream, three_members};

/// A run of three members, and the first complaint about it.
#[derive(Clone, Default)]
struct Run {
    evidence: Evidence,
    model: ClusterModel,
    messages: u64,
    complaint: Option<String>,
}

impl Run {
    fn new() -> Self {
        Run::default().then(|_| three_members())
    }

    fn then(&self, records: impl FnOnce(Stream) -> Stream) -> Self {
        let mut run = self.clone();
        for record in records(Stream::new()).records() {
            let judged = (record.node).map(|id| run.evidence.event(id, &record.event, &run.model));
            run.complaint = run
                .complaint
                .or(judged.and_then(|it| Some(it.err()?.detail)));
            run.model.apply(&record);
        }
        run
    }

    fn fact(&self, id: u64, fact: Fact) -> Self {
        let mut run = self.clone();
        let judged = run
            .evidence
            .fact(NodeId(id), fact, run.messages, &run.model);
        run.complaint = run.complaint.or(judged.err().map(|it| it.detail));
        run
    }

    fn learns(&self, id: u64, fact: EngineFact) -> Self {
        let mut run = self.clone();
        let judged = run
            .evidence
            .learn(NodeId(id), fact, run.messages, &run.model);
        run.complaint = run.complaint.or(judged.err().map(|it| it.detail));
        run
    }

    fn sends(&self, from: u64, to: u64, term: u64, body: Body) -> Self {
        self.learns(from, EngineFact::Sends(&envelope(from, to, term, body)))
    }

    /// The message is a new one.
    fn takes(&self, to: u64, from: u64, term: u64, body: Body) -> Self {
        let run = Run {
            messages: self.messages + 1,
            ..self.clone()
        };
        run.learns(
            to,
            EngineFact::Takes(&envelope(from, to, term, body), run.messages),
        )
    }

    fn is_asked(&self, kind: RequestKind) -> Self {
        let (client, sequence, body) = (1, 1, Vec::new());
        self.fact(
            1,
            Fact::Request(&Request {
                client,
                sequence,
                kind,
                body,
            }),
        )
    }

    fn replies(&self, reply: &Reply) -> Self {
        self.fact(1, Fact::Replies((1, 1), reply))
    }

    #[track_caller]
    fn is_founded(&self) {
        assert_eq!(self.complaint, None);
    }

    #[track_caller]
    fn is_unfounded(&self, does: &str) {
        let complaint = self.complaint.as_deref().unwrap_or_default();
        assert!(complaint.contains(does), "{complaint:?}");
    }
}

fn envelope(from: u64, to: u64, term: u64, body: Body) -> Envelope {
    let (from, to, term) = (NodeId(from), NodeId(to), Term(term));
    afterimage_testing::Peers::default().envelope(Message {
        from,
        to,
        term,
        body,
    })
}

fn vote(term: u64, index: u64) -> Body {
    Body::Vote {
        last_index: Index(index),
        last_term: Term(term),
        handover: false,
    }
}

/// With one entry.
fn append((term, index): (u64, u64), commit: u64) -> Body {
    let entry = Entry {
        index: Index(index + 1),
        term: Term(2),
        kind: EntryKind::Blank,
        timestamp_ms: 0,
        data: [].into(),
    };
    Body::Append {
        prev_index: Index(index),
        prev_term: Term(term),
        commit: Index(commit),
        entries: vec![entry],
    }
}

fn accepted(index: u64) -> Body {
    Body::AppendAccepted {
        match_index: Index(index),
    }
}

fn heartbeat(commit: u64) -> Body {
    Body::Heartbeat {
        commit: Index(commit),
        round: 0,
    }
}

const PRE_VOTE: Body = Body::PreVoteReply { granted: true };
const VOTE: Body = Body::VoteReply { granted: true };
const ANSWER: Body = Body::HeartbeatReply { round: 1 };

fn candidate() -> Run {
    Run::new()
        .takes(1, 2, 2, PRE_VOTE)
        .then(|it| it.voted(1, 2, 1).role(1, 2, Role::Candidate))
}

/// n1 leads term 2 and has 2/1. n2 follows it, with an empty log.
fn elected() -> Run {
    let leads = |it: Stream| {
        it.role(1, 2, Role::Leader)
            .append(1, "2/1")
            .role(2, 2, Role::Follower)
    };
    candidate().takes(1, 2, 2, VOTE).then(leads)
}

fn committed() -> Run {
    elected()
        .takes(1, 2, 2, accepted(1))
        .then(|it| it.committed(1, 1, 2))
}

#[test]
fn a_campaign_needs_pre_votes_for_its_term_or_a_handover() {
    let campaigns = |run: Run| run.then(|it| it.voted(1, 2, 1));
    candidate().is_founded();
    campaigns(Run::new().takes(1, 2, 1, Body::TimeoutNow)).is_founded();
    campaigns(Run::new().takes(1, 2, 1, PRE_VOTE)).is_unfounded("campaigns in term 2");
    candidate().sends(1, 2, 2, vote(0, 0)).is_founded();
    candidate()
        .sends(1, 2, 2, vote(1, 1))
        .is_unfounded("asks for votes");
}

#[test]
fn a_learner_campaigns_only_if_a_candidate_with_an_older_log_has_asked_for_its_vote() {
    let learner = elected().then(|it| it.role(1, 2, Role::Follower).learner(1, 0, &[2, 3], 1));
    let campaigns = |run: Run| {
        let granted = run.takes(1, 2, 3, PRE_VOTE).takes(1, 3, 3, PRE_VOTE);
        granted.then(|it| it.voted(1, 3, 1))
    };
    let asked = |term, index| {
        let request = Body::PreVote {
            last_index: Index(index),
            last_term: Term(term),
        };
        learner.takes(1, 2, 3, request)
    };
    campaigns(asked(1, 9)).is_founded();
    campaigns(asked(2, 1)).is_unfounded("as a learner");
    let hears_of = |run: Run, leader| {
        let event = Event::RoleChanged {
            term: Term(2),
            role: Role::Follower,
            leader,
            why: None,
        };
        run.then(|it| it.event(1, event))
    };
    campaigns(hears_of(asked(1, 9), None)).is_founded();
    campaigns(hears_of(asked(1, 9), Some(NodeId(3)))).is_unfounded("as a learner");
    let handed_over = asked(1, 9).takes(1, 3, 2, Body::TimeoutNow);
    campaigns(hears_of(handed_over, Some(NodeId(3)))).is_founded();
    campaigns(learner).is_unfounded("as a learner");
}

#[test]
fn a_vote_needs_a_request_with_a_log_as_good_as_the_voters() {
    let voter = elected().then(|it| it.role(1, 3, Role::Follower));
    let votes = |run: Run| run.then(|it| it.voted(1, 3, 3));
    votes(voter.takes(1, 3, 3, vote(2, 1))).is_founded();
    votes(voter.takes(1, 3, 3, vote(1, 9))).is_unfounded("whose log ends with");
    votes(voter.takes(1, 2, 3, vote(2, 1))).is_unfounded("has not asked");
}

#[test]
fn a_leader_needs_the_votes_and_the_acknowledgements_of_its_term() {
    committed().is_founded();
    let with_an_old_vote = candidate().takes(1, 2, 1, VOTE);
    with_an_old_vote
        .then(|it| it.role(1, 2, Role::Leader))
        .is_unfounded("leads in term 2");
    let with_an_old_answer = elected().takes(1, 2, 1, accepted(1));
    with_an_old_answer
        .then(|it| it.committed(1, 1, 2))
        .is_unfounded("commits 1 before");
    candidate()
        .sends(1, 2, 2, heartbeat(0))
        .is_unfounded("which it has not won");
}

#[test]
fn a_leader_says_only_what_is_true_of_its_log_and_its_follower() {
    let run = committed()
        .sends(1, 2, 2, heartbeat(1))
        .sends(1, 3, 2, append((2, 1), 1));
    run.is_founded();
    run.sends(1, 3, 2, heartbeat(1))
        .is_unfounded("tells n3 to commit 1");
    run.sends(1, 3, 2, append((1, 1), 1))
        .is_unfounded("what follows 1/1");
    run.sends(1, 3, 2, append((2, 1), 2))
        .is_unfounded("that 2 is committed");
}

#[test]
fn an_append_of_a_later_term_that_is_put_off_leaves_the_earlier_ones_valid() {
    let holds = elected()
        .takes(2, 1, 2, append((0, 0), 0))
        .takes(2, 3, 3, append((2, 1), 0));
    let has_it = holds.then(|it| it.append(2, "2/1"));
    has_it.sends(2, 1, 2, accepted(1)).is_founded();
    has_it
        .sends(2, 1, 2, accepted(2))
        .is_unfounded("acknowledges 2");
}

#[test]
fn a_follower_appends_and_acknowledges_only_what_its_leader_has_offered() {
    let appends = |run: Run| run.then(|it| it.append(2, "2/1"));
    let has_it = appends(elected().takes(2, 1, 2, append((0, 0), 0)));
    has_it.sends(2, 1, 2, accepted(1)).is_founded();
    has_it
        .sends(2, 1, 2, accepted(2))
        .is_unfounded("acknowledges 2");
    appends(elected().takes(2, 3, 1, append((0, 0), 0))).is_unfounded("in no append");
    let misfit = has_it.takes(2, 1, 2, append((1, 1), 0));
    misfit
        .then(|it| it.append(2, "2/2"))
        .is_unfounded("in no append");
    appends(has_it).is_unfounded("no conflict");
    appends(elected().learns(2, EngineFact::StartsInDoubt)).is_founded();

    let offered = elected().takes(2, 1, 2, append((0, 0), 0));
    let differs = offered.then(|it| it.append(2, "1/1"));
    differs
        .sends(2, 1, 2, accepted(1))
        .is_unfounded("which has 2/1");
}

#[test]
fn a_follower_keeps_what_it_has_acknowledged_in_its_term() {
    let offered = elected().takes(2, 1, 2, append((0, 0), 0));
    let run = offered
        .then(|it| it.append(2, "2/1"))
        .sends(2, 1, 2, accepted(1));
    run.then(|it| it.truncate(2, 1))
        .is_unfounded("drops its log from 1");
    run.then(|it| it.role(2, 3, Role::Follower).truncate(2, 1))
        .is_founded();
}

#[test]
fn only_what_is_committed_is_applied_or_saved() {
    let has_it = committed()
        .takes(2, 1, 2, append((0, 0), 0))
        .then(|it| it.append(2, "2/1"));
    has_it
        .then(|it| it.committed(2, 1, 2))
        .is_unfounded("have told it of 0");
    has_it
        .takes(2, 1, 2, heartbeat(1))
        .then(|it| it.committed(2, 1, 2))
        .is_founded();
    committed()
        .then(|it| it.applied(1, "2/1").saved(1, "2/1"))
        .is_founded();
    elected()
        .then(|it| it.applied(1, "2/1"))
        .is_unfounded("applies 1");
    elected()
        .then(|it| it.saved(1, "2/1"))
        .is_unfounded("saves a snapshot");
}

#[test]
fn a_read_needs_a_commit_its_state_and_a_message_sent_after_it_arrived() {
    let (done, read) = (Reply::Done(Vec::new()), RequestKind::Query);
    let confirmed = |run: Run| run.is_asked(read).takes(1, 2, 2, ANSWER).replies(&done);
    let applied = committed().then(|it| it.applied(1, "2/1"));
    confirmed(applied.clone()).is_founded();
    confirmed(committed()).is_unfounded("has not applied");
    confirmed(elected()).is_unfounded("no entry of its term");
    confirmed(candidate()).is_unfounded("did not get as a leader");

    let in_flight = Run {
        messages: 9,
        ..applied
    }
    .is_asked(read);
    let late = in_flight.learns(1, EngineFact::Takes(&envelope(2, 1, 2, ANSWER), 9));
    late.replies(&done)
        .is_unfounded("no majority has confirmed");
    late.replies(&Reply::NotLeader { leader: None })
        .is_founded();
}

#[test]
fn a_command_is_refused_only_before_it_is_appended() {
    let (refusal, command) = (Reply::NotLeader { leader: None }, RequestKind::Command);
    elected().is_asked(command).replies(&refusal).is_founded();
    let appended = elected().is_asked(command).then(|it| it.append(1, "2/2"));
    appended.replies(&Reply::Unknown).is_founded();
    appended.is_asked(command).replies(&refusal).is_founded();
    appended
        .replies(&refusal)
        .is_unfounded("which it has appended");
}

#[test]
fn a_member_that_doubts_its_votes_confirms_no_read() {
    #[derive(Clone, Copy)]
    enum Earlier {
        Doubts(Option<Doubt>),
        LossAccepted,
    }
    let answers = |earlier: &[Earlier]| {
        let mut run = committed()
            .then(|it| it.applied(1, "2/1"))
            .is_asked(RequestKind::Query);
        for &seen in earlier {
            match seen {
                Earlier::Doubts(doubt) => {
                    run = run.learns(2, EngineFact::Repair(&RepairFact::Doubts(doubt)));
                }
                Earlier::LossAccepted => {
                    let accepted =
                        Observation::Exemption(Exemption::LossAccepted { first_lost: None });
                    run.evidence.observe(accepted, &run.model).unwrap();
                }
            }
        }
        run.messages += 1;
        let taken = EngineFact::Takes(&envelope(2, 1, 2, ANSWER), run.messages);
        run.sends(2, 1, 2, ANSWER)
            .learns(1, taken)
            .replies(&Reply::Done(Vec::new()))
    };
    let sound = Earlier::Doubts(None);
    let doubts = Earlier::Doubts(Some(Doubt::Votes));
    let accepted = Earlier::LossAccepted;
    answers(&[sound]).is_founded();
    answers(&[doubts]).is_unfounded("no majority has confirmed");
    answers(&[accepted, doubts]).is_founded();
    answers(&[accepted, sound, doubts]).is_unfounded("no majority has confirmed");
}

#[test]
fn a_second_snapshot_needs_a_purge_or_a_rejection() {
    let piece = |last, offset| Body::Snapshot {
        meta: SnapshotMeta {
            last_index: Index(last),
            last_term: Term(2),
            membership: Default::default(),
        },
        offset,
        data: Vec::new(),
        done: false,
    };
    let purges = |run: &Run, first| {
        let (first, segments) = (Index(first), 1);
        run.then(|it| it.event(1, Event::Purged { first, segments }))
    };
    let sends_second = |run: &Run| {
        run.sends(1, 3, 2, piece(3, 0))
            .sends(1, 3, 2, piece(3, 100))
    };
    let sent = committed()
        .then(|it| it.append(1, "2/2..3"))
        .takes(1, 2, 2, accepted(3))
        .then(|it| it.committed(1, 3, 2))
        .sends(1, 3, 2, piece(1, 0));
    let installed = sent.takes(1, 3, 2, accepted(1));
    sends_second(&installed).is_unfounded("sends n3 a snapshot up to 3");
    sends_second(&purges(&installed, 2)).is_unfounded("sends n3 a snapshot up to 3");

    sends_second(&sent).is_founded();
    sends_second(&purges(&installed, 3)).is_founded();
    installed.sends(1, 3, 2, piece(3, 0)).is_founded();
    installed.sends(1, 3, 2, piece(1, 100)).is_founded();
    let cleans = installed.then(|it| it.event(1, Event::Begin(Phase::Clean)));
    sends_second(&cleans).is_founded();
    let cleaned = cleans.then(|it| it.event(1, Event::End(Phase::Clean)));
    sends_second(&cleaned).is_unfounded("sends n3 a snapshot up to 3");
    let rejection = Body::AppendRejected {
        prev_index: Index(1),
        hint_index: Index(0),
        hint_term: Term(0),
    };
    sends_second(&installed.takes(1, 3, 2, rejection)).is_founded();
}
