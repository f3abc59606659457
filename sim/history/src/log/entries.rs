//! Checks whether one log explains all that the clients have seen of it.
//!
//! Such a log has each acknowledged entry, no failed one, and each other at most once. An entry lies
//! behind all that were acknowledged or read before its append began. A read returns the first entries
//! from its position on, and may stop anywhere, as a follower that lags does. Only a *final* read must
//! have all that was known when it began. Positions may have gaps. All times are lines of the history.

use std::collections::{BTreeMap, BTreeSet};

use crate::counts::counted;

/// The most harmful comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogFlaw {
    /// No final read has the entry.
    Lost,
    /// No append can have stored the entry.
    Unexpected,
    /// Two entries have one position.
    Diverged,
    Duplicated,
    Reordered,
    /// A read has passed over an entry.
    Skipped,
    /// One final read lacks an entry that another has.
    Behind,
}

impl LogFlaw {
    pub fn name(self) -> &'static str {
        match self {
            LogFlaw::Lost => "lost",
            LogFlaw::Unexpected => "unexpected",
            LogFlaw::Diverged => "diverged",
            LogFlaw::Duplicated => "duplicated",
            LogFlaw::Reordered => "reordered",
            LogFlaw::Skipped => "skipped",
            LogFlaw::Behind => "behind",
        }
    }
}

#[derive(Debug, Clone)]
pub struct LogFinding {
    pub flaw: LogFlaw,
    pub text: String,
    /// The completions of the operations that show it.
    pub lines: Vec<usize>,
}

pub(super) struct LogRead {
    pub invoked: usize,
    pub ended: usize,
    pub from: u64,
    pub is_final: bool,
}

#[derive(Default)]
struct Entry {
    /// `None` if its append has failed, or was never invoked.
    invoked: Option<usize>,
    was_appended: bool,
    acknowledged: Option<usize>,
    first_read: Option<usize>,
    /// Its acknowledgement, or an earlier read that is not final.
    promised: Option<usize>,
    /// Its first position, and the line that has shown that.
    position: Option<(u64, usize)>,
}

#[derive(Default)]
pub(super) struct Entries {
    all: BTreeMap<String, Entry>,
    /// The first entry that was shown at each position, and that line.
    positions: BTreeMap<u64, (String, usize)>,
    /// Each with its positions, if those rise.
    reads: Vec<(LogRead, Vec<u64>)>,
    /// The invocation and the completion of each final read, and its entries.
    final_reads: Vec<(usize, usize, BTreeSet<String>)>,
    /// The first of each flaw that shows while the history is read.
    findings: BTreeMap<LogFlaw, LogFinding>,
}

fn finding(flaw: LogFlaw, lines: &[usize], text: String) -> LogFinding {
    LogFinding {
        flaw,
        text,
        lines: lines.to_vec(),
    }
}

impl Entries {
    /// Returns false if the entry was appended before.
    pub fn invoke(&mut self, name: &str, line: usize) -> bool {
        let entry = self.all.entry(name.to_owned()).or_default();
        entry.invoked = Some(line);
        !std::mem::replace(&mut entry.was_appended, true)
    }

    pub fn fail(&mut self, name: &str) {
        self.all.entry(name.to_owned()).or_default().invoked = None;
    }

    pub fn acknowledge(&mut self, name: &str, position: Option<u64>, line: usize) {
        let entry = self.all.entry(name.to_owned()).or_default();
        entry.acknowledged = Some(line);
        entry.promised.get_or_insert(line);
        if let Some(position) = position {
            self.place(name, position, line);
        }
    }

    pub fn read(&mut self, read: LogRead, found: Vec<(u64, String)>) {
        let line = read.ended;
        for (position, name) in &found {
            self.place(name, *position, line);
            let entry = self.all.entry(name.clone()).or_default();
            entry.first_read.get_or_insert(line);
            entry.promised = entry.promised.or((!read.is_final).then_some(line));
        }
        let (positions, names): (Vec<u64>, BTreeSet<String>) = found.into_iter().unzip();
        if read.is_final {
            self.final_reads.push((read.invoked, line, names));
        }
        match (
            positions.windows(2).find(|pair| pair[0] >= pair[1]),
            positions.first(),
        ) {
            (Some(&[before, after]), _) if before == after => {
                self.note(
                    LogFlaw::Duplicated,
                    &[line],
                    format!("a read returns position {after} twice"),
                );
            }
            (Some(&[before, after]), _) => {
                self.note(
                    LogFlaw::Reordered,
                    &[line],
                    format!("a read returns position {after} after {before}"),
                );
            }
            (_, Some(first)) if *first < read.from => {
                let text = format!(
                    "a read from position {} returns position {first}",
                    read.from
                );
                self.note(LogFlaw::Reordered, &[line], text);
            }
            _ => self.reads.push((read, positions)),
        }
    }

