//! Members that repair themselves, in written plans. The generated ones are the scenario `repair`.

use std::collections::BTreeSet;

use afterimage_engine_sim::mutants;
use afterimage_sim::fault_model::{UnnoticedLoss, WaitCause};
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::{Invariant, Verdict};

fn try_run(text: &str, is_traced: bool) -> RunReport {
    let plan: Plan = text.parse().unwrap();
    let options = RunOptions {
        trace: is_traced.then_some(Detail::Story),
        ..RunOptions::default()
    };
    afterimage_engine_sim::runner(None).run_with(&plan, options)
}

fn run(text: &str, is_traced: bool) -> RunReport {
    let report = try_run(text, is_traced);
    assert_eq!(
        report.verdict,
        Verdict::Pass,
        "{text}{:?}",
        report.violation
    );
    report
}

fn run_with_bug(text: &str, bug: &str) -> RunReport {
    let (plan, bug): (Plan, _) = (text.parse().unwrap(), mutants::find(bug).unwrap());
    let options = RunOptions::with_mutant(Some(bug));
    afterimage_engine_sim::runner(None).run_with(&plan, options)
}

fn waits(report: &RunReport) -> bool {
    report.waited.is_some()
}

/// Three members have the committed commands 2 to 5. Four bits of `case` for each member say which
/// of its copies are damaged.
fn four_entries(case: u32, keys: &str) -> String {
    let mut text = "plan 2\nscenario repair\nseed 1\n\
        cluster nodes=3 tick_ms=20 election_ticks=5 heartbeat_ticks=2 converge_ms=1200\n\
        workload clients=1 readers=0 reads=0/1 think_ms_max=200\n\
        s1 await n1 until=durable nth=5\n"
        .to_owned();
    for node in 1..=3 {
        let (id, mask) = (node + 1, case >> (4 * (node - 1)) & 15);
        text += &format!("s{id} @15 rot_entries n{node} down=1 mask={mask} {keys}\n");
    }
    text + "s5 @20 heal\n"
}

fn lost_everywhere(case: u32) -> BTreeSet<u64> {
    let lost = case & case >> 4 & case >> 8;
    (0..4)
        .filter(|bit| lost >> bit & 1 == 1)
        .map(|bit| 5 - bit)
        .collect()
}

/// The entries that a member's last report names as without a copy.
fn named_as_lost(trace: &str, node: &str) -> BTreeSet<u64> {
    let is_report = |line: &&str| line.contains(node) && line.contains("waits for a repair: ");
    let report = trace.lines().rfind(is_report).expect("it reports");
    let parts = report.split_once("repair: ").unwrap().1.split("; ");
    let ranges = parts
        .filter(|part| part.ends_with("no intact copy"))
        .flat_map(|part| {
            let numbers =
                Vec::from_iter(part.split(' ').filter_map(|word| word.parse::<u64>().ok()));
            numbers[0]..=numbers[numbers.len() - 1]
        });
    ranges.collect()
}

/// The experiment of "Protocol-Aware Recovery for Consensus-Based Storage" (FAST '18).
#[test]
fn one_intact_copy_of_each_entry_is_enough() {
    let trace = run(&four_entries(0xfff, ""), true).trace.unwrap();
    assert_eq!(
        trace.matches("flips in the entries {2, 3, 4, 5}").count(),
        3,
        "{trace}"
    );
    assert!(trace.contains("commit     5"), "{trace}");

    let mut counts = [0, 0];
    for case in 0..4096 {
        let lost = lost_everywhere(case);
        let report = run(&four_entries(case, ""), !lost.is_empty());
        assert_eq!(waits(&report), !lost.is_empty(), "case {case:03x}");
        counts[usize::from(waits(&report))] += 1;
        let Some(trace) = &report.trace else { continue };
        let (_, after) = trace.split_once("a bit flips").unwrap();
        let (after, _) = after.split_once("loss-accepted").unwrap();
        assert!(!after.contains("leader term="), "case {case:03x}: {after}");
        for node in [" n1 ", " n2 ", " n3 "] {
            assert_eq!(named_as_lost(after, node), lost, "case {case:03x},{node}");
        }
    }
    assert_eq!(counts, [2401, 1695]);
}

#[test]
fn an_entry_keeps_its_index_and_term_if_the_bit_flips_in_its_header() {
    for case in (0..4096)
        .step_by(17)
        .filter(|case| lost_everywhere(*case).is_empty())
    {
        assert!(
            !waits(&run(&four_entries(case, "headers"), false)),
            "case {case:03x}"
        );
    }
}

