//! The bytes of each frame, written out from the format's description. They must never change.

use std::fmt::Debug;

use afterimage_engine::raft::{Body, Message};
use afterimage_engine::repair::{Doubt, Envelope, RepairStatus};
use afterimage_engine::{Entry, EntryKind, SnapshotMeta};
use serde::de::DeserializeOwned;

use super::message::PeerMessage;
use super::*;
use crate::call::{Answer, Call, Session};
use crate::cluster::Origin;
use crate::founding::Tickets;
use crate::net::{Headway, Headways};
use crate::{Index, Membership, Metrics, NodeId, Role, Status, Term};

fn frame(value: &impl Serialize) -> Vec<u8> {
    let mut framed = Framed::new(());
    framed.push(value);
    framed.output
}

/// Also checks that no truncation or extension is accepted, and that no changed byte panics.
#[track_caller]
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, golden: &[u8]) {
    let len = (golden.len() as u32).to_be_bytes();
    assert_eq!(frame(&value), [&len, golden].concat());
    assert_eq!(decode::<T>(golden).unwrap(), value);
    assert!(decode::<T>(&[golden, &[0]].concat()).is_err());
    for at in 0..golden.len() {
        assert!(decode::<T>(&golden[..at]).is_err());
        for byte in (0..=255).filter(|byte| *byte != golden[at]) {
            let mut changed = golden.to_vec();
            changed[at] = byte;
            assert_ne!(decode::<T>(&changed).ok().as_ref(), Some(&value));
        }
    }
}

#[track_caller]
fn check_message(body: Body, golden: &[u8]) {
    let message = Message {
        from: NodeId(1),
        to: NodeId(2),
        term: Term(300),
        body,
    };
    check(PeerMessage::from(message), &[&[0xac, 2], golden].concat());
}

fn membership() -> Membership {
    Membership {
        voters: vec![NodeId(1), NodeId(2)],
        learners: vec![NodeId(3)],
    }
}

#[test]
fn handshakes() {
    let hello = Hello {
        cluster: "ab".to_owned(),
        to: 2,
        from: Some((1, "h:1".to_owned())),
    };
    let golden = b"\0\0\0\x13aftrimge\x06\x02ab\x02\x01\x01\x03h:1";
    assert_eq!(frame(&hello.framed()), golden);
    let (version, rest) = Hello::split_version(&golden[4..]).unwrap();
    assert_eq!((version, decode(rest).unwrap()), (VERSION, hello));
    check(Welcome::RefusedV1("no".to_owned()), b"\x01\x02no");
    check(Welcome::Accepted(VERSION), &[2, 6]);
    check(Welcome::Refused("no".to_owned()), b"\x03\x02no");
    assert_eq!(frame(&()), [0; 4], "a sign of life");
}

#[test]
#[rustfmt::skip]
fn messages() {
    let (last_index, last_term) = (Index(5), Term(6));
    check_message(Body::PreVote { last_index, last_term }, &[0, 5, 6]);
    check_message(Body::PreVoteReply { granted: true }, &[1, 1]);
    check_message(Body::Vote { last_index, last_term, handover: true }, &[2, 5, 6, 1]);
    check_message(Body::VoteReply { granted: false }, &[3, 0]);
    let (kind, data) = (EntryKind::Command, [42, 43].into());
    let entries = vec![Entry { index: Index(8), term: Term(9), kind, timestamp_ms: -2, data }];
    check_message(
        Body::Append { prev_index: Index(7), prev_term: Term(6), commit: Index(5), entries },
        &[4, 7, 6, 5, 1, 8, 9, 2, 3, 2, 42, 43],
    );
    check_message(Body::AppendAccepted { match_index: Index(7) }, &[5, 7]);
    check_message(
        Body::AppendRejected { prev_index: Index(9), hint_index: Index(8), hint_term: Term(7) },
        &[6, 9, 8, 7],
    );
    check_message(Body::Heartbeat { commit: Index(5), round: 6 }, &[7, 5, 6]);
    check_message(Body::HeartbeatReply { round: 6 }, &[8, 6]);
    let meta = SnapshotMeta { last_index, last_term, membership: membership() };
    check_message(
        Body::Snapshot { meta, offset: 7, data: vec![42], done: true },
        &[9, 5, 6, 2, 1, 2, 1, 3, 7, 1, 42, 1],
    );
    check_message(Body::SnapshotWanted { last_index, offset: 7 }, &[10, 5, 7]);
    check_message(Body::TimeoutNow, &[11]);
}

