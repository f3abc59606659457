//! Compares what two processes have saved: the restart after a fault or a crash, and a control.
//!
//! A difference alone proves nothing. A correct restart may skip an ID that the failed save has
//! used up, or add a record about its recovery. Only data that is missing counts as a loss.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::lines::printable;
use afterimage_disk::recording::quoted;

use crate::check::View;

/// What one process has printed and saved.
pub(crate) struct Saves {
    /// What a control has not had: a `fault` or a `crash`.
    pub after: &'static str,
    pub lines: Vec<String>,
    pub start: View,
    /// By the number of lines before it: the data at some of the acknowledgements.
    pub acknowledged: BTreeMap<usize, Point>,
    pub end: Point,
}

pub(crate) struct Point {
    /// The number of events before it.
    pub at: usize,
    pub view: View,
}

#[derive(PartialEq)]
pub(crate) enum Saved {
    Alike,
    Lost { at: usize, says: String },
    Unknown,
}

impl Saves {
    pub fn changes_data(&self) -> bool {
        let mut points = self.acknowledged.values().chain([&self.end]);
        points.any(|point| !point.view.has_data_of(&self.start))
    }

    /// Whether this process prints the lines of the control, apart from numbers and IDs.
    pub fn claims_as_much_as(&self, control: &Saves) -> bool {
        self.positions_of(&control.lines, outline).is_some()
    }

    /// Whether this process ends with the control's data. It may have added lines, such as a record
    /// of its recovery, but not have kept any that the control has removed.
    pub fn includes(&self, control: &Saves) -> bool {
        let texts = [&self.start, &self.end.view, &control.end.view].map(View::text);
        let has_more = || {
            let [Some(start), Some(found), Some(expected)] = &texts else {
                return false;
            };
            let old = BTreeSet::from_iter(start.lines());
            let kept = Vec::from_iter(found.lines().filter(|line| old.contains(line)));
            missing_line(found, expected, str::to_owned).is_none()
                && missing_line(expected, &kept.join("\n"), str::to_owned).is_none()
                && (found != start || expected == start)
        };
        self.claims_as_much_as(control)
            && (self.end.view.has_data_of(&control.end.view) || has_more())
    }

    /// A line that the data has at the start and in all of `lasting`, and lacks at the end. Other
    /// lines do not count: a workload may replace or delete data.
    pub fn drops_line_of(&self, lasting: &[&View]) -> Option<String> {
        let (start, end) = (self.start.text()?, self.end.view.text()?);
        let kept = BTreeSet::from_iter(end.lines());
        let mut dropped = Vec::from_iter(start.lines().filter(|line| !kept.contains(line)));
        for view in lasting {
            let text = view.text()?;
            let lines = BTreeSet::from_iter(text.lines());
            dropped.retain(|line| lines.contains(line));
        }
        dropped.first().map(|line| (*line).to_owned())
    }

    pub fn compared_with(&self, control: &Saves) -> Saved {
        let positions = self.positions_of(&control.lines, outline);
        let pairs = positions.iter().flatten().enumerate();
        let pairs = pairs.filter_map(|(theirs, ours)| {
            self.acknowledged
                .get(ours)
                .zip(control.acknowledged.get(&theirs))
        });
        let pairs = Vec::from_iter(pairs.chain([(&self.end, &control.end)]));
        let is_alike = pairs
            .iter()
            .all(|(ours, theirs)| ours.view.has_data_of(&theirs.view));
        if !self.start.has_data_of(&control.start) {
            // The restart may first complete or undo the save that has failed.
            let claims_same = matches!(self.start, View::Files { .. })
                || self.positions_of(&control.lines, str::to_owned).is_some();
            return if is_alike && claims_same {
                Saved::Alike
            } else {
                Saved::Unknown
            };
        }
        if is_alike {
            return Saved::Alike;
        }
        // A restart that prints less than the control has not claimed to save as much.
        if positions.is_none() {
            return Saved::Unknown;
        }
        let mut before = (&self.start, &control.start);
        for (ours, theirs) in pairs {
            let (found, expected) = (&ours.view, &theirs.view);
            let is_idle = found.has_data_of(before.0) && !expected.has_data_of(before.1);
            let has_same_input = self.has_new_files_of(control);
            if let Some(says) = loss(found, expected, is_idle, has_same_input, self.after) {
                return Saved::Lost { at: ours.at, says };
            }
            before = (found, expected);
        }
        Saved::Unknown
    }

