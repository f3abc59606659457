//! Runs a property on random cases, shrinks those that break it, and counts what the cases reach.
//!
//! `AFTERIMAGE_VERDICT_CASES` is their number, or a range of seeds, as in `148..149`.
//! `AFTERIMAGE_VERDICT_SEED` is added to each seed, for other cases than the usual ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::case::Case;
use super::known::{KNOWN_FAILURES, REGRESSIONS};

/// The default. Fewer cases are for looking at a failure, and need not meet the bounds.
const CASES: u64 = 96;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Property {
    Features,
    Complete,
    ArbitraryCheck,
    Irrelevance,
    Explanations,
    Stopped,
    Resumed,
    CrashIds,
}

/// What one case has reached, and why it left out a part of the property.
pub type Reached = BTreeSet<&'static str>;

/// The percentage of the cases that must, and may, have reached something.
pub type Bound = (&'static str, RangeInclusive<u64>);

fn seeds() -> Range<u64> {
    let number = |name: &str, text: &str| -> u64 {
        let number = text.parse();
        number.unwrap_or_else(|_| panic!("AFTERIMAGE_VERDICT_{name}: {text:?} is not a number"))
    };
    let cases = std::env::var("AFTERIMAGE_VERDICT_CASES").unwrap_or_else(|_| CASES.to_string());
    let offset = std::env::var("AFTERIMAGE_VERDICT_SEED").map_or(0, |seed| number("SEED", &seed));
    let (first, end) = cases.split_once("..").unwrap_or(("0", &cases));
    let seeds = offset + number("CASES", first)..offset + number("CASES", end);
    assert!(
        !seeds.is_empty(),
        "AFTERIMAGE_VERDICT_CASES={cases} has no case"
    );
    seeds
}

/// Fails with all cases that break the property, and with each count that is out of its bounds.
/// Whatever a case reaches must have a bound, so no way around an assertion goes uncounted.
pub fn for_each_case(
    property: Property,
    bounds: &[Bound],
    holds: impl Fn(&Case, &mut Reached) -> Result<(), String>,
) {
    let run = |case: &Case, reached: &mut Reached| {
        let result = catch_unwind(AssertUnwindSafe(|| holds(case, reached)));
        result.unwrap_or_else(|_| Err("a panic, see above".to_owned()))
    };
    let (seeds, mut errors) = (seeds(), Vec::new());
    let pinned = KNOWN_FAILURES.iter().map(|(of, seed, _)| (*of, *seed));
    let known = pinned
        .chain(REGRESSIONS.iter().copied())
        .filter(|(of, seed)| *of == property && !seeds.contains(seed));
    let mut counts = BTreeMap::from_iter(bounds.iter().map(|(what, _)| (*what, 0u64)));
    for seed in seeds.clone().chain(known.map(|(_, seed)| seed)) {
        let (case, mut reached) = (Case::of(seed), Reached::new());
        let result = run(&case, &mut reached);
        let mut pinned = KNOWN_FAILURES.iter();
        if let Some((.., says)) = pinned.find(|(of, at, _)| (*of, *at) == (property, seed)) {
            if !result.as_ref().is_err_and(|what| what.contains(says)) {
                errors.push(format!(
                    "known.rs lists seed {seed}, but it gives {result:?}"
                ));
            }
        } else if let Err(what) = result {
            let (case, small) = shrink(case, what.clone(), |case| run(case, &mut Reached::new()));
            errors.push(format!(
                "AFTERIMAGE_VERDICT_CASES={seed}..{}: {what}\n    shrunk: {small}\n    {case}",
                seed + 1
            ));
        }
        for what in reached {
            *counts
                .get_mut(what)
                .unwrap_or_else(|| panic!("{what:?} has no bound")) +=
                u64::from(seeds.contains(&seed));
        }
    }
    let cases = seeds.end - seeds.start;
    for (what, percent) in bounds {
        let count = counts[what];
        println!("{property:?}: {count} of {cases} cases: {what}");
        if cases >= CASES && !percent.contains(&(count * 100).div_ceil(cases)) {
            errors.push(format!(
                "{what}: {count} of {cases} cases, not {percent:?} percent"
            ));
        }
    }
    assert!(errors.is_empty(), "{property:?}:\n{}", errors.join("\n"));
}

/// Deletes steps while the case still fails.
fn shrink(case: Case, what: String, run: impl Fn(&Case) -> Result<(), String>) -> (Case, String) {
    for index in 0..case.steps.len() {
        let mut smaller = case.clone();
        smaller.steps.remove(index);
        if let Err(what) = run(&smaller) {
            return shrink(smaller, what, run);
        }
    }
    (case, what)
}
