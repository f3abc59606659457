//! Decides which failures of a store count: not those that the user knows, and while one is being
//! shrunk, only that one. A closure's message is all that tells its failures apart.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};

use super::under_test::lock;
use crate::numbers::plural;

pub(super) struct FailureFilter {
    known: &'static [&'static str],
    /// How many runs have failed with each known text.
    counts: Mutex<BTreeMap<&'static str, u64>>,
    /// The `gist` of the failure that is reported.
    chosen: OnceLock<Vec<String>>,
}

impl FailureFilter {
    pub fn new(known: &'static [&'static str]) -> Self {
        FailureFilter {
            known,
            counts: Mutex::default(),
            chosen: OnceLock::new(),
        }
    }

    fn known_in(&self, message: &str) -> impl Iterator<Item = &'static str> {
        (self.known.iter().copied()).filter(move |text| message.contains(text))
    }

    pub fn is_known(&self, message: &str) -> bool {
        self.known_in(message).next().is_some()
    }

    pub fn count(&self, message: &str) {
        for text in self.known_in(message) {
            *lock(&self.counts).entry(text).or_default() += 1;
        }
    }

    pub fn has_counted(&self) -> bool {
        !lock(&self.counts).is_empty()
    }

    /// One for each known text, so that a text which no longer occurs is noticed too.
    pub fn lines(&self) -> Vec<String> {
        let counts = lock(&self.counts);
        let line = |text: &&str| {
            let runs = plural(counts.get(text).copied().unwrap_or(0), "run");
            format!("the known failure {text:?} occurred in {runs}")
        };
        self.known.iter().map(line).collect()
    }

    /// Only the first call has an effect.
    pub fn choose(&self, message: &str) {
        self.chosen.get_or_init(|| gist(message));
    }

    /// Until a failure is chosen, each is.
    pub fn is_chosen(&self, message: &str) -> bool {
        (self.chosen.get()).is_none_or(|chosen| *chosen == gist(message))
    }
}

/// The words of the first line, without what shrinking changes: lists, quoted values, and numbers
/// other than the source line of a panic.
fn gist(message: &str) -> Vec<String> {
    let (mut depth, mut is_quoted, mut outside) = (0_u32, false, String::new());
    for letter in message.lines().next().unwrap_or_default().chars() {
        match letter {
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '[' | '{' => depth += 1,
            ']' | '}' => depth = depth.saturating_sub(1),
            _ if depth == 0 => outside.push(letter),
            _ => {}
        }
    }
    let words = outside.split(|letter: char| !letter.is_alphanumeric());
    let mut previous = "";
    let words = words.filter(|word| {
        let is_source_line = std::mem::replace(&mut previous, word) == "rs";
        !word.is_empty() && (is_source_line || !word.contains(char::is_numeric))
    });
    words.map(str::to_owned).collect()
}

#[test]
fn values_do_not_tell_failures_apart() {
    let filter = FailureFilter::new(&[]);
    filter.choose("key \"a]\" of table7 is lost: [1, [x]], {y}\nat here");
    assert!(filter.is_chosen("key \"b\" of table12 is lost: [], {}\nat there"));
    assert!(!filter.is_chosen("key \"a]\" of table7 is corrupt: [1, [x]], {y}"));
    assert_eq!(
        gist("panicked at a.rs:7:1: 1"),
        gist("panicked at a.rs:7:1: 2")
    );
    assert_ne!(
        gist("panicked at a.rs:7:1: 1"),
        gist("panicked at a.rs:8:1: 1")
    );
}
