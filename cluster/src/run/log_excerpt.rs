//! Chooses the lines of a long log that a reader needs first. The choice only quotes, and claims no
//! cause, so it takes several guesses and shows them all.

use std::collections::BTreeSet;
use std::ops::Range;

/// A program prints the reason for its end and its crash report without such a pause.
pub(super) const PAUSE_US: u64 = 100_000;
/// A shutdown may go on for this long, or for `SHUTDOWN_LINES`, after the fatal error.
const SHUTDOWN_US: u64 = 10_000_000;
const SHUTDOWN_LINES: usize = 100;
/// So many lines in a row that differ only in their numbers are a dump.
const DUMP_LINES: usize = 5;
/// The lines that are quoted before a stack trace or a dump.
const REASON_LINES: usize = 4;

/// The beginnings of words.
const FATAL: &[&str] = &[
    "abort",
    "assertion",
    "corrupt",
    "crashed",
    "fatal",
    "panic",
    "segfault",
    "segmentation",
    "sigabrt",
    "sigsegv",
    "unrecoverable",
];
const TROUBLE: &[&str] = &["cannot", "could", "error", "fail", "invalid", "unable"];
/// The beginnings of the words with which a program announces its end.
const ENDINGS: &[&str] = &[
    "abort", "bye", "exit", "giving", "quit", "shut", "stop", "terminat",
];
/// The beginnings of the other words of such a line that gives no reason.
#[rustfmt::skip]
const FILLERS: &[&str] = &[
    "above", "because", "cannot", "check", "code", "complete", "continue", "crit", "detail", "down", "earlier",
    "emerg", "erro", "fail", "fatal", "info", "level", "load", "logs", "message", "more", "note", "previous",
    "process", "program", "serv", "start", "status", "time", "unable", "unrecoverable", "warn", "will", "with",
];
/// A shorter word may be a part of a date, or a letter for the level.
const WORD_CHARS_MIN: usize = 4;

pub(super) struct LogLine {
    /// Counts all lines of the process, so a gap shows that some were dropped.
    pub number: u64,
    pub time_us: u64,
    pub text: String,
}

pub(super) fn is_frame(line: &str) -> bool {
    // A tab has been escaped, like each control character.
    line.starts_with(' ')
        || line.starts_with("\\t")
        || ["(0x", "({0x", "(...)"].iter().any(|it| line.contains(it))
}

/// Knows more formats than [`is_frame`], on which the signatures that users keep depend.
fn is_any_frame(line: &str) -> bool {
    let is_numbered = |prefix: &&str| {
        let rest = line.strip_prefix(prefix);
        rest.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
    };
    is_frame(line)
        || ["#", "frame "].iter().any(is_numbered)
        || ["[0x", "+0x"].iter().any(|it| line.contains(it))
}

/// `-` and `_` belong to a word, so that a setting such as `initial-corrupt-check` is no alarm.
fn has_word(line: &str, beginnings: &[&str], ending: &str) -> bool {
    let lowercase = line.to_lowercase();
    let words = lowercase.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_');
    let mut plain_words = words.filter(|word| !word.contains(['-', '_']));
    !is_any_frame(line)
        && plain_words
            .any(|word| word.ends_with(ending) || beginnings.iter().any(|it| word.starts_with(it)))
}

pub(super) fn is_fatal(line: &str) -> bool {
    has_word(line, FATAL, "exception")
}

pub(super) fn is_panic(line: &str) -> bool {
    has_word(line, &["assertion", "panic"], "panic")
}

/// Whether the line only says that the program ends, as `[ERROR] Aborting` does.
pub(super) fn is_closing(line: &str) -> bool {
    // What comes before the last of these may name the program or its module.
    let message = ["] ", ": ", " - "].iter().fold(line, |text, border| {
        text.rsplit_once(border).map_or(text, |(_, rest)| rest)
    });
    let message = message.to_lowercase();
    let words = message.split(|c: char| !c.is_alphanumeric());
    let mut words = words.filter(|word| word.chars().all(char::is_alphabetic));
    let is_among = |word: &str, all: &[&str]| all.iter().any(|it| word.starts_with(it));
    words.clone().any(|word| is_among(word, ENDINGS))
        && words.all(|word| {
            word.len() < WORD_CHARS_MIN || is_among(word, ENDINGS) || is_among(word, FILLERS)
        })
}

fn is_trouble(line: &str) -> bool {
    has_word(line, TROUBLE, "error")
}

