#![no_main]
//! Fuzzes the parsers of simulation plans and of seed files. Neither may panic, and a plan that
//! parses must stay the same when it is printed and parsed again.

use afterimage_sim::plan::FullPlan;
use afterimage_sim::plan::seed_file::FullSeedFile;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = text.parse::<FullSeedFile>();
    if let Ok(plan) = text.parse::<FullPlan>() {
        let again: FullPlan = plan.to_string().parse().expect("it was written by us");
        assert_eq!(again, plan);
    }
});
