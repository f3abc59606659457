//! Compares the linearizability checker with brute force (trying every order) on small histories.

use afterimage_disk::rng::hash;
use afterimage_history::{Call, Done, Judgement, Model, Semantics, check, check_with};

use super::brute;
use super::generate::{Shape, false_claim, linearizable, stale_read};

/// Random settings for a history small enough to try every order. `Shape` gives their units.
fn small(seed: u64) -> Shape {
    let draw = |field: u64, below: u64| hash(&[seed, field]) % below;
    Shape {
        model: Model::ALL[draw(0, 2) as usize],
        operations: 4 + draw(1, 7) as usize,
        processes: 2 + draw(2, 5) as usize,
        reads: [30, 50, 70][draw(3, 3) as usize],
        special: [0, 0, 30, 70, 100][draw(4, 5) as usize],
        keys: 1 + draw(5, 8) / 7, // two keys in one of eight shapes
        values: [0, 1, 2, 2, 3][draw(6, 5) as usize],
        unknown: [0, 100, 300, 600][draw(7, 4) as usize],
        refused: [0, 0, 20, 50][draw(8, 4) as usize],
    }
}

/// They must agree on the verdict, and on the smallest prefix that fails.
#[test]
fn the_search_agrees_with_brute_force() {
    let (mut passed, mut failed) = (0, 0);
    for seed in 0..60_000 {
        // A correct history, then up to four changes that may or may not break it.
        let mut history = linearizable(&small(seed), seed);
        for change in 0..seed % 4 {
            stale_read(&mut history, hash(&[seed, change]));
        }
        if seed % 3 == 0 {
            false_claim(&mut history, seed);
        }
        let expected = (0..=history.lines).find(|end| !brute::linearizable(&history, *end));
        let got = match check(&history) {
            Judgement::Linearizable => None,
            Judgement::Fails(explanation) => Some(explanation.line),
            Judgement::Undecided { .. } => panic!("seed {seed} is not decided"),
        };
        assert_eq!(got, expected, "seed {seed}:\n{history}");
        match got {
            None => passed += 1,
            Some(_) => failed += 1,
        }
    }
    // Both verdicts must be common, or the comparison proves little.
    assert!(passed > 10_000 && failed > 10_000, "{passed}, {failed}");
}

/// For Jepsen, a failed `cas` is no different from a failed write.
#[test]
fn jepsens_semantics_agree_with_brute_force() {
    let mut differences = 0;
    for seed in 0..4_000 {
        let mut history = linearizable(&small(seed), seed);
        // A `cas` that would have succeeded is refused.
        for operation in history.operations.iter_mut().step_by(3) {
            if let (Call::Cas { .. }, Some((_, done))) = (&operation.call, &mut operation.ended) {
                *done = Done::Fail;
            }
        }
        let mut without = history.clone();
        for operation in &mut without.operations {
            if let (Call::Cas { to, .. }, Some((_, Done::Fail))) =
                (&operation.call, operation.ended)
            {
                operation.call = Call::Write { value: to.clone() };
            }
        }
        let got = check_with(&history, &Semantics::jepsen()) == Judgement::Linearizable;
        assert_eq!(
            got,
            brute::linearizable(&without, history.lines),
            "seed {seed}:\n{history}"
        );
        differences += u32::from(got != super::linearizable(&history));
    }
    assert!(differences > 10, "{differences}");
}

/// The `stuck` operations of an explanation are a minimal set that can't be linearized.
#[test]
fn an_explanation_names_a_minimal_set_of_operations() {
    let mut failed = 0;
    for seed in 0..4_000 {
        let mut history = linearizable(&small(seed), seed);
        stale_read(&mut history, seed);
        false_claim(&mut history, seed);
        let Judgement::Fails(explanation) = check(&history) else {
            continue;
        };
        failed += 1;
        // An operation is identified by `invoked`, the line of the history on which it begins.
        let lines: Vec<usize> = explanation.stuck.iter().map(|o| o.invoked).collect();
        assert!(lines.contains(&explanation.last.invoked), "seed {seed}");
        // Makes the outcome of all other operations unknown, and also that of `without`.
        let is_linearizable = |without: Option<usize>| {
            let mut history = history.clone();
            for operation in &mut history.operations {
                let named = lines.contains(&operation.invoked);
                if !named || Some(operation.invoked) == without {
                    operation.ended = None;
                }
            }
            brute::linearizable(&history, explanation.line)
        };
        assert!(!is_linearizable(None), "seed {seed}:\n{history}");
        for line in &lines {
            let is_needed = is_linearizable(Some(*line));
            assert!(is_needed, "seed {seed}: {line} is not needed");
        }
    }
    assert!(failed > 500, "{failed}");
}