    /// Where this process prints each of these lines, in order. It may print others between them.
    fn positions_of(&self, lines: &[String], key: fn(&str) -> String) -> Option<Vec<usize>> {
        let mut own = self.lines.iter().enumerate();
        let mut find = |wanted: String| Some(own.find(|(_, line)| key(line) == wanted)?.0);
        lines.iter().map(|line| find(key(line))).collect()
    }

    fn has_new_files_of(&self, control: &Saves) -> bool {
        matches!(
            (&self.start, &control.start),
            (View::Files { new, .. }, View::Files { new: other, .. }) if new == other
        )
    }
}

/// Says what `found` lacks. `is_idle`: only the control has changed its data in this step.
/// `has_same_input`: the two have started on the same files, apart from leftovers.
fn loss(
    found: &View,
    expected: &View,
    is_idle: bool,
    has_same_input: bool,
    after: &str,
) -> Option<String> {
    let control = format!("started on the same data without the {after}, the program");
    match (found, expected) {
        (View::Files { old: found, .. }, View::Files { old: expected, .. }) => {
            let ((path, _), _) = found
                .iter()
                .zip(expected)
                .find(|(one, other)| one != other)?;
            let path = printable(path);
            if is_idle {
                return Some(format!(
                    "the restart does not save {path}; {control} changes it"
                ));
            }
            has_same_input
                .then(|| format!("the restart leaves a wrong {path}; {control} saves another one"))
        }
        (View::Observed(found), View::Observed(expected))
            if found != expected && expected.verdict.is_ok() =>
        {
            if let Err(failure) = &found.verdict {
                return Some(failure.message.clone());
            }
            let found = String::from_utf8_lossy(found.output.text.as_ref()?);
            let expected = String::from_utf8_lossy(expected.output.text.as_ref()?);
            if !is_idle {
                missing_line(&found, &expected, outline)?;
            }
            Some(match missing_line(&found, &expected, str::to_owned) {
                Some(line) => {
                    let line = quoted(&printable(line));
                    format!("after the restart, the output lacks {line}; {control} saves that")
                }
                None => format!("the restart does not change the output; {control} does"),
            })
        }
        _ => None,
    }
}

/// The first line that `expected` has more often than `found`.
fn missing_line<'t>(found: &str, expected: &'t str, key: fn(&str) -> String) -> Option<&'t str> {
    let mut counts: BTreeMap<String, isize> = BTreeMap::new();
    for line in found.lines() {
        *counts.entry(key(line)).or_default() += 1;
    }
    expected.lines().find(|line| {
        let count = counts.entry(key(line)).or_default();
        *count -= 1;
        *count < 0
    })
}

/// A line without its padding, and with `0` for each word that may be a number or an ID. A minus
/// sign belongs to its number.
fn outline(line: &str) -> String {
    let mut outline = String::new();
    let mut follows_sign = false;
    for piece in line.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
        if word.contains(char::is_numeric) {
            outline.truncate(outline.len() - usize::from(follows_sign));
            outline += "0";
        } else {
            outline += word;
        }
        outline += piece[word.len()..].trim();
        follows_sign = piece == "-";
    }
    outline
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_ids_another_order_and_more_lines_are_no_loss() {
        let expected = " 9,ann\nf3,bob\n";
        for (found, missing) in [
            ("10,ann\n4c,bob\n", None),
            ("f3,bob\nrecovered\n9,ann\n", None),
            ("9,ann\n", Some("f3,bob")),
            ("9,a9,ann\nf3,bob\n", Some(" 9,ann")),
        ] {
            assert_eq!(missing_line(found, expected, outline), missing, "{found}");
        }
        assert_eq!(missing_line("1\n", "1\n2\n", outline), Some("2"));
    }

    #[test]
    fn a_sign_is_part_of_a_number_and_a_hyphen_is_not() {
        assert_eq!(outline("-1|(-25, -3)"), outline("1|(25, 3)"));
        assert_ne!(outline("2027-2027-01"), outline("2027-01"));
        assert_ne!(outline("a-1"), outline("a 1"));
        assert_ne!(outline("-a"), outline("a"));
    }
}
