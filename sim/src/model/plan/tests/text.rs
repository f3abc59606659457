//! Tests the text form of plans: printing and parsing round-trip, and errors give the line and the
//! reason.

use std::mem::discriminant;

use strum::EnumCount;

use super::EVERY_STORE_OP;
use crate::model::plan::action_text::cluster_actions;
use crate::model::plan::store_op_text::store_actions;
use crate::model::plan::{Plan, StoreOp, fields};

/// Parses a text, and returns its canonical form or the error.
fn canonical(text: &str) -> String {
    match text.parse::<Plan>() {
        Ok(plan) => plan.to_string(),
        Err(e) => e.to_string(),
    }
}

#[track_caller]
fn check(text: &str, expected: &str) {
    assert_eq!(canonical(text).trim_end(), expected.trim(), "of:\n{text}");
}

/// Each case is some lines that follow a two-line header, then `! ` and the expected error.
#[track_caller]
fn check_refusals(scenario: &str, cases: &str) {
    let mut lines = vec![];
    for line in cases.trim().lines().map(str::trim) {
        if let Some(error) = line.strip_prefix("! ") {
            let text = std::mem::take(&mut lines).join("\n");
            check(&format!("plan 1\nscenario {scenario}\n{text}"), error);
        } else {
            lines.push(line);
        }
    }
    assert!(lines.is_empty(), "a case without its error");
}

#[test]
fn a_short_plan_takes_the_defaults() {
    check(
        "# by hand\n\nplan 1 # the version\nscenario raft-3\n  cluster  nodes=5 tick_ms=10\nnet\n\
         s4 @1200 partition leader one_way for=3000\n\
         s5 @1500 crash n2 down=400 op=sync:log-* nth=3 point=mid during=recovery\n\
         s6 @1500 crash n2 op=write\n\
         s7 @1500 crash n5\n\
         s8 kill follower.1\n\
         s9 @2000 partition n1,n3\n\
         s10 @2000 fail n1 op=sync nth=2 fault=eio\n\
         s11 @2000 full leader bytes=4096 for=2000\n\
         s12 @2000 evict n2\n\
         s13 @2000 slow n3 factor=20\n\
         s14 @2500 rot leader\n\
         s15 @2500 unreadable n2 file=snapshot\n\
         s16 lose n2,n3 kind=append\n\
         s17 lose leader to=n1 kind=pre-vote for=20\n\
         s18 mend 16\n\
         s19 await n2 until=receives:append-accepted nth=2\n\
         s20 await leader until=stalls within=100\n\
         s21 heal",
        "plan 1\nscenario raft-3\nseed 0x0\ncluster nodes=5\n\
         s4 @1200 partition leader one_way for=3000\n\
         s5 @1500 crash n2 during=recovery op=sync:log-* nth=3 point=mid down=400\n\
         s6 @1500 crash n2 op=write nth=1 point=before down=500\n\
         s7 @1500 crash n5 op=* nth=0 point=before down=500\n\
         s8 kill follower.1 down=200\n\
         s9 @2000 partition n1,n3 for=1000\n\
         s10 @2000 fail n1 op=sync nth=2 fault=eio\n\
         s11 @2000 full leader bytes=4096 for=2000\n\
         s12 @2000 evict n2\n\
         s13 @2000 slow n3 factor=20 for=1000\n\
         s14 @2500 rot leader file=*\n\
         s15 @2500 unreadable n2 file=snapshot\n\
         s16 lose n2,n3 kind=append for=3600000\n\
         s17 lose leader to=n1 kind=pre-vote for=20\n\
         s18 mend 16\n\
         s19 await n2 until=receives:append-accepted nth=2 within=5000\n\
         s20 await leader until=stalls nth=1 within=100\n\
         s21 heal",
    );
}

/// The parser knows only the actions in these two lists, and the compiler can't check a list.
#[test]
#[allow(clippy::disallowed_types, reason = "discriminants have no order")]
fn every_kind_of_step_is_in_the_list_of_the_parser() {
    use std::collections::HashSet;

    use crate::model::Action;
    use crate::model::plan::action_text::loss_actions;
    let (mut actions, mut store_ops) = (HashSet::new(), HashSet::new());
    for action in [cluster_actions(), loss_actions().into(), store_actions()].concat() {
        actions.insert(discriminant(&action));
        if let Action::Store(op) = &action {
            store_ops.insert(discriminant(op));
        }
    }
    assert_eq!(actions.len(), Action::COUNT, "add it to `cluster_actions`");
    assert_eq!(store_ops.len(), StoreOp::COUNT, "add it to `store_actions`");
}

