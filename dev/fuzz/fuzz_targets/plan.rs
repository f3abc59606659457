#![no_main]
//! Fuzzes the parsers of simulation plans and of seed files. Neither may panic, and a plan that
//! parses must stay the same when it is printed and parsed again.

use afterimage_sim::plan::{Plan, SeedFile};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = text.parse::<SeedFile>();
    if let Ok(plan) = text.parse::<Plan>() {
        let again: Plan = plan.to_string().parse().expect("it was written by us");
        assert_eq!(again, plan);
    }
});
