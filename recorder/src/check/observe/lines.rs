//! Tells which line of the run without a fault another run has printed. Programs print durations,
//! IDs and the path of their directory, which differ from run to run.

use std::collections::BTreeSet;

use crate::recording::Recording;

const ANY: &str = "\0";

#[derive(Default)]
pub(crate) struct Lines {
    /// The positions of the words that were seen to vary in some line.
    masks: BTreeSet<Vec<usize>>,
    /// The lines in which they did, with `ANY` in their place.
    patterns: BTreeSet<String>,
}

impl Lines {
    /// Learns what varies from two runs without a fault.
    pub fn of(one: &Recording, other: &Recording) -> Lines {
        let mut all = Lines::default();
        for (one, other) in printed(one).zip(printed(other)) {
            all.learn(&one, &other);
        }
        all
    }

    fn learn(&mut self, one: &str, other: &str) {
        let (one, other) = (words(one), words(other));
        if one.len() == other.len() && one != other {
            let mask = Vec::from_iter((0..one.len()).filter(|at| one[*at] != other[*at]));
            self.patterns.extend(masked(&one, &mask));
            self.masks.insert(mask);
        }
    }

    /// The lines of a run, without what varies.
    pub fn printed_by(&self, run: &Recording) -> Vec<String> {
        printed(run).map(|line| self.constant(&line)).collect()
    }

    fn constant(&self, line: &str) -> String {
        let words = words(line);
        let mut forms = self.masks.iter().filter_map(|mask| masked(&words, mask));
        let known = forms.find(|form| self.patterns.contains(form));
        known.unwrap_or_else(|| words.concat())
    }
}

fn printed(run: &Recording) -> impl Iterator<Item = String> {
    let dir = run.directory().map(|dir| dir.display().to_string());
    let lines = run.printed();
    lines.map(move |line| {
        dir.as_ref()
            .map_or(line.into(), |dir| line.replace(dir, "DIR"))
    })
}

/// `None` if that would leave too little: an error message must not pass for an ID.
fn masked(words: &[&str], mask: &[usize]) -> Option<String> {
    let (mut form, mut is_telling) = (String::new(), false);
    for (at, word) in words.iter().enumerate() {
        let is_masked = mask.contains(&at);
        is_telling |= word.contains(|c: char| c.is_numeric() || !is_masked && c.is_alphabetic());
        form += if is_masked { ANY } else { word };
    }
    is_telling.then_some(form)
}

/// The words of a line and what is between them. A time may be the same in two runs by chance, so
/// it is always `ANY`.
fn words(mut line: &str) -> Vec<&str> {
    let is_of_word = |c: char| c.is_alphanumeric() || ".:_-".contains(c);
    let mut words = Vec::new();
    while let Some(first) = line.chars().next() {
        let end = line.find(|c| is_of_word(c) != is_of_word(first));
        let (word, rest) = line.split_at(end.unwrap_or(line.len()));
        words.push(if is_time(word) { ANY } else { word });
        line = rest;
    }
    words
}

/// As `12ms`, `0.4` or `0:01`.
fn is_time(word: &str) -> bool {
    let word = word.trim_matches(['.', ':']);
    let number = word
        .strip_suffix('s')
        .map(|it| it.trim_end_matches(['m', 'u', 'µ', 'n']));
    let number = number.or(word.contains(['.', ':']).then_some(word));
    number.is_some_and(|it| {
        !it.is_empty() && it.chars().all(|c| c.is_ascii_digit() || ".:".contains(c))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_varies_is_ignored() {
        for (one, other, third, is_same) in [
            ("saved a1", "saved b2", "saved c", true),
            ("saved a1", "saved b2", "failed a1", false),
            (
                "3 files in 0.1s.",
                "3 files in 0.1s.",
                "3 files in 12ms.",
                true,
            ),
            (
                "3 files in 0.1s",
                "3 files in 0.2s",
                "0 files in 0.1s",
                false,
            ),
            ("saved 1.txt", "saved 1.txt", "saved 2.txt", false),
            ("4fa1", "77c0", "b3d9", true),
            ("4fa1", "77c0", "error", false),
        ] {
            let mut lines = Lines::default();
            lines.learn(one, other);
            assert_eq!(lines.constant(one), lines.constant(other));
            assert_eq!(
                lines.constant(one) == lines.constant(third),
                is_same,
                "{third}"
            );
        }
    }
}