#[test]
fn calls() {
    let session = Session {
        client: 7,
        sequence: 8,
    };
    let body = vec![42];
    check(Call::Command { session, body }, &[0, 7, 8, 1, 42]);
    check(Call::Read(vec![42]), &[1, 1, 42]);
    check(Call::Status, &[2]);
    check(Call::AddLearner(7, "h:1".to_owned()), b"\x03\x07\x03h:1");
    check(Call::Promote(7), &[4, 7]);
    check(Call::Remove(7), &[5, 7]);
    check(Call::TransferLeadership(7), &[6, 7]);
}

#[test]
fn answers() {
    check(Answer::Done(vec![42]), &[0, 1, 42]);
    let redirect = Answer::NotLeader(Some(7), Some("h:1".to_owned()));
    check(redirect, b"\x01\x01\x07\x01\x03h:1");
    check(Answer::Busy("x".to_owned()), b"\x02\x01x");
    check(Answer::Refused("x".to_owned()), b"\x03\x01x");
    check(Answer::Unknown("x".to_owned()), b"\x04\x01x");
    check(Answer::TooLarge(7), &[5, 7]);
    let status = Status {
        id: NodeId(1),
        role: Role::Leader,
        term: Term(4),
        leader: Some(NodeId(1)),
        membership: membership(),
        last_index: Index(9),
        commit_index: Index(8),
        applied_index: Index(7),
        snapshot_index: Index(6),
        is_disk_full: true,
        is_disk_stalled: false,
        is_removed: false,
        cluster_id: None,
        has_sessions: false,
        repair: RepairStatus::default(),
        members: Vec::new(),
        certificate_expiry: None,
        certificate_error: None,
        stuck: None,
        waiting: None,
        blank: None,
        state_alarm: None,
        is_rebuilding: false,
        comparisons: Vec::new(),
        apply_lag: None,
        votes: Vec::new(),
        is_disputed: false,
        metrics: Metrics {
            commands: 1,
            reads: 2,
            log_syncs: 3,
            log_sync_us: 4,
            snapshots_saved: 5,
            snapshots_installed: 6,
            elections_won: 7,
            messages_sent: 8,
            messages_dropped: 9,
            messages_refused: 10,
            connections_refused: 11,
            ..Metrics::default()
        },
    };
    let fields = [6, 1, 3, 4, 1, 1, 2, 1, 2, 1, 3, 9, 8, 7, 6, 1];
    let metrics = [11, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11];
    let released: Answer = decode(&[&fields[..], &metrics].concat()).unwrap();
    assert_eq!(released, Answer::Status(Box::new(status.clone())));
    // The list of counters has grown by seven.
    let golden = [&fields[..], &[18], &metrics[1..], &[0; 7]].concat();
    check(Answer::Status(Box::new(status.clone())), &golden);

    let answer = Answer::Status(Box::new(Status {
        is_disk_stalled: true,
        is_removed: true,
        cluster_id: Some(7),
        has_sessions: true,
        ..status
    }));
    let with_fields = [&golden[..], &[1, 1, 1, 2, 1, 1, 3, 2, 1, 7, 6, 1, 1]].concat();
    let mut framed = Framed::new(());
    framed.push_with(&answer, &answer.fields());
    assert_eq!(framed.output[4..], with_fields);
    let of_a_later_version = [&with_fields[..], &[99, 2, 7, 7]].concat();
    let (read, fields) = decode_frame::<Answer>(&of_a_later_version).unwrap();
    assert_eq!(read.clone().complete(&fields).unwrap(), answer);

    let members = b"\x0f\x0e\x01\x02\x01\x03h:1\x07\x01\x01\x05\0\x01\0\x10\x03\x01\x09\0";
    let answer = read.complete(&Fields::decode(members).unwrap()).unwrap();
    assert_eq!(answer.fields().encode(Vec::new()), members);
    let shown = "id: 2, address: Some(\"h:1\"), match_index: 7, lag: 1, last_contact: Some(5s), \
                 needs_snapshot: true, is_repairing: false";
    assert!(format!("{answer:?}").contains(shown), "{answer:?}");

    let lag_and_votes = b"\x1a\x03\x01\x05\0\x1b\x02\x01\x07\x1c\x01\x01";
    let answer = answer
        .complete(&Fields::decode(lag_and_votes).unwrap())
        .unwrap();
    assert_eq!(answer.fields().encode(Vec::new()), lag_and_votes);
    let shown = "apply_lag: Some(5s), waiting: None, blank: None, votes: [7], is_disputed: true";
    assert!(format!("{answer:?}").contains(shown), "{answer:?}");

    let alarms = b"\x16\x03\x01\x01s\x17\x03\x01\x01a\x18\x01\x01\x19\x06\x01\x07\x02\x01\x09\x04";
    let answer = answer.complete(&Fields::decode(alarms).unwrap()).unwrap();
    assert_eq!(answer.fields().encode(Vec::new()), alarms);
    let shown = "stuck: Some(\"s\"), state_alarm: Some(\"a\"), is_rebuilding: true, comparisons: \
                 [Comparison { index: 7, state_version: 2, digest: Some(9), verdict: Outvoted }]";
    assert!(format!("{answer:?}").contains(shown), "{answer:?}");
}