#[test]
fn a_leader_that_meets_damage_hands_over() {
    let plan = "plan 1\nscenario repair\ncluster duration_ms=6000 snapshot_every=10000\n\
        s1 await n1 until=up\ns2 @500 transfer n1\ns3 @1500 rot n1 file=log-* sector=1\n\
        s4 @1500 evict n1\n";
    let trace = run(plan, true).trace.unwrap();
    let mut rest = trace.split_once("cache evicted").unwrap().1;
    for next in [
        "timeout-now",
        "is damaged, and is kept as",
        "n1       role       follower",
    ] {
        rest = rest
            .split_once(next)
            .unwrap_or_else(|| panic!("no {next:?} in {rest}"))
            .1;
    }
}

#[test]
fn two_wiped_members_of_three_do_not_found_the_cluster_again() {
    let plan = "plan 2\nscenario repair\ncluster duration_ms=2000 converge_ms=4000\n\
        s1 @1000 wipe n1\ns2 @1000 wipe n2\n";
    let report = run(plan, true);
    assert_eq!(report.waited, Some(WaitCause::VotesForgotten));
    assert_eq!(report.faults["loss-accepted"], 1);
    let trace = report.trace.unwrap();
    assert!(
        trace.contains("member 1 may have forgotten its votes"),
        "{trace}"
    );
}

/// The limit that `docs/internals/repair.md` states.
#[test]
fn a_rollback_that_no_peer_in_reach_remembers_is_outside_the_fault_model() {
    let plan = "plan 2\nscenario repair\ncluster duration_ms=5000\n\
        s1 await n1 until=up\ns2 @500 transfer n1\ns3 @1000 partition n3 for=1000\n\
        s4 @2000 partition n1 for=2000\ns5 @2000 roll_back n2 by=500\n";
    let report = try_run(plan, false);
    assert_eq!(
        report.outside_fault_model(),
        Some(UnnoticedLoss::WitnessesAway)
    );
    assert_eq!(report.verdict, Verdict::Vacuous);
    assert!(report.detail().contains("n2 has lost the entries after"));
    run(&plan.replace("roll_back n2 by=500", "wipe n2"), false);
}

/// n3 has never met n2, so only the empty disk shows the loss.
#[test]
fn an_empty_disk_needs_no_witness_and_excuses_no_loss() {
    let plan = "plan 4\nscenario repair\nseed 1\ncluster duration_ms=3000\n\
        s1 @0 partition n3 for=1500\ns2 @1500 partition n1 for=1400\ns3 @1500 wipe n2\n";
    run(plan, false);
    for bug in ["identity-reused", "wiped-member-votes"] {
        let verdict = run_with_bug(plan, bug).verdict;
        assert!(matches!(verdict, Verdict::Fail(_)), "{bug}: {verdict:?}");
    }
    // A server that founds on any empty disk is back before its first start.
    let founds_again = try_run(&plan.replace("wipe n2", "roll_back n2 by=1500"), false);
    assert!(founds_again.outside_fault_model().is_some());
}

#[test]
fn members_that_found_again_may_wait_only_if_the_first_voters_lack_a_majority() {
    let waited = |founders| {
        let mut plan = format!(
            "plan 3\nscenario repair\ncluster nodes={founders} duration_ms=3000\n\
            workload clients=0\ns1 @600 remove n1 stop\n"
        );
        for id in 2..=founders {
            plan += &format!("s1{id} @2000 roll_back n{id} down=200 by=2000\n");
        }
        try_run(&plan, false).waited
    };
    assert_eq!(waited(2), Some(WaitCause::MemberGone));
    assert_eq!(waited(3), None);
}

#[test]
fn joiners_that_have_gone_back_may_not_wait_if_they_can_elect_one_of_them() {
    let ends = |converge_ms| {
        let plan = format!(
            "plan 4\nscenario dense\nseed 1\n\
            cluster election_ticks=20 nodes=1 spares=2 duration_ms=3950 converge_ms={converge_ms}\n\
            workload clients=2 reads=0/1 timeout_ms=50 think_ms_max=20 value_bytes_max=0\n\
            s1 @500 add_learner n2\ns2 @520 add_learner n3\ns3 @1000 roll_back n3 by=100 down=0\n\
            s4 @1500 promote n2\ns5 @1700 promote n3\ns6 @2000 remove n1 stop\ns7 @2500 transfer n2\n\
            s8 @3000 partition n2 for=1000\ns9 @3900 roll_back n2 by=895 down=0\n"
        );
        let report = try_run(&plan, false);
        (report.verdict, report.waited)
    };
    assert_eq!(ends(10_000), (Verdict::Pass, None));
    // No election fits into this deadline, which so stands in for a bug.
    assert_eq!(ends(20), (Verdict::Fail(Invariant::Converges), None));
}

