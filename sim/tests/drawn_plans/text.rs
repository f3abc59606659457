//! Drawn plans and seed files read back from their text, and damage to that text never panics.

use std::str::FromStr;

use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::plan::{Plan, SeedFile};
use afterimage_sim::verdict::{Invariant, Verdict};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::{apply, edit, plan};

/// An accepted text must round-trip. A rejected one must get a short error with a valid line.
fn check_parse(text: &str) -> Result<(), TestCaseError> {
    match text.parse::<Plan>() {
        Ok(plan) => {
            prop_assert!(plan.steps.len() <= text.lines().count());
            prop_assert_eq!(plan.to_string().parse::<Plan>(), Ok(plan));
        }
        Err(e) => {
            let message = e.to_string();
            let lines = 1..=text.lines().count().max(1);
            prop_assert!(lines.contains(&e.line), "{message}");
            prop_assert!(!message.contains('\n') && message.len() < 600, "{message}");
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn what_is_written_reads_back(plan in plan()) {
        prop_assert_eq!(plan.to_string().parse::<Plan>(), Ok(plan));
    }

    #[test]
    fn any_step_can_be_deleted(plan in plan(), at in any::<prop::sample::Index>()) {
        let mut smaller = plan;
        if !smaller.steps.is_empty() {
            smaller.steps.remove(at.index(smaller.steps.len()));
        }
        prop_assert_eq!(smaller.to_string().parse::<Plan>(), Ok(smaller));
    }

    #[test]
    fn arbitrary_text_never_panics(text in "(plan 1\n)?(\\PC|[\n\r\t\\x00-\\x1f]){0,200}") {
        check_parse(&text)?;
    }

    #[test]
    fn damaged_plans_never_panic(plan in plan(), edits in vec(edit(), 1..6)) {
        check_parse(&apply(&plan.to_string(), &edits))?;
    }
}

proptest! {
    #[test]
    fn seed_files_read_back(
        plan in plan(),
        about in "\\PC{0,40}",
        mutant in option::of("[a-z'\"\\\\-]{1,12}"),
    ) {
        let expect = vec![
                Expectation { mutant, verdict: Verdict::Fail(Invariant::AckedDurable) },
                Expectation { mutant: Some("UP".to_string()), verdict: Verdict::Vacuous }];
        let file = SeedFile::new(about, expect, plan);
        prop_assert_eq!(SeedFile::from_str(&file.to_string()), Ok(file));
    }

    #[test]
    fn damaged_seed_files_never_panic(plan in plan(), edits in vec(edit(), 1..6)) {
        let expect = vec![Expectation { mutant: None, verdict: Verdict::Pass }];
        let file = SeedFile::new("x".to_string(), expect, plan);
        let text = apply(&file.to_string(), &edits);
        match SeedFile::from_str(&text) {
            Ok(file) => prop_assert_eq!(SeedFile::from_str(&file.to_string()), Ok(file)),
            Err(e) => prop_assert!(!e.to_string().contains('\n'), "{}", e),
        }
    }
}
