//! Tests of the linearizability check, and their shared helpers. `generate` makes random histories,
//! and `brute` is a reference that decides small ones by trying every order.

mod brute;
mod generate;
mod known;
mod numbers;
mod parse;
mod properties;
mod read;
mod scale;

use afterimage_history::{History, Judgement, Model, check};

/// Parses a history that a test has as text.
#[track_caller]
fn history(model: Model, text: &str) -> History {
    History::parse(text, model).expect("a history")
}

#[track_caller]
fn linearizable(history: &History) -> bool {
    match check(history) {
        Judgement::Linearizable => true,
        Judgement::Fails(_) => false,
        Judgement::Undecided { .. } => panic!("not decided"),
    }
}
