//! Tests of the check for linearizability. `generate` makes histories, and `brute` decides small
//! ones by another method.

mod brute;
mod generate;
mod known;
mod parse;
mod properties;
mod scale;

use super::{History, Model, Outcome};

/// Parses a history that a test has as text.
#[track_caller]
fn history(model: Model, text: &str) -> History {
    History::parse(text, model).expect("a history")
}

#[track_caller]
fn linearizable(history: &History) -> bool {
    match super::check(history) {
        Outcome::Linearizable => true,
        Outcome::Fails(_) => false,
        Outcome::Undecided { .. } => panic!("not decided"),
    }
}