    fn note(&mut self, flaw: LogFlaw, lines: &[usize], text: String) {
        self.findings
            .entry(flaw)
            .or_insert(finding(flaw, lines, text));
    }

    fn place(&mut self, name: &str, position: u64, line: usize) {
        let entry = self.all.entry(name.to_owned()).or_default();
        let (first, shown) = *entry.position.get_or_insert((position, line));
        if first != position {
            let text = format!("the entry {name} is at position {first}, and also at {position}");
            self.note(LogFlaw::Duplicated, &[shown, line], text);
        }
        let (other, shown) = self
            .positions
            .entry(position)
            .or_insert((name.to_owned(), line));
        if other != name {
            let (text, shown) = (
                format!("position {position} has the entry {other}, and also {name}"),
                *shown,
            );
            self.note(LogFlaw::Diverged, &[shown, line], text);
        }
    }

    /// Whether a final read began after the last acknowledgement. `None` without any acknowledgement.
    pub fn has_covering_read(&self) -> Option<bool> {
        let last = self
            .all
            .values()
            .filter_map(|entry| entry.acknowledged)
            .max()?;
        Some(self.final_reads.iter().any(|(invoked, ..)| *invoked > last))
    }

    pub fn check(&self) -> Vec<LogFinding> {
        let later = [self.unexpected(), self.out_of_order(), self.skipped()];
        let at_the_end = [LogFlaw::Lost, LogFlaw::Behind].map(|flaw| self.missing(flaw));
        let later = later.into_iter().chain(at_the_end).flatten();
        self.findings.values().cloned().chain(later).collect()
    }

    fn unexpected(&self) -> Option<LogFinding> {
        let early = self.all.iter().filter_map(|(name, entry)| {
            let read = entry.first_read?;
            entry
                .invoked
                .is_none_or(|invoked| invoked > read)
                .then_some((read, name))
        });
        let (line, name) = early.min()?;
        let text = format!("a read returns the entry {name}, which no append can have stored");
        Some(finding(LogFlaw::Unexpected, &[line], text))
    }

    fn out_of_order(&self) -> Option<LogFinding> {
        // Of the entries at higher positions, this one was known first.
        let mut oldest: Option<(usize, &String, u64)> = None;
        let mut found = None;
        for (position, (name, shown)) in self.positions.iter().rev() {
            let entry = &self.all[name];
            if let Some((known, older, at)) =
                oldest.filter(|(known, ..)| entry.invoked > Some(*known))
            {
                let text = format!(
                    "the entry {name} is at position {position}, although its append began when {older} was at {at} already"
                );
                found = Some(finding(LogFlaw::Reordered, &[known, *shown], text));
            }
            let known = entry.acknowledged.into_iter().chain(entry.first_read).min();
            oldest = oldest
                .into_iter()
                .chain(known.map(|line| (line, name, *position)))
                .min();
        }
        found
    }

    fn skipped(&self) -> Option<LogFinding> {
        self.reads.iter().find_map(|(read, positions)| {
            let known = self.positions.range(read.from..=*positions.last()?);
            let ((position, (name, shown)), next) = known.zip(positions).find(|((known, _), own)| known != own)?;
            let text = format!(
                "a read from position {} returns position {next}, but lacks the entry {name} at {position}",
                read.from
            );
            Some(finding(LogFlaw::Skipped, &[*shown, read.ended], text))
        })
    }

    /// The entries that a final read must have, and lacks. They are lost if no other one has them either.
    fn missing(&self, flaw: LogFlaw) -> Option<LogFinding> {
        self.final_reads.iter().find_map(|(invoked, ended, names)| {
            let lacking = self.all.iter().filter_map(|(name, entry)| {
                let promised = entry
                    .promised
                    .filter(|line| line < invoked && !names.contains(name))?;
                let is_elsewhere = self
                    .final_reads
                    .iter()
                    .any(|(.., others)| others.contains(name));
                (is_elsewhere == (flaw == LogFlaw::Behind)).then_some((promised, name))
            });
            let (promised, name) = lacking.clone().min()?;
            let entries = counted(lacking.count(), "acknowledged or read element");
            let text = match flaw {
                LogFlaw::Behind => {
                    format!("a final read lacks {entries} that another has, from {name} on")
                }
                _ => format!("each final read lacks {entries}, from {name} on"),
            };
            Some(finding(flaw, &[promised, *ended], text))
        })
    }
}