#[test]
fn sessions_and_origins() {
    let (client, sequence, body) = (7, 8, vec![42]);
    let session = Session { client, sequence };
    check(Call::Register(7), &[7, 7]);
    check(Call::Renew(session), &[8, 7, 8]);
    check(Call::CommandInSession { session, body }, &[9, 7, 8, 1, 42]);
    check(Answer::Registered, &[7]);
    check(Answer::NoSessions, &[8]);
    check(Answer::Expired, &[9]);
    check(Answer::Forgotten, &[10]);
    let origin = Origin {
        founders: vec![1, 2],
        tickets: Vec::new(),
        cluster_id: Some(7),
        format: 2,
    };
    let golden = [3, 2, 1, 7, 4, 3, 2, 1, 2, 5, 1, 2];
    assert_eq!(origin.to_fields().encode(Vec::new()), golden);
    let read = Origin::from_fields(&Fields::decode(&golden).unwrap());
    assert_eq!(read.unwrap(), Some(origin));
    let operator = Fields::default().with(Field::IsOperator, &true);
    assert_eq!(operator.encode(Vec::new()), [7, 1, 1]);
}

#[test]
fn malformed_fields_are_refused() {
    let is_removed = |fields: &[u8]| Fields::decode(fields)?.get::<bool>(Field::IsRemoved);
    assert!(is_removed(&[2, 1, 1]).unwrap());
    assert!(!is_removed(&[]).unwrap());
    let cases: [&[u8]; 5] = [&[2], &[2, 1], &[2, 1, 7], &[2, 2, 1, 1], &[9, 0, 9, 0]];
    for fields in cases {
        assert!(is_removed(fields).is_err(), "{fields:?}");
    }
}

/// Each number of an attachment is a little-endian `u64`.
fn numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|it| it.to_le_bytes()).collect()
}

/// No terms, no last entry, no commit, and nothing set aside.
const NO_HISTORY: [u64; 4] = [0; 4];

#[test]
fn envelopes() {
    // The two incarnations; the promised term, index and commit; the recall; no need of clearance.
    let stamp = [7, 8, 3, 9, 5, 0, 0];
    let history = [&[30, 32][..], &numbers(&NO_HISTORY)].concat();
    let timeout_now = [&[1, 3, 11, 8, 56][..], &numbers(&stamp), &history].concat();
    let fetch = [
        &[0, 8, 80][..],
        &numbers(&stamp),
        &numbers(&[3, 2, 6]),
        &history,
    ]
    .concat();
    for (golden, text) in [
        (timeout_now, "timeout-now"),
        (fetch, "fetch entry 6 of term 2"),
    ] {
        let decode = |frame| decode_envelope(frame, NodeId(1), NodeId(2));
        let (envelope, _) = decode(&golden).unwrap();
        assert_eq!(
            (&*envelope.to_string(), envelope.incarnations()),
            (text, (7, 8))
        );
        assert!(decode(&golden[..golden.len() - 1]).is_err());
        assert!(decode(&golden[..golden.len() - history.len()]).is_err());
        let mut framed = Framed::new(());
        framed.push_envelope(envelope, Fields::default());
        assert_eq!(framed.output[4..], golden);
    }
}

#[test]
fn notes() {
    let stamp = [7, 8, 3, 9, 5, 1, 1];
    // An incarnation is a lineage, a number and a nonce. A remembered one has its promise after it.
    let hello = [0, 6, 2, 7, 1, 5, 4, 8, 3, 9, 5, 0, 1];
    let holdings = [2, 1, 1, 3, 9, 2, 4, 1, 3, 6, 9, 1, 1, 2];
    let notes: [(&[u64], &str); 4] = [
        (&hello, "hello"),
        (&[1, 3, 9, 1], "clearance"),
        (&holdings, "holdings"),
        (&[4, 1, 6, 3, 2, 77, 8, 42], "fetched"),
    ];
    for (note, name) in notes {
        let golden = numbers(&[&stamp, note].concat());
        let envelope =
            Envelope::from_parts(NodeId(1), NodeId(2), None, &golden, &numbers(&NO_HISTORY))
                .expect(name);
        assert_eq!((envelope.name(), envelope.attachment()), (name, golden));
    }
}

