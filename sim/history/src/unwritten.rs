//! A quick test before the linearizability search: finds values that were read, although no
//! operation can have written them. Time is given as line numbers of the history.
//!
//! The search would fail on them too, but only after it had tried every order of the operations
//! before.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Call, Done};
use super::part::Part;

/// The first line at which it is certain that an operation saw a value that was never written. A
/// compare-and-swap that succeeded has seen its `from`. `part` has the operations to consider.
pub(super) fn first_line(part: &Part) -> Option<usize> {
    let writers = Writers::of(part);
    let initial = part.initial();
    let lines = part.with_ends().filter_map(|(operation, ended)| {
        let (end_line, _) = ended.filter(|(_, done)| *done == Done::Ok)?;
        match &operation.call {
            Call::Read { seen: Some(value) } | Call::Cas { from: value, .. }
                if value != initial =>
            {
                writers.unwritten_at(value, end_line)
            }
            _ => None,
        }
    });
    lines.min()
}

/// An operation that may produce a value.
#[derive(Clone, Copy)]
struct Writer {
    invoked: usize,
    /// The line that reports that it had no effect. Until then it may have had one.
    failed: Option<usize>,
}

/// Values, with the operations that may produce them.
#[derive(Default)]
struct Writers<'a> {
    /// The values of writes and of compare-and-swaps.
    whole: BTreeMap<&'a str, Vec<Writer>>,
    /// The pieces that are appended, and their lengths.
    suffixes: BTreeMap<&'a str, Vec<Writer>>,
    lengths: BTreeSet<usize>,
}

impl<'a> Writers<'a> {
    fn of(part: &Part<'a>) -> Self {
        let mut writers = Writers::default();
        for (operation, ended) in part.with_ends() {
            let failed = match ended {
                Some((line, Done::Fail)) => Some(line),
                _ => None,
            };
            let (map, value) = match &operation.call {
                Call::Read { .. } => continue,
                Call::Write { value } | Call::Cas { to: value, .. } => (&mut writers.whole, value),
                Call::Append { value } => {
                    writers.lengths.insert(value.len());
                    (&mut writers.suffixes, value)
                }
            };
            let invoked = operation.invoked;
            let of_value = map.entry(value.as_str()).or_default();
            of_value.push(Writer { invoked, failed });
        }
        writers
    }

    /// The line at which it becomes certain that no operation begun before `line` wrote `value`:
    /// `line`, or the later one at which the last candidate fails. `None`: a candidate never fails.
    fn unwritten_at(&self, value: &str, line: usize) -> Option<usize> {
        // The candidates: writes of the whole value, and appends of a piece with which it ends.
        let pieces = self.lengths.iter().filter_map(|length| {
            let start = value.len().checked_sub(*length)?;
            self.suffixes.get(value.get(start..)?)
        });
        let writers = self.whole.get(value).into_iter().chain(pieces).flatten();
        let mut begun = writers.filter(|writer| writer.invoked < line);
        begun.try_fold(line, |latest, writer| Some(latest.max(writer.failed?)))
    }
}