#[test]
fn a_leader_that_syncs_after_its_followers_must_notice_its_rollback_too() {
    let plan = "plan 4\nscenario dense\nseed 1\ncluster election_ticks=20 duration_ms=4000\n\
        net latency_us=500..600\ndisk sync_us=1000..1200\n\
        workload clients=2 reads=0/1 timeout_ms=50 think_ms_max=20 value_bytes_max=0\n\
        s1 @1000 slow n1 factor=20 for=2000\ns2 @2500 roll_back n1 by=1000 down=0\n";
    run(plan, false);
    let report = run_with_bug(plan, "rollback-unnoticed");
    let detail = report.detail();
    assert!(detail.contains("remembers more of n1"), "{detail}");
}

const FOUNDED_ALONE: &str = "plan 3\nscenario repair\ncluster nodes=1 spares=2 duration_ms=3000\n\
    s1 @600 add_learner n2\ns2 @700 promote n2\ns3 @800 add_learner n3\ns4 @900 promote n3\n\
    s5 @1200 transfer n2\ns6 @2000 roll_back n1 by=1450\n";

#[test]
fn a_founder_that_goes_back_in_reach_of_its_peers_is_repaired() {
    let report = run(FOUNDED_ALONE, false);
    assert!(!report.faults.contains_key("founder-replaced") && report.waited.is_none());
}

#[test]
fn a_run_outside_the_fault_model_fails_if_two_histories_are_joined() {
    let plan = "plan 4\nscenario repair\ncluster nodes=3 duration_ms=4000\nworkload clients=0\n\
        s1 @500 transfer n1\ns2 @1000 partition n3 for=1000\ns3 @1500 transfer n2\n\
        s4 @2000 partition n1 for=1500\ns5 @2000 roll_back n2 by=1000\n";
    let report = try_run(plan, false);
    assert_eq!(
        report.outside_fault_model(),
        Some(UnnoticedLoss::WitnessesAway)
    );
    assert_eq!(report.faults["forked-member-replaced"], 1);
    for bug in ["reused-term-joins-histories", "diverged-founder-rejoins"] {
        let verdict = run_with_bug(plan, bug).verdict;
        assert_eq!(
            verdict,
            Verdict::Fail(Invariant::StateMachineSafety),
            "{bug}"
        );
    }
}

/// n3 stops and is replaced again and again. The run ends just after it has taken entries once more.
#[test]
fn a_member_that_has_just_started_need_not_have_noticed_a_fork() {
    let plan = "plan 3\nscenario dense\nseed 0xa8f32465c015d46a\n\
        cluster nodes=1 spares=2 duration_ms=3203\nworkload clients=0\n\
        s1 @200 add_learner n2 for=150\ns2 @350 promote n2 for=300\ns3 @500 add_learner n3 for=300\n\
        s4 @800 promote n3 for=300\ns5 @1200 remove n1 for=0\ns6 @1700 roll_back n1 down=0 by=1700\n\
        s7 @1700 wipe n3 down=0\ns11 @1700 add_learner n3 for=207\n\
        s13 @1700 await any until=receives:append-accepted nth=1 within=496\ns15 @2079 heal\n";
    let report = try_run(plan, false);
    assert!(
        report.outside_fault_model().is_some(),
        "{}",
        report.detail()
    );
    assert!(report.faults["forked-member-replaced"] > 10);
}

#[test]
fn a_founder_that_has_led_alone_must_stop_when_its_peers_are_back() {
    let plan = format!("{FOUNDED_ALONE}s7 @2000 partition n1 for=900\n");
    let report = try_run(&plan, false);
    assert_eq!(
        report.outside_fault_model(),
        Some(UnnoticedLoss::FounderAlone)
    );
    assert_eq!(report.faults["founder-replaced"], 1);

    let report = run_with_bug(&plan, "diverged-founder-rejoins");
    assert_eq!(report.verdict, Verdict::Fail(Invariant::StateMachineSafety));
    assert!(
        report.detail().contains("has led alone"),
        "{}",
        report.detail()
    );
}

