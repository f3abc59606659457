//! Runs OpenRaft in the simulated cluster. The outcome of a single seed changes whenever the code
//! does, so each campaign runs many seeds.

mod damage;

use std::process::Command;

use afterimage_openraft_sim::OpenRaft;
use afterimage_sim::Campaign;
use afterimage_sim::member::Member;

#[test]
fn openraft_passes_a_campaign() {
    Campaign::new().seeds(60).run::<OpenRaft>().assert();
}

/// Each planted bug (mutant) must make some seed fail. The one that needs damage has its own test.
#[test]
fn every_planted_bug_is_found() {
    let names = OpenRaft::MUTANTS.iter().map(|mutant| mutant.name);
    for name in names.filter(|name| *name != damage::SEEDED_BUG) {
        let campaign = Campaign::new().seeds(400).mutant(name);
        let found = campaign.run::<OpenRaft>().failure;
        let found = found.unwrap_or_else(|| panic!("{name} survives"));
        println!("{name}, seed {}: {}", found.seed, found.verdict);
    }
}

/// Replays the saved plans in `seeds/`. Each must give the verdict that its file expects.
#[test]
fn seed_files_give_their_expected_verdicts() {
    let regress = Command::new(env!("CARGO_BIN_EXE_afterimage-openraft-sim"))
        .args(["regress", "seeds"])
        .output()
        .expect("the program can be run");
    let stdout = String::from_utf8_lossy(&regress.stdout);
    assert!(regress.status.success(), "{stdout}");
}