#[test]
fn a_store_plan_has_actions_of_its_own() {
    check(EVERY_STORE_OP, EVERY_STORE_OP);
}

/// Changing a default changes the meaning of existing plans, so it needs a new version of the
/// format.
#[test]
fn the_defaults_of_version_1() {
    let plan: Plan = "plan 1\nscenario raft-3".parse().unwrap();
    assert_eq!(
        fields::print(&plan.cluster).join(" "),
        "nodes=3 spares=0 tick_ms=10 election_ticks=15 heartbeat_ticks=3 segment_bytes=4096 \
         chunk_bytes=1024 cache_bytes=65536 append_bytes_max=4096 inflight_max=8 \
         snapshot_every=100 duration_ms=20000 converge_ms=10000 trail_entries=0 \
         commit_hint_every=0 unsynced_bytes=65536 reserve_bytes=0 heal=all drift=0/1"
    );
    assert_eq!(
        fields::print(&plan.net).join(" "),
        "latency_us=500..2000 loss=0/1 duplicate=0/1 reorder=0/1 reorder_us_max=10000 \
         corrupt=0/1 uneven=1 bandwidth=0"
    );
    assert_eq!(
        fields::print(&plan.disk).join(" "),
        "op_us=20..100 sync_us=200..2000 short=0/1 stall=0/1 stall_us_max=300000 \
         profile=posix-worst"
    );
    assert_eq!(
        fields::print(&plan.workload).join(" "),
        "clients=3 readers=0 keys=4 value_bytes_max=200 reads=1/3 think_ms_max=20 timeout_ms=1000"
    );
}

#[test]
fn refusals_of_the_header() {
    check("", "line 1: expected `plan 5`, found nothing");
    check("\n# x\n", "line 2: expected `plan 5`, found nothing");
    check("plan 6", "line 1: plan version 6, this build knows up to 5");
    check("plan 0", "line 1: expected `plan 5`, found `plan 0`");
    check(
        "plan one two",
        "line 1: expected `plan 5`, found `plan one two`",
    );
    check(
        "scenario store",
        "line 1: expected `plan 5`, found `scenario store`",
    );
    check("plan 1\n\n", "line 2: section `scenario` is missing");
    check(
        "plan 1\ns1 check",
        "line 2: `scenario`, which comes before the first step, is missing",
    );
}

#[test]
fn refusals_of_sections() {
    let cases = "
        cluster nodes=0
          ! line 3: nodes is `0`; allowed: a number from 1 to 7
        cluster nodes=8
          ! line 3: nodes is `8`; allowed: a number from 1 to 7
        cluster nodes=
          ! line 3: nodes is ``; allowed: a number from 1 to 7
        cluster nodes
          ! line 3: `nodes` is either a word of its own or KEY=VALUE, once
        cluster nodes=3 nodes=3
          ! line 3: key `nodes` was given before
        cluster segment_bytes=99999999999
          ! line 3: segment_bytes is `99999999999`; allowed: a number from 1024 to 67108864
        cluster duration_ms=3600001
          ! line 3: duration_ms is `3600001`; allowed: a number from 0 to 3600000
        cluster heartbeat_ticks=15
          ! line 3: heartbeat_ticks is `15`; allowed: fewer than election_ticks, 15
        net loss=1/0
          ! line 3: loss is `1/0`; allowed: a ratio from 0/1 to 1/1, such as 1/100
        net loss=3/2
          ! line 3: loss is `3/2`; allowed: a ratio from 0/1 to 1/1, such as 1/100
        net latency_us=5..1
          ! line 3: latency_us is `5..1`; allowed: LOW..HIGH, within 0..60000000
        disk speed=5
          ! line 3: unknown key `speed`; \
            known: op_us, sync_us, short, stall, stall_us_max, profile, direct
        seed
          ! line 3: seed is missing
        seed abc
          ! line 3: seed is `abc`; allowed: a decimal or 0x number of 64 bits
        seed 1
        seed 1
          ! line 4: section `seed` was given before
        s1 evict n1
        net
          ! line 4: section `net` after the first step; sections come first
        nett
          ! line 3: unknown section or step `nett`; \
            known: scenario, seed, cluster, node, limits, host, net, disk, workload, programs, and steps such as `s1`
        net \u{7}
          ! line 3: a control character";
    check_refusals("raft-3", cases);
    let long = "x".repeat(100);
    let expected = format!(
        "line 3: seed is `{}...`; allowed: a decimal or 0x number of 64 bits",
        "x".repeat(40)
    );
    check(&format!("plan 1\nscenario raft-3\nseed {long}"), &expected);
}

