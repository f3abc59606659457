//! Finds values that were read, although no operation can have written them.
//!
//! The search would fail on them too, but only after it had tried every order of the operations
//! before.

use std::collections::{BTreeMap, BTreeSet};

use super::Part;
use super::history::{Call, Done};

/// The first line at which it is certain that an operation saw such a value.
pub(super) fn first_line(part: &Part) -> Option<usize> {
    let makers = Makers::of(part);
    let initial = part.history.model.initial();
    let seen = part.with_ends().filter_map(|(operation, ended)| {
        let (line, _) = ended.filter(|(_, done)| *done == Done::Ok)?;
        match &operation.call {
            Call::Read { seen: Some(value) } | Call::Cas { from: value, .. } => {
                Some((line, value.as_str()))
            }
            _ => None,
        }
    });
    let seen = seen.filter(|(_, value)| *value != initial);
    seen.filter_map(|(line, value)| makers.missing(value, line))
        .min()
}

/// An operation that may produce a value.
#[derive(Clone, Copy)]
struct Maker {
    invoked: usize,
    /// The line that reports that it had no effect. Until then it may have had one.
    failed: Option<usize>,
}

/// Values, with the operations that may produce them.
#[derive(Default)]
struct Makers<'a> {
    whole: BTreeMap<&'a str, Vec<Maker>>,
    /// The pieces that are appended, and their lengths.
    ends: BTreeMap<&'a str, Vec<Maker>>,
    lengths: BTreeSet<usize>,
}

impl<'a> Makers<'a> {
    fn of(part: &Part<'a>) -> Self {
        let mut makers = Makers::default();
        for (operation, ended) in part.with_ends() {
            let failed = match ended {
                Some((line, Done::Fail)) => Some(line),
                _ => None,
            };
            let (map, value) = match &operation.call {
                Call::Read { .. } => continue,
                Call::Write { value } | Call::Cas { to: value, .. } => (&mut makers.whole, value),
                Call::Append { value } => {
                    makers.lengths.insert(value.len());
                    (&mut makers.ends, value)
                }
            };
            let invoked = operation.invoked;
            let of_value = map.entry(value.as_str()).or_default();
            of_value.push(Maker { invoked, failed });
        }
        makers
    }

    /// The line from which on it is certain that no operation begun before `line` can have left the
    /// value. This is `line` itself, or a later one if an operation might have left the value until
    /// it failed. `None`: an operation can have left it.
    fn missing(&self, value: &str, line: usize) -> Option<usize> {
        let pieces = self.lengths.iter().filter_map(|length| {
            let start = value.len().checked_sub(*length)?;
            self.ends.get(value.get(start..)?)
        });
        let makers = self.whole.get(value).into_iter().chain(pieces).flatten();
        let mut begun = makers.filter(|maker| maker.invoked < line);
        begun.try_fold(line, |known, maker| Some(known.max(maker.failed?)))
    }
}
