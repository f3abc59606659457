//! Tests how trace records are printed in each `Style`. `Stream` (`check/testing.rs`) builds the
//! records by hand. The first argument of most of its methods is the node, and `2/5` is term/index.

use afterimage_host::raft::Body;
use afterimage_host::store::Report;
use afterimage_host::{
    Entry, Event, Index, Membership, NodeId, Phase, Reply, Role, SnapshotMeta, Term,
};

use super::super::TraceEvent;
use super::super::text::{Style, line};
use crate::check::testing::*;
use crate::disk::{CrashPoint, CrashReport, Effect, FateRow, FaultKind, OpId, OpKind, OpOutcome};

fn text(stream: Stream, style: &Style) -> String {
    let lines: Vec<String> = stream
        .records()
        .iter()
        .filter_map(|record| line(record, style))
        .collect();
    lines.join("\n")
}

const SEGMENT: &str = "log-00000000000000000001-0000000000000002.seg";

#[test]
fn a_single_node() {
    let lines = [
        format!("kept  .3    sector 1      {SEGMENT} @624+400"),
        "lost  .4    rename        snapshot-9f.tmp -> snapshot".to_owned(),
    ];
    // A trace shows only the line of a row.
    let fates = lines.map(|line| FateRow {
        kept: line.starts_with("kept"),
        op: OpId { boot: 0, n: 3 },
        path: String::new(),
        effect: Effect::Size,
        line,
        made_us: None,
    });
    let report = CrashReport {
        fates: fates.into(),
        lost: 1,
        kept: 1,
        ..CrashReport::default()
    };
    let power_cut = OpOutcome::Crash(CrashPoint::Before);
    let eio = OpOutcome::Injected(FaultKind::Eio);
    let stream = Stream::new()
        .append(1, "1/1..2 2/3")
        .disk(1, OpKind::Write, SEGMENT, 512, OpOutcome::Ok)
        .disk(2, OpKind::Sync, SEGMENT, 0, OpOutcome::Ok)
        .durable(1, 3)
        .disk(2, OpKind::Read, SEGMENT, 0, OpOutcome::Ok)
        .disk(3, OpKind::Rename, "snapshot-9f.tmp", 0, OpOutcome::Ok)
        .disk(4, OpKind::SyncDir, "", 0, power_cut)
        .push(Some(1), TraceEvent::PowerCut(report))
        .boot(1)
        .event(1, Event::Begin(Phase::Recovery))
        .disk(0, OpKind::Read, SEGMENT, 0, eio)
        .event(
            1,
            Event::Decided {
                what: format!("{SEGMENT} ends at 2"),
            },
        )
        .event(
            1,
            Event::Recovered(Box::new(Report {
                first_index: Index(1),
                last_index: Index(2),
                torn_tail: Some((SEGMENT.into(), 624)),
                garbage: vec!["snapshot-9f.tmp".into()],
                decisions: vec![format!("{SEGMENT} ends at 2")],
                ..Report::default()
            })),
        )
        .up(1, voted(snapshot(log("1/1..2"), "1/1", 7), 3, Some(2)))
        .truncate(1, 2)
        .installed(1, "2/9", DROPS_LOG);
    insta::assert_snapshot!(text(stream, &Style::SINGLE), @r"
      append          1/1..2 2/3
      .1   write      log-1.2 @512+744
      .2   sync       log-1.2
      durable         3
      .3   rename     snapshot.tmp -> snapshot
      .4   sync_dir   .  CRASH before
      CRASH           lost=1 kept=1
           kept  .3    sector 1      log-1.2 @624+400
           lost  .4    rename        snapshot.tmp -> snapshot
      boot            incarnation=1
           read       log-1.2 @0+744  FAULT eio
      decide          log-1.2 ends at 2
      recovered       first=1 last=2 snapshot=none term=0 proven=0 torn=log-1.2@624 garbage=1
      up              first=1 last=2 snapshot=1/1 term=3 vote=n2 log=1/1..2
      truncate        from=2
      installed       snapshot=2/9 log=discarded
    ");
}

#[test]
fn a_cluster() {
    let entry = |term, index| Entry::command(Index(index), Term(term), [0; 9]);
    let stream = Stream::new()
        .role(1, 2, afterimage_host::Role::Leader)
        .sent(
            1,
            2,
            2,
            Body::Append {
                prev_index: Index(4),
                prev_term: Term(1),
                commit: Index(3),
                entries: vec![entry(1, 5), entry(2, 6), entry(2, 7), entry(2, 8)],
            },
        )
        .sent(
            1,
            3,
            2,
            Body::Snapshot {
                meta: SnapshotMeta {
                    last_index: Index(9),
                    last_term: Term(2),
                    membership: Membership::default(),
                },
                offset: 512,
                data: vec![0; 100],
                done: true,
            },
        )
        .put(1, 4, 7, 31)
        .reply(1, 4, Reply::NotLeader { leader: None })
        .wrote(1, 4, 8)
        .get(2, 1, 7)
        .read(2, 1, 8, 31)
        .push(
            None,
            TraceEvent::Step {
                id: 3,
                note: "partition n1".to_owned(),
            },
        )
        .up(2, empty())
        .push(
            Some(3),
            TraceEvent::Delivered {
                from: NodeId(1),
                kind: "append",
                claim: crate::model::member::Claim::Nothing,
            },
        )
        .push(
            Some(3),
            TraceEvent::Dropped {
                from: NodeId(3),
                to: NodeId(1),
                kind: "append-accepted",
                why: "loss",
            },
        )
        .healed()
        .converged()
        .ends_as(1, Role::Leader, 3, 9, 0x5eed);
    insta::assert_snapshot!(text(stream, &Style::CLUSTER), @r"
    0.000 n1       role       leader term=2
    0.001 n1       send       n2 append term=2 prev=1/4 commit=3 1/5 2/6..8
    0.002 n1       send       n3 snapshot term=2 snapshot=2/9 @512+100 done
    0.003          invoke     c1#4 put k7=31
    0.004          reply      c1#4 not the leader
    0.005          reply      c1#4 done version=8
    0.006          invoke     c2#1 get k7
    0.007          reply      c2#1 done version=8 value=31
    0.008          step       s3 partition n1
    0.009 n2       up         first=1 last=0 snapshot=none term=0
    0.010 n3       receive    n1 append
    0.011 n3       drop       n3>n1 append-accepted (loss)
    0.012          healed
    0.013          converged  after 0.001 ms
    0.014 n1       final      term=3 commit=9 applied=9 leader
    ");
}

#[test]
fn only_the_full_style_shows_phases_and_successful_reads() {
    let check = |what: TraceEvent, shown: [bool; 3]| {
        let stream = Stream::new().push(Some(1), what);
        let record = &stream.records()[0];
        let styles = [Style::SINGLE, Style::CLUSTER, Style::FULL];
        assert_eq!(styles.map(|s| line(record, &s).is_some()), shown);
    };
    let read = |outcome| TraceEvent::Disk(op(1, OpKind::Read, SEGMENT, 0, outcome));
    check(read(OpOutcome::Ok), [false, false, true]);
    check(read(OpOutcome::Injected(FaultKind::Eio)), [true; 3]);
    check(read(OpOutcome::Crash(CrashPoint::Mid)), [true; 3]);
    check(
        TraceEvent::Engine(Event::Begin(Phase::Roll)),
        [false, false, true],
    );
    let write = op(1, OpKind::Write, SEGMENT, 0, OpOutcome::Ok);
    check(TraceEvent::Disk(write), [true; 3]);
    check(TraceEvent::Killed, [true; 3]);
}