#[test]
fn refusals_of_steps() {
    let cases = "
        s1
          ! line 3: the action is missing
        s1 explode n1
          ! line 3: unknown action `explode`; \
            known: partition, crash, kill, fail, full, evict, slow, rot, unreadable, \
            lose, hold, mend, await, heal, pause, jump, \
            add_learner, promote, remove, transfer, lose_disk, reset, kill_after, stall, act, upgrade, crash_on_ack, preempt, flood, wipe, roll_back, delete, rot_entries
        s1 append 1/1:8
          ! line 3: unknown action `append`; \
            known: partition, crash, kill, fail, full, evict, slow, rot, unreadable, \
            lose, hold, mend, await, heal, pause, jump, \
            add_learner, promote, remove, transfer, lose_disk, reset, kill_after, stall, act, upgrade, crash_on_ack, preempt, flood, wipe, roll_back, delete, rot_entries
        s1 evict
          ! line 3: target is missing
        s1 evict n1 n2
          ! line 3: unknown key `n2`; known: none here
        s1 evict nobody
          ! line 3: target is `nobody`; allowed: a member such as n1, leader, or follower.0
        s1 evict n4
          ! line 3: target is `n4`; allowed: members n1 to n3, as many as `cluster` says
        s1 partition n2,n5
          ! line 3: side is `n2,n5`; allowed: members n1 to n3, as many as `cluster` says
        s1 partition n2,n1
          ! line 3: side is `n2,n1`; \
            allowed: leader, leader-minority, ring, bridge.n2, \
            or members in ascending order such as n1,n3
        s1 lose n1 to=n4 kind=append
          ! line 3: side is `n4`; allowed: members n1 to n3, as many as `cluster` says
        s1 lose n1
          ! line 3: kind is missing
        s1 await n1 until=sends:a/b
          ! line 3: until is `sends:a/b`; allowed: the name of a message, as traces have it: \
            append, say, or * for any
        s1 crash n1 point=never
          ! line 3: point is `never`; allowed: one of before mid after
        s1 crash n1 op=smash
          ! line 3: op is `smash`; \
            allowed: an operation such as write, sync:log-*, rename:snapshot or *
        s1 crash n1 keep=everything
          ! line 3: keep is `everything`; allowed: none, or fates as a power cut reports them
        s4 @5 partition n1 one_way=yes
          ! line 3: `one_way=yes` is either a word of its own or KEY=VALUE, once
        s1 @3600001 evict n1
          ! line 3: time is `@3600001`; allowed: @0 to @3600000, in milliseconds
        s1 kill n1 down=3600001
          ! line 3: down is `3600001`; allowed: a number from 0 to 3600000
        s1 evict n1

        s1 evict n2
          ! line 5: step `s1` was given before";
    check_refusals("raft-3", cases);
}

#[test]
fn refusals_of_store_steps() {
    let cases = "
        s1 @5 check
          ! line 3: time is `@5`; allowed: none, the steps of `store` just follow one another
        s1 append
          ! line 3: entry is missing
        s1 append 1/1:8 1/3:8
          ! line 3: entry is `1/3:8`; allowed: index 2 in term 1 or later, after 1/1:8
        s1 append 2/1:8 1/2:8
          ! line 3: entry is `1/2:8`; allowed: index 2 in term 2 or later, after 2/1:8
        s1 append 0/1:8
          ! line 3: entry is `0/1:8`; allowed: TERM/INDEX:BYTES such as 1/7:100, \
            positions from 1 to 1099511627776, bytes up to 1048576
        s1 append 1/1:1048576 1/2:1
          ! line 3: entries is `1048577 bytes`; allowed: up to 1048576 bytes in one step
        s1 truncate
          ! line 3: from is missing
        s1 install last=3
          ! line 3: term is missing
        s1 crash nth=0
          ! line 3: nth is `0`; allowed: a number from 1 to 1000000
        s1 evict n1
          ! line 3: unknown key `n1`; known: none here
        s1 rot file=
          ! line 3: file is ``; allowed: a name such as hardstate or log-*
        s1 rot sector=-1
          ! line 3: sector is `-1`; allowed: a number from 0 to 4294967295
        s1 unreadable bit=1
          ! line 3: unknown key `bit`; known: file, sector";
    check_refusals("store", cases);
}

