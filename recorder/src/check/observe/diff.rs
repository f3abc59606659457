//! Says how two observations differ: like a unified diff, or in one line.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::lines::printable;
use afterimage_disk::recording::short;

use super::{Observation, end_alike};
use crate::check::message::Rejection;

/// At most this many bytes of a line are shown, and this many of them precede the difference.
const SHOWN_MAX: usize = 46;
const CONTEXT: usize = 16;
/// A diff shows at most this many removed lines, and as many added ones.
const LINES_MAX: usize = 2;

/// The failure of a state that is not accepted. Each of the marks comes with its name.
pub fn closest_difference(marks: &[(&str, Observation)], seen: &Observation) -> Rejection {
    let has_other_output =
        |mark: &Observation| end_alike(&mark.verdict, &seen.verdict) && mark != seen;
    if let Err(failure) = &seen.verdict
        && !marks.iter().any(|(_, mark)| has_other_output(mark))
    {
        return with_output(failure, seen, marks);
    }
    let distance = |mark: &Observation| {
        let lines = Lines::of(mark, seen).map(|lines| lines.removed.len() + lines.added.len());
        (!end_alike(&mark.verdict, &seen.verdict), lines)
    };
    let others = marks.iter().filter(|(_, mark)| mark != seen);
    let closest = others.min_by_key(|(_, mark)| distance(mark));
    let (name, mark) = closest.expect("a state that is like all marks is accepted");
    let difference = difference(mark, seen);
    let mut failure = Rejection::new(&format!(
        "the output differs from that {name}: {difference}"
    ));
    // `--known` also matches `last_line`, so texts that name the one-line form keep working.
    if let Some(lines) = Lines::of(mark, seen).filter(|lines| !lines.is_reordered()) {
        let header = format!(
            "the output differs from that {name}:\n@@ line {}: -expected +found @@",
            lines.first
        );
        failure.message = header + &lines.unified();
    }
    // A pipeline or a list has the status of its last command only.
    if let Some(error) = &seen.output.error
        && marks
            .iter()
            .all(|(_, mark)| mark.output.error.as_ref() != Some(error))
    {
        failure.message += &format!("\non standard error: {error}");
    }
    failure
}

/// Adds the error that a failed observer has printed on standard output: that among the lines which
/// no mark has.
pub fn with_output(
    failure: &Rejection,
    seen: &Observation,
    marks: &[(&str, Observation)],
) -> Rejection {
    let known = BTreeSet::from_iter(marks.iter().flat_map(|it| lines(&it.1)).flatten());
    let mut own = lines(seen).unwrap_or_default();
    own.retain(|line| !known.contains(line));
    match Rejection::from_output(&String::from_utf8_lossy(&own.concat())) {
        Some(said) => Rejection {
            message: format!(
                "{}\non standard output: {}",
                failure.message,
                printable(&short(&said.message))
            ),
            ..failure.clone()
        },
        None => failure.clone(),
    }
}

fn lines(of: &Observation) -> Option<Vec<&[u8]>> {
    let text = of.output.text.as_deref()?;
    Some(text.split_inclusive(|byte| *byte == b'\n').collect())
}

/// How many lines only `later` has. Of outputs that are too large to keep, any difference is one.
pub fn lines_added(earlier: &Observation, later: &Observation) -> usize {
    let lines = Lines::of(earlier, later);
    lines.map_or(usize::from(earlier != later), |lines| lines.added.len())
}

/// The lines that only `later` has. It is empty if an output is too large to keep.
pub fn added_lines<'a>(earlier: &'a Observation, later: &'a Observation) -> Vec<&'a [u8]> {
    Lines::of(earlier, later).map_or_default(|lines| lines.added)
}

pub fn difference(expected: &Observation, seen: &Observation) -> String {
    if !end_alike(&expected.verdict, &seen.verdict) {
        let [expected, seen] = [expected, seen].map(|one| match &one.verdict {
            Ok(()) => "it succeeds",
            Err(failure) => &failure.message,
        });
        return format!("-[{expected}] +[{seen}]");
    }
    let Some(lines) = Lines::of(expected, seen) else {
        return "it is too large to show how".to_owned();
    };
    if lines.is_reordered() {
        return format!("from line {} on, the order differs", lines.first);
    }
    let mut text = String::new();
    for (sign, changed) in lines.sides() {
        if let Some((line, more)) = changed.split_first() {
            text += &format!(" {sign}[{}]", lines.first_excerpt(line));
            if !more.is_empty() {
                text += &format!(" and {} more", more.len());
            }
        }
    }
    text.trim_start().to_owned()
}

/// The lines that only one of two outputs has.
struct Lines<'a> {
    /// The number of the first line that differs.
    first: usize,
    removed: Vec<&'a [u8]>,
    added: Vec<&'a [u8]>,
}

