mod register;

use afterimage_sim::Campaign;
use register::Register;

#[test]
fn it_survives() {
    Campaign::new().run::<Register>().assert();
}

#[track_caller]
fn finds(mutant: &str, rule: &str) {
    let found = Campaign::new().seeds(500).mutant(mutant).run::<Register>();
    let failure = found.failure.expect("the bug is there");
    println!("{failure}");
    assert_eq!(failure.verdict.to_string(), rule);
}

#[test]
fn an_early_answer_is_found() {
    finds("answers-early", "fail(fresh-reads)");
}

#[test]
fn two_votes_in_a_term_are_found() {
    finds("votes-twice", "fail(election-safety)");
}

#[test]
fn reads_from_a_deposed_leader_are_found() {
    finds("reads-alone", "fail(fresh-reads)");
}

#[test]
fn a_power_cut_loses_nothing() {
    let plan = "
        plan 1
        scenario register-3
        seed 0x3
        cluster nodes=1 duration_ms=574
        workload clients=1
        s6 @341 crash n1 op=* nth=0 point=before down=0 keep=none";
    Campaign::new().replay::<Register>(plan).assert();
}