#[test]
fn the_section_node_needs_version_2_and_a_cluster_of_the_engine() {
    let text = "plan 2\nscenario raft-3\nseed 0x0\nnode plain backlog_max=4 apply_us=9\n";
    let mut plan: Plan = text.parse().unwrap();
    assert_eq!(plan.to_string(), text.replace("plan 2", "plan 3"));
    assert_eq!(plan.to_string().parse().as_ref(), Ok(&plan));
    plan.node = Default::default();
    assert_eq!(plan.to_string(), "plan 1\nscenario raft-3\nseed 0x0\n");
    assert_eq!("plan 2\nscenario raft-3".parse(), Ok(plan));

    let refusal = |text: &str| text.parse::<Plan>().unwrap_err().to_string();
    assert_eq!(
        refusal(&text.replace("plan 2", "plan 1")),
        "line 4: a section is `node`; allowed: only after the line `plan 2`"
    );
    for text in ["node plain\nscenario store", "scenario store\nnode plain"] {
        assert!(refusal(&format!("plan 2\n{text}")).ends_with("for a cluster of the engine"));
    }
}

#[test]
fn version_3_has_the_nodes_of_the_server() {
    use crate::model::plan::NodeSetup;
    let text = "plan 3\nscenario raft-3\nseed 0x0\n";
    let plan: Plan = text.parse().unwrap();
    let node = NodeSetup {
        lends_reads: false,
        ..NodeSetup::server()
    };
    assert_eq!((plan.node, &*plan.to_string()), (node, text));

    let older = "plan 2\nscenario raft-3\nnode sessions_max=1".parse::<Plan>();
    assert!(older.unwrap_err().to_string().contains("unknown key"));
    let store: Plan = "plan 3\nscenario store".parse().unwrap();
    assert_eq!(store.to_string(), "plan 1\nscenario store\nseed 0x0\n");
}

#[test]
fn limits_and_hosts_need_version_4_and_keep_its_defaults_apart() {
    use crate::model::Plan;

    for text in [
        "plan 4\nscenario store\nseed 0x0\nlimits open_files=0 write_bytes=64\nhost audits\n",
        "plan 4\nscenario raft-5\nseed 0x0\ncluster nodes=3\nnode detached inline_reads\n",
    ] {
        assert_eq!(text.parse::<Plan>().unwrap().to_string(), text);
    }
    for (text, why) in [
        ("plan 3\nscenario store\nlimits open_files=1", "`plan 4`"),
        ("plan 4\nscenario toy\nprograms write_back", "`plan 5`"),
        (
            "plan 4\nhost audits\nscenario raft-3",
            "only for a single store",
        ),
        (
            "plan 4\nscenario store\nlimits recovery_bytes=8",
            "from 128",
        ),
        ("plan 4\nscenario store\nlimits writebytes=8", "write_bytes"),
    ] {
        let error = text.parse::<Plan>().unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn only_a_step_that_may_leave_no_trace_lets_a_run_leave_the_fault_model() {
    let is_best_effort = |step: &str| {
        let text = format!("plan 4\nscenario repair\ns1 @100 kill n2\ns2 @200 {step}\n");
        let plan: crate::model::Plan = text.parse().unwrap();
        plan.may_lose_data_silently()
    };
    for step in [
        "roll_back n1",
        "delete n1",
        "fail n1 op=write fault=lost",
        "fail n1 op=write fault=misdirected",
    ] {
        assert!(is_best_effort(step), "{step}");
    }
    for step in [
        "wipe n1",
        "rot_entries n1",
        "crash n1",
        "fail n1 op=sync fault=eio",
        "fail n1 op=write fault=enospc",
    ] {
        assert!(!is_best_effort(step), "{step}");
    }
}