/// Unlike a stack frame, a line that is only indented can be one.
pub(super) fn is_complaint(line: &str) -> bool {
    let line = line.trim_start_matches(' ');
    !line.starts_with("at ") && (is_fatal(line) || is_trouble(line))
}

/// Whether these lines begin with a stack trace or a dump.
fn begins_report(lines: &[&LogLine]) -> bool {
    let shape = |line: &LogLine| line.text.replace(|c: char| c.is_ascii_digit(), "");
    let frames = lines.iter().take(4).filter(|it| is_any_frame(&it.text));
    (is_any_frame(&lines[0].text) && frames.count() > 1)
        || (lines.get(1..DUMP_LINES))
            .is_some_and(|others| others.iter().all(|it| shape(it) == shape(lines[0])))
}

/// The places of the lines to quote.
#[derive(Default)]
pub(super) struct Excerpt {
    pub places: BTreeSet<usize>,
    /// The best guess at the line with the reason.
    pub reason: Option<usize>,
}

impl Excerpt {
    /// The end of a log, and the places at which a crash report may have its reason.
    /// A log that `is_alone` has room for all guesses. Others get the best one.
    pub fn of_end(lines: &[&LogLine], share: usize, is_alone: bool) -> Excerpt {
        let Some(last) = lines.last() else {
            return Excerpt::default();
        };
        let end = lines.len();
        let follows_pause = |at: &usize| lines[*at].time_us >= lines[at - 1].time_us + PAUSE_US;
        let burst = (1..end).rfind(follows_pause).unwrap_or(0);
        let shutdown = lines.partition_point(|it| it.time_us + SHUTDOWN_US < last.time_us);
        let shutdown = shutdown.min(end.saturating_sub(SHUTDOWN_LINES));
        let fatal = |from: usize| (from..end).filter(|at| is_fatal(&lines[*at].text));
        let fatal_in_burst = fatal(burst).next();
        let report = (burst + 1..end).find(|at| begins_report(&lines[*at..]));
        let trouble = (burst..end).find(|at| is_trouble(&lines[*at].text));
        let with_context = |at: usize, before: usize, after: usize| {
            (at, at.saturating_sub(before)..end.min(at + after + 1))
        };
        let is_unexplained = |_: &usize| fatal_in_burst.is_none();
        let guesses: [Option<(usize, Range<usize>)>; 6] = [
            fatal_in_burst.map(|at| with_context(at, 1, 2)),
            report.map(|at| with_context(at - 1, REASON_LINES - 1, 1)),
            fatal(shutdown).next().map(|at| with_context(at, 0, 1)),
            // Java has the root cause last.
            fatal(shutdown).next_back().map(|at| with_context(at, 0, 1)),
            (trouble.filter(is_unexplained)).map(|at| with_context(at, 0, 0)),
            (Some(burst).filter(is_unexplained)).map(|at| with_context(at, 0, 1)),
        ];
        let mut excerpt = Excerpt::default();
        let count = if is_alone { guesses.len() } else { 1 };
        for (at, context) in guesses.into_iter().flatten().take(count) {
            excerpt.reason.get_or_insert(at);
            excerpt.places.extend(context);
        }
        let is_early = excerpt.places.first().is_some_and(|at| at + share < end);
        let tail = if is_early { (share / 2).max(2) } else { share };
        excerpt.places.extend(end.saturating_sub(tail)..end);
        excerpt
    }

    /// The lines that begin at `from`, the first complaints among the later ones, and the last lines.
    pub fn since(lines: &[&LogLine], from: usize, share: usize) -> Excerpt {
        let end = lines.len();
        let head_end = end.min(from + (share * 2 / 3).max(2));
        let mut places = BTreeSet::from_iter(from..head_end);
        for is_wanted in [is_fatal, is_trouble] {
            places.extend((from..end).find(|at| is_wanted(&lines[*at].text)));
        }
        places.extend(end.saturating_sub((share / 3).max(2)).max(from)..end);
        Excerpt {
            places,
            reason: None,
        }
    }

    /// The chosen lines, with `...` for each gap between them.
    pub fn texts<'a>(&self, lines: &[&'a LogLine]) -> Vec<&'a str> {
        let mut texts = Vec::new();
        let mut next_number = None;
        for line in self.places.iter().map(|at| lines[*at]) {
            if next_number.is_some_and(|number| number != line.number) {
                texts.push("...");
            }
            texts.push(line.text.as_str());
            next_number = Some(line.number + 1);
        }
        texts
    }
}