impl<'a> Lines<'a> {
    fn is_reordered(&self) -> bool {
        self.removed.is_empty() && self.added.is_empty()
    }

    fn sides(&self) -> [(char, &[&'a [u8]]); 2] {
        [('-', &self.removed), ('+', &self.added)]
    }

    /// The first line of one side, from where it differs from that of the other.
    fn first_excerpt(&self, line: &[u8]) -> String {
        let Some((a, b)) = self.removed.first().zip(self.added.first()) else {
            return excerpt(line.trim_ascii_end(), 0);
        };
        let same = a.iter().zip(*b).take_while(|(a, b)| a == b).count();
        // Lines that differ only in how they end would look alike.
        let with_end = a.trim_ascii() == b.trim_ascii();
        let line = if with_end {
            line
        } else {
            line.trim_ascii_end()
        };
        excerpt(line, if same < SHOWN_MAX { 0 } else { same - CONTEXT })
    }

    /// Each line comes after a line break.
    fn unified(&self) -> String {
        let mut text = String::new();
        for (sign, changed) in self.sides() {
            for (index, line) in changed.iter().take(LINES_MAX).enumerate() {
                let shown = match index {
                    0 => self.first_excerpt(line),
                    _ => excerpt(line.trim_ascii_end(), 0),
                };
                text += &format!("\n{sign}{shown}");
            }
            if let more @ 1.. = changed.len().saturating_sub(LINES_MAX) {
                text += &format!("  (and {more} more)");
            }
        }
        text
    }

    fn of(expected: &'a Observation, seen: &'a Observation) -> Option<Self> {
        let (old, new) = (lines(expected)?, lines(seen)?);
        let same = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
        let only_in = |these: &[&'a [u8]], others: &[&'a [u8]]| {
            let mut unmatched: BTreeMap<&[u8], isize> = BTreeMap::new();
            for line in &others[same..] {
                *unmatched.entry(line).or_default() += 1;
            }
            let only = these[same..].iter().copied().filter(|line| {
                let count = unmatched.entry(line).or_default();
                *count -= 1;
                *count < 0
            });
            only.collect()
        };
        Some(Lines {
            first: same + 1,
            removed: only_in(&old, &new),
            added: only_in(&new, &old),
        })
    }
}

fn excerpt(line: &[u8], skipped: usize) -> String {
    let starts_character = |at: &usize| line.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let boundary = |at: usize| (at..at + 4).find(starts_character).unwrap_or(at);
    let start = boundary(skipped).min(line.len());
    let mut text = if start > 0 { "..." } else { "" }.to_owned();
    let end = boundary(start + SHOWN_MAX).min(line.len());
    for chunk in line[start..end].utf8_chunks() {
        let valid = chunk.valid().replace('\0', "\\0").replace('\n', "\\n");
        text += &format!("{}{}", printable(&valid), chunk.invalid().escape_ascii());
    }
    // Escapes make it longer.
    let shown: String = text.chars().take(SHOWN_MAX + 3).collect();
    let is_cut = end < line.len() || shown.len() < text.len();
    shown + if is_cut { "..." } else { "" }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::super::Outputs;
    use super::*;

    fn printing(text: &[u8]) -> Observation {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text).unwrap();
        Observation {
            verdict: Ok(()),
            output: Outputs::default().read(file, "/state-7".as_ref()).unwrap(),
        }
    }

    #[test]
    fn the_difference_is_short_and_shows_what_differs() {
        let long = |end: &str| format!("{}{end}", "é".repeat(100)).into_bytes();
        let cases: [(&[u8], &[u8], &str); 8] = [
            (b"a\nb\nc\nd\n", b"a\nd\n", "-[b] and 1 more"),
            (b"a\r\nb\r\n", b"a\r\nx\r\n", "-[b] +[x]"),
            (b"a\nb\n", b"", "-[a] and 1 more"),
            (b"a\n", b"a", "-[a\\n] +[a]"),
            (
                b"a\nb\nc\n",
                b"a\nc\nb\n",
                "from line 2 on, the order differs",
            ),
            (b"caf\xe9", b"caf\xe8\0", "-[caf\\xe9] +[caf\\xe8\\0]"),
            (b"/state-7/a", b"\x1b[2J", "-[DIR/a] +[\\u{1b}[2J]"),
            (&long("1"), &long("2"), "-[...éééééééé1] +[...éééééééé2]"),
        ];
        for (expected, seen, text) in cases {
            let (expected, seen) = (printing(expected), printing(seen));
            assert_ne!(expected, seen, "{text}");
            assert_eq!(difference(&expected, &seen), text);
        }
    }
}
