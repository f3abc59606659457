//! Formats the findings of a search as the terminal report ("2 SYNCS ARE MISSING"), for readers who
//! are new to crash consistency. `teller.rs` has the sentences that the HTML page shares. An event
//! is an index into the recording; the *fatal* one makes the loss harmful.

use std::fmt;

use super::finding::{Finding, Kind, Missing};
use super::teller::Teller;
use crate::lines::{self, WIDTH};
use crate::recording::{Op, Recording, named, quoted, short};

/// How many operations around a finding are shown.
const SHOWN_MAX: usize = 8;
/// The width of the column that describes an operation.
const OP_WIDTH: usize = 52;
/// How many other files that lack the same sync are named.
const OTHER_PATHS_MAX: usize = 12;

/// All findings of one recording, as text.
pub struct Report<'a> {
    pub recording: &'a Recording,
    pub findings: &'a [Finding],
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, &Teller::new(self.recording))
    }
}

impl Report<'_> {
    /// The report with these numbers for the events, in place of the recording's own.
    pub(crate) fn with_numbers(&self, numbers: &[Option<u32>]) -> impl fmt::Display {
        let mut teller = Teller::new(self.recording);
        for (step, number) in teller.outline.steps.iter_mut().zip(numbers) {
            step.number = *number;
        }
        fmt::from_fn(move |f| self.write(f, &teller))
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, teller: &Teller<'_>) -> fmt::Result {
        let is_sync = |found: &&Finding| found.kind == Kind::MissingSync;
        let (missing, others): (Vec<_>, Vec<_>) = self.findings.iter().partition(is_sync);
        if !missing.is_empty() {
            let syncs: usize = missing.iter().map(|found| found.sync_count()).sum();
            let places: usize = missing.iter().map(|found| found.places.len()).sum();
            let title = match syncs {
                1 => "A SYNC IS MISSING".to_owned(),
                _ => format!("{syncs} SYNCS ARE MISSING"),
            };
            // One sync may be missing at many places of the recording, as in a loop.
            match places.saturating_sub(syncs) {
                0 => writeln!(f, "{title}")?,
                1 => writeln!(f, "{title} (and once more in this run)")?,
                more => writeln!(f, "{title} (and {more} more times in this run)")?,
            }
            for (number, found) in (1..).zip(&missing) {
                writeln!(f)?;
                teller.write_missing_sync(f, number, found)?;
            }
        }
        for (index, found) in others.iter().enumerate() {
            if index > 0 || !missing.is_empty() {
                writeln!(f)?;
            }
            teller.write_other(f, found)?;
        }
        Ok(())
    }
}