#[test]
fn a_founder_is_checked_against_entries_that_all_members_have_purged() {
    let plan = "plan 3\nscenario repair\nseed 13\n\
        cluster nodes=1 spares=2 snapshot_every=5 duration_ms=4000\n\
        workload clients=1 reads=1/2 think_ms_max=300 timeout_ms=100\n\
        s1 @400 add_learner n2\ns4 @450 promote n2\ns5 @500 add_learner n3\ns6 @550 promote n3\n\
        s2 @2500 roll_back n1 down=0 by=2500\ns3 @2500 partition n1 for=450\n";
    let report = try_run(plan, false);
    assert!(report.detail().starts_with("n1: 1/1 is two entries"));
    let cause = report.outside_fault_model();
    assert_eq!(cause, Some(UnnoticedLoss::FounderAlone));
}

/// n1 loses its disk while its first append stalls, so it has sent and committed nothing.
#[test]
fn a_founder_can_lose_its_vote_for_itself() {
    let plan = "plan 3\nscenario repair\nseed 4\ncluster nodes=1 duration_ms=398\n\
        disk stall=1/100\nworkload clients=2\ns12 @342 roll_back n1 down=0 by=342\n";
    let report = try_run(plan, false);
    assert!(report.detail().contains("lost its votes up to term 1, and"));
    let cause = report.outside_fault_model();
    assert_eq!(cause, Some(UnnoticedLoss::FounderAlone));
}

/// n2 and n3 found the cluster again, in a term before the last one of n1.
#[test]
fn an_election_that_is_itself_the_violation_is_explained_by_its_voters_losses() {
    let plan = "plan 3\nscenario repair\nseed 0xd65\ncluster duration_ms=6043\n\
        node backlog_max=16 checkpoint_every=1\nworkload clients=2\n\
        s3 @2212 crash n1 down=0 keep=none\ns6 @2212 partition n3 for=3751\n\
        s8 @5573 partition n1 for=533\ns12 @5573 roll_back n2 down=0 by=5573\n\
        s13 @5573 roll_back n3 down=0 by=5573\n";
    let report = try_run(plan, false);
    assert_eq!(
        report.detail().split(';').next(),
        Some("n1 and n3 lead in term 1")
    );
    let cause = report.outside_fault_model();
    assert_eq!(cause, Some(UnnoticedLoss::WitnessesAway));
}

/// n2 knows of its removal, and n1 has gone back to before it knew n2.
#[test]
fn a_removed_server_is_a_witness_while_it_runs() {
    let plan = "plan 3\nscenario repair\nseed 0x2cf5\ncluster nodes=1 spares=1 duration_ms=1000\n\
        workload clients=0\ns18 @358 add_learner n2 for=0\ns1 @422 remove n2 for=0\n\
        s20 @437 roll_back n1 down=0 by=79\n";
    assert!(run(plan, false).waited.is_some());
    let plan = format!("{plan}s21 @437 kill n2 down=500\n");
    let cause = try_run(&plan, false).outside_fault_model();
    assert_eq!(cause, Some(UnnoticedLoss::FounderAlone));
}

/// n3 leads alone. It meets n1, which left before the copy was made, sooner than its witness n2.
#[test]
fn a_server_that_left_long_ago_is_no_peer_of_a_founder() {
    let plan = include_str!("../../seeds/added-again-by-an-unknown-leader.plan").replace(
        "scenario repair",
        "scenario repair\nseed 2\nworkload clients=2 timeout_ms=20 think_ms_max=20",
    );
    let report = try_run(&format!("{plan}s11 @4000 partition n2 for=900\n"), false);
    let cause = report.outside_fault_model();
    assert_eq!(cause, Some(UnnoticedLoss::FounderAlone));
    // Neither of the two has an entry of the lost history.
    assert!(!report.faults.contains_key("forked-member-replaced"));
}