#[test]
fn the_state_of_a_repair() {
    let mut repair = RepairStatus::default();
    repair.doubt = Some(Doubt::Votes);
    repair.peers_in_doubt = vec![NodeId(3)];
    repair.missing = vec![(Index(4), Index(5))];
    let golden = numbers(&[1, 0, 1, 3, 0, 1, 4, 5]);
    assert_eq!(repair.to_bytes(), golden);
    assert_eq!(RepairStatus::from_bytes(&golden), Some(repair.clone()));

    repair.unheard = vec![NodeId(2)];
    let longer = [golden, numbers(&[1, 2])].concat();
    assert_eq!(repair.to_bytes(), longer);
    assert!(repair.to_string().contains("member 2 is not heard"));
    assert_eq!(RepairStatus::from_bytes(&longer), Some(repair.clone()));

    repair.forked = vec![NodeId(7)];
    let longest = [longer, numbers(&[1, 7])].concat();
    assert_eq!(repair.to_bytes(), longest);
    assert_eq!(RepairStatus::from_bytes(&longest), Some(repair));
}

#[test]
fn the_history_of_a_message() {
    let clearance = numbers(&[7, 8, 3, 9, 5, 1, 1, 1, 3, 9, 1]);
    let with =
        |history: &[u8]| Envelope::from_parts(NodeId(1), NodeId(2), None, &clearance, history);
    // Two terms, each as first index, term and nonce; the last and the committed index; a term set aside.
    let golden = numbers(&[2, 1, 1, 77, 6, 3, 88, 9, 5, 1, 10, 4, 99]);
    assert_eq!(with(&golden).unwrap().history(), golden);
    assert_eq!(
        with(&[&golden[..], b"later"].concat()).unwrap().history(),
        golden
    );
    // The sender's other members follow the terms.
    let with_members = [golden.clone(), numbers(&[2, 3, 4])].concat();
    assert_eq!(with(&with_members).unwrap().history(), with_members);
    assert!((1..golden.len()).all(|len| with(&golden[..len]).is_none()));
    assert_eq!(with(&numbers(&[2, 6, 3, 88, 1, 1, 77, 9, 5, 0])), None);
}

#[test]
fn reads_at_followers_snapshots_and_backups() {
    check(Call::ReadIndex, &[10]);
    check(Call::CatchUp, &[11]);
    check(Call::ReadHere(vec![42]), &[12, 1, 42]);
    check(Call::ReadAfter(7, vec![42]), &[13, 7, 1, 42]);
    check(Call::StatusOf(7), &[14, 7]);
    let (node, covering) = (Some(7), 8);
    check(Call::Snapshot { node, covering }, &[15, 1, 7, 8]);
    check(Call::BeginBackup, &[16]);
    check(Call::NextPiece, &[17]);
    check(Answer::Elsewhere("x".to_owned()), b"\x0b\x01x");
    check(Answer::Index(7), &[12, 7]);
    check(Answer::Saving(7), &[13, 7]);
}

#[test]
fn comparisons_and_slow_queries() {
    check(Call::Compare, &[18]);
    check(Answer::Working, &[14]);
}

#[test]
fn withdrawals_and_foundings() {
    check(Call::Withdraw(7), &[19, 7]);
    check(
        Call::Found(Tickets([(1, 7), (2, 8)].into())),
        &[20, 2, 1, 7, 2, 8],
    );
}

#[test]
fn an_offer_is_a_call_for_the_status_with_a_field() {
    let (call, fields) = Call::Offer(300).to_frame(Fields::default());
    assert_eq!(*call, Call::Status);
    assert_eq!(fields.encode(vec![]), [37, 3, 1, 0xac, 2]);
    assert_eq!(Call::Status.complete(&fields).unwrap(), Call::Offer(300));
}

#[test]
fn the_headway_of_a_peer() {
    let (own, told) = (Headways::default(), Headways::default());
    own.set_room(300);
    let fields = own.tell(Index(7), Fields::default());
    assert_eq!(fields.encode(vec![]), [32, 4, 1, 7, 0xac, 2]);
    told.hear(NodeId(2), &fields).unwrap();
    let (applied, room) = (Index(7), 300);
    assert_eq!(told.of_peer(NodeId(2)), Some(Headway { applied, room }));
    own.set_needed(vec![NodeId(3)]);
    for (follower, bytes) in [(2, &[][..]), (3, &[33, 1, 1])] {
        let fields = own.tell_need(NodeId(follower), Fields::default());
        assert_eq!(fields.encode(vec![]), bytes);
        told.hear_need(&fields).unwrap();
        assert_eq!(told.take_is_needed(), follower == 3);
    }
    // The peer has restarted, and has not measured its room yet.
    told.hear(NodeId(2), &Fields::default()).unwrap();
    assert_eq!(told.of_peer(NodeId(2)), None);
}