impl Teller<'_> {
    fn write_missing_sync(
        &self,
        f: &mut fmt::Formatter<'_>,
        number: usize,
        found: &Finding,
    ) -> fmt::Result {
        for (index, missing) in found.missing.iter().enumerate() {
            let lead = match (index, found.one_is_enough) {
                (0, _) => format!("{number}."),
                (_, true) => "or".to_owned(),
                (_, false) => "and".to_owned(),
            };
            let Missing { after, before, .. } = *missing;
            let (call, after, before) = (missing.call(), self.refer(after), self.refer(before));
            let when = format!("after {after}, before {before}");
            let line = one_line(&format!("{lead:<3}{call}   {when}"));
            if line.chars().count() <= WIDTH {
                writeln!(f, "{line}")?;
            } else {
                writeln!(f, "{lead:<3}{call}")?;
                wrapped(f, "   ", "      ", &when)?;
            }
        }
        self.write_other_paths(f, found)?;
        let harm = format!("else: {}: {}", self.damage(found), quoted(&found.says));
        wrapped(f, "   ", "         ", &harm)?;
        for says in &found.also {
            wrapped(f, "   or:   ", "         ", &quoted(says))?;
        }
        let first = found.missing.first();
        if let Some(place) = first.and_then(|first| self.source(first.after)) {
            writeln!(f, "   in:   {}", one_line(place))?;
        }
        for sentence in self.timing(found) {
            wrapped(f, "   ", "   ", &sentence)?;
        }
        writeln!(f)?;
        self.write_operations(f, found)
    }

    fn write_other_paths(&self, f: &mut fmt::Formatter<'_>, found: &Finding) -> fmt::Result {
        let paths = found.other_paths(self.recording, &self.outline);
        for (index, path) in paths.iter().take(OTHER_PATHS_MAX).enumerate() {
            let lead = if index == 0 { "also:" } else { "" };
            let same = Missing {
                path: path.clone(),
                ..found.missing[0]
            };
            writeln!(f, "   {lead:<6}{}", same.call())?;
        }
        match paths.len().saturating_sub(OTHER_PATHS_MAX) {
            0 => Ok(()),
            more => writeln!(f, "         and {more} more like these"),
        }
    }

    /// Describes a failure that no sync can prevent, or that is unexplained.
    fn write_other(&self, f: &mut fmt::Formatter<'_>, found: &Finding) -> fmt::Result {
        let crash = if found.kill {
            "when the process is killed"
        } else {
            "after a power cut"
        };
        writeln!(f, "RECOVERY FAILS {crash}: {}", short(&found.says))?;
        writeln!(f)?;
        self.write_operations(f, found)?;
        writeln!(f)?;
        let moment = if found.kill {
            self.kill_sentence(found)
        } else {
            let (fatal, state) = (self.refer_to_fatal(found), self.damage(found));
            format!("The power went right after {fatal}: {state}.")
        };
        for sentence in [moment].into_iter().chain(self.timing(found)) {
            wrapped(f, "", "", &sentence)?;
        }
        writeln!(f, "{}", self.advice(found))?;
        if let Some(place) = found.fatal.and_then(|fatal| self.source(fatal)) {
            writeln!(f, "The last operation came from {}.", one_line(place))?;
        }
        match found.repeated {
            0 => Ok(()),
            1 => writeln!(f, "One more failure has the same cause."),
            more => writeln!(f, "{more} more failures have the same cause."),
        }
    }

    /// The damaged files as a part of a sentence, with the promise that was broken.
    fn damage(&self, found: &Finding) -> String {
        let states = self.damaged_files(found).into_iter();
        let mut words: Vec<String> = states
            .map(|(path, state)| format!("{path} {state}"))
            .collect();
        if let Some(Op::Print { line }) = self.fatal_op(found) {
            let verb = self.recording.promised(); // "printed" or "acknowledged"
            words.push(format!("although {} was {verb}", quoted(line)));
        }
        words.join(", ")
    }

    /// The few operations that matter, and what the crash did to them.
    fn write_operations(&self, f: &mut fmt::Formatter<'_>, found: &Finding) -> fmt::Result {
        let (promise, shown) = self.story(found);
        // In the middle there may be thousands of similar operations.
        let (head, tail) = match shown.len() {
            ..=SHOWN_MAX => (&shown[..], &[][..]),
            len => (&shown[..SHOWN_MAX / 2], &shown[len - SHOWN_MAX / 2..]),
        };
        for event in promise.into_iter().chain(head.iter().copied()) {
            self.write_operation(f, found, event)?;
        }
        if !tail.is_empty() {
            writeln!(f, "         ...")?;
        }
        for event in tail {
            self.write_operation(f, found, *event)?;
        }
        let crash = if found.kill { "killed" } else { "power cut" };
        writeln!(f, "        ---- {crash} ----")
    }

    fn write_operation(
        &self,
        f: &mut fmt::Formatter<'_>,
        found: &Finding,
        event: usize,
    ) -> fmt::Result {
        let line = self.line(event);
        match found.lost.iter().find(|loss| loss.event == event) {
            Some(loss) if line.chars().count() > OP_WIDTH => {
                writeln!(f, "   {line}\n   {:OP_WIDTH$} <- {}", "", loss.state)
            }
            Some(loss) => writeln!(f, "   {line:<OP_WIDTH$} <- {}", loss.state),
            None => writeln!(f, "   {line}"),
        }
    }

    /// An operation with its number, as a line of its own.
    fn line(&self, event: usize) -> String {
        let step = &self.outline.steps[event];
        let op = &self.recording.events[event].op;
        let number = step
            .number
            .map_or(String::new(), |number| number.to_string());
        let what = match op {
            Op::Print { line } => quoted(line),
            Op::Write { offset, data, .. } => {
                let unit = if data.len() == 1 { "byte" } else { "bytes" };
                format!("{}, {} {unit} at {offset}", step.path, data.len())
            }
            Op::SetLen { len, .. } => format!("{} to {len} bytes", step.path),
            Op::Rename { from, to } => format!("{from} -> {to}"),
            Op::Exchange { a, b } => format!("{a} <-> {b}"),
            _ => named(&step.path).to_owned(),
        };
        // A `page` was changed through a memory map. A library promises by a call, not a print.
        let kind = match op {
            op if op.page().is_some() => "store",
            Op::Print { .. } if self.recording.is_of_library() => "ack",
            Op::Sync { .. } | Op::Mode { .. } => self.recording.kinds()[event],
            op => op.kind(),
        };
        let mut line = one_line(&format!("{number:>5} {kind:<9} {what}"));
        // Paths stay whole: any part of one may be all that tells it from another.
        if op.is_print() && line.chars().count() > OP_WIDTH {
            line = line.chars().take(OP_WIDTH - 3).collect::<String>() + "...";
        }
        line
    }
}

fn wrapped(f: &mut fmt::Formatter<'_>, first: &str, next: &str, text: &str) -> fmt::Result {
    let lines = lines::wrapped(first, next, &one_line(text));
    lines.iter().try_for_each(|line| writeln!(f, "{line}"))
}

/// A path may contain line breaks and commands for the terminal.
fn one_line(text: &str) -> String {
    lines::printable(text).replace('\n', "\\n")
}

impl Missing {
    fn call(&self) -> String {
        let path = one_line(named(&self.path));
        if self.dir {
            format!("fsync directory {path}")
        } else if self.pages {
            format!("msync {path}")
        } else {
            format!("fsync {path}")
        }
    }
}
