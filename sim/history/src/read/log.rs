//! Reads Jepsen's text forms, `history.txt` and `jepsen.log`. An entry is a line with
//! `PROCESS :TYPE :F VALUE`, after any prefix of the logger and before an optional error message.
//!
//! A log has other messages too. Skipping a damaged entry as one of those could hide a violation,
//! so a line that only resembles an entry is an error.

use serde_json::{Value, json};

use super::edn::EdnReader;
use super::{Entry, ReadError, Syntax, is_blank};
use crate::numbers::{Numbers, is_integer};

const TYPES: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];

/// The loggers under which the versions of Jepsen print operations.
const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];

/// The entries, and the number of other lines that are not blank.
pub(super) fn entries(text: &str, numbers: &mut Numbers) -> Result<(Vec<Entry>, usize), ReadError> {
    let mut edn = EdnReader::default();
    let (mut entries, mut others) = (Vec::new(), 0);
    let lines = text.lines().flat_map(|line| line.split('\r'));
    for (line, text) in (1..).zip(lines) {
        match entry(text, &mut edn, numbers).map_err(|what| ReadError::in_line(line, what))? {
            Some(fields) => entries.push(Entry { line, fields }),
            None => others += usize::from(!text.chars().all(is_blank)),
        }
    }
    if entries.is_empty() {
        let what = "not a history: it begins like neither JSON nor EDN, and no line is an \
                    operation of a Jepsen log";
        return Err(ReadError::in_line(1, what));
    }
    Ok((entries, others))
}

fn entry(line: &str, edn: &mut EdnReader, numbers: &mut Numbers) -> Result<Option<Value>, String> {
    let damaged = || "not an operation of the form `PROCESS :TYPE :F VALUE`".to_owned();
    let Some((process, kind, rest)) = find_entry(line) else {
        return if begins_like_entry(line) {
            Err(damaged())
        } else {
            Ok(None)
        };
    };
    let (f, rest) = word(rest).ok_or_else(damaged)?;
    // Threads that print at the same time can leave two entries on a line.
    if find_entry(rest).is_some_and(|(process, ..)| is_integer(process)) {
        return Err("two operations on one line".to_owned());
    }
    if process == ":nemesis" && kind == ":info" {
        // Its value is arbitrary, and need not be EDN.
        return Ok(Some(json!({"process": process, "type": kind, "f": f})));
    }
    let process = match numbers.integer(process) {
        Some(number) => Value::from(number),
        None if process.starts_with(':') => process.into(),
        None => return Err(damaged()),
    };
    word(rest).ok_or_else(damaged)?;
    let rest = numbers.extract(rest, Syntax::Edn);
    let (value, message) = edn.value(&rest).map_err(|error| error.what)?;
    // Only a tab separates a message from a value that counts: `1 000` must not be read as 1.
    let has_failed = matches!(kind, ":fail" | ":info");
    if !has_failed && !message.starts_with('\t') && word(message).is_some() {
        return Err(damaged());
    }
    let fields = json!({"process": process, "type": kind, "f": f, "value": value});
    Ok(Some(fields))
}

/// The first type in the text that follows a number or precedes a keyword, with the word before it
/// and the text after it. Maps, in which Jepsen's analysis quotes operations, do not count.
fn find_entry(text: &str) -> Option<(&str, &str, &str)> {
    let (mut before, mut rest) = ("", text);
    loop {
        let (kind, after) = word(rest)?;
        if TYPES.contains(&kind) && !before.ends_with(":type") {
            let is_number = is_integer(before);
            if is_number || word(after).is_some_and(|(f, _)| f.starts_with(':')) {
                return Some((before, kind, after));
            }
        }
        (before, rest) = (kind, after);
    }
}

/// Whether the line's message is a number, alone or with a keyword's colon in the next two words.
fn begins_like_entry(line: &str) -> bool {
    let after_logger = LOGGERS.iter().find_map(|logger| line.split_once(logger));
    let message = match after_logger {
        Some((_, message)) => message.trim_start_matches([' ', '\t', '-', ':']),
        // The analysis, which has numbers on lines of their own, is indented.
        None if line.starts_with([' ', '\t']) => return false,
        None => line,
    };
    word(message).is_some_and(|(first, rest)| {
        let mut next = rest.split_whitespace().take(2);
        is_integer(first) && (word(rest).is_none() || next.any(|word| word.contains(':')))
    })
}

/// The first word, and the text after it.
fn word(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start_matches(is_blank);
    let end = text.find(is_blank).unwrap_or(text.len());
    (end > 0).then(|| text.split_at(end))
}