/// n2 takes a message that n1 sent before its rollback, while n1 leads alone.
#[test]
fn a_late_message_of_a_founder_is_no_meeting_with_its_peers() {
    let plan = "plan 3\n\
        scenario repair\n\
        seed 0x6ad189\n\
        cluster nodes=1 spares=3 election_ticks=12 duration_ms=6083\n\
        net latency_us=1125..2125 reorder=79/1000 reorder_us_max=400000\n\
        disk sync_us=179..379\n\
        workload clients=1 readers=2 think_ms_max=200 timeout_ms=3000\n\
        s16 @440 add_learner n2 for=0\n\
        s17 @540 promote n2 for=400\n\
        s18 @567 add_learner n3 for=0\n\
        s20 @604 add_learner n4 for=0\n\
        s19 @636 promote n3 for=400\n\
        s1 @1817 partition n2,n3 for=1073 flap=299\n\
        s3 @2563 crash n3 op=* nth=3 point=mid down=0 keep=none\n\
        s4 @2783 kill n3 down=48\n\
        s5 @5650 hold n1 to=n2 kind=heartbeat for=430\n\
        s21 @5704 roll_back n1 down=202 by=5326\n\
        s22 @5704 partition n1 for=375\n\
        s7 @5704 partition n2 for=367\n";
    let cause = try_run(plan, false).outside_fault_model();
    assert_eq!(cause, Some(UnnoticedLoss::FounderAlone));
}

/// The second loss of a disk needs n3 as a healthy voter.
#[test]
fn a_repaired_learner_is_promoted_and_counts_as_healthy() {
    let plan = "plan 3\nscenario membership-5\ncluster nodes=2 spares=1 duration_ms=4000\n\
        s1 @500 add_learner n3\ns2 @1000 wipe n3 down=10\ns3 @1001 promote n3 for=2000\n\
        s4 @3000 lose_disk n1\n";
    let report = run(plan, false);
    for fault in ["disk-wiped", "member-promote", "disk-lost"] {
        assert!(report.faults.contains_key(fault), "{fault}");
    }
}

#[test]
fn a_lost_write_does_not_excuse_a_cluster_that_has_all_entries() {
    let plan = "plan 3\nscenario repair\ncluster duration_ms=3100 snapshot_every=10000 converge_ms=3000\n\
        s1 @900 fail n1 op=sync:log-* fault=lost\ns2 @1000 crash n1 down=10\n\
        s3 @3000 rot_entries n1 mask=4\ns4 @3000 rot_entries n2 mask=8\ns5 @3000 rot_entries n3 mask=16\n";
    let report = run(plan, false);
    assert!(report.faults.contains_key("lost-write") && !waits(&report));
    let report = run_with_bug(plan, "only-leaders-repair");
    assert_eq!(report.verdict, Verdict::Fail(Invariant::Converges));
}

/// n3 has only followed, and lacks the last entries.
#[test]
fn a_follower_notices_the_rollback_of_another() {
    let plan = "plan 2\nscenario repair\ncluster duration_ms=8000\n\
        s1 await n1 until=up\ns2 @500 transfer n1\ns3 @4000 partition n3 for=1000\n\
        s4 @5000 partition n1 for=2000\ns5 @5000 roll_back n2 by=3500\n";
    let report = run(plan, true);
    assert!(report.trace.unwrap().contains("member 3 remembers more"));
}

#[test]
fn losses_have_a_text_form_that_needs_version_2() {
    let text = "plan 2\nscenario repair\nseed 0x0\ns1 @5 wipe n1 down=1\n\
        s2 @6 roll_back leader down=2 by=30\ns3 @7 delete n2 down=3 file=log-*\n\
        s4 @8 rot_entries n3 down=4 mask=5 headers\ns5 @9 kill n1 down=5\n";
    assert_eq!(text.parse::<Plan>().unwrap().to_string(), text);
    let refusal = |text: &str| text.parse::<Plan>().unwrap_err().to_string();
    assert!(refusal(&text.replace("plan 2", "plan 1")).contains("after the line `plan 2`"));
    let many = String::from_iter((6..99).map(|id| format!("s{id} wipe n1 down=1\n")));
    let text = text.to_owned() + &many;
    assert_eq!(text.parse::<Plan>().unwrap().to_string(), text);
}

#[test]
fn members_without_space_for_the_mark_still_save_their_state() {
    let mut plan = "plan 4\nscenario dense\nseed 1\n\
        cluster nodes=3 election_ticks=10 snapshot_every=20 duration_ms=6000 reserve_bytes=65536\n\
        workload clients=1 reads=0/1 think_ms_max=50 value_bytes_max=0 timeout_ms=100\n"
        .to_owned();
    for id in 1..=3 {
        plan += &format!(
            "s{id}1 @2000 full n{id} for=2500\ns{id}2 @2000 rot n{id} file=snapshot sector=1 bit=9\n\
             s{id}3 @2000 evict n{id}\n"
        );
    }
    assert!(!waits(&run(&plan, false)));
    let bugged = run_with_bug(&plan, "state-dropped-at-damage");
    assert_eq!(bugged.verdict, Verdict::Fail(Invariant::Converges));
}
