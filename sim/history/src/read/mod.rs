//! Reads a history in any syntax that Jepsen writes (see `docs/histories.md`). Each syntax yields
//! *entries*, as JSON values, and `parse.rs` pairs them into operations.

mod edn;
mod log;
mod sequence;

use serde_json::Value;

use super::history::{History, Model, Operation};
use super::numbers::Numbers;
use super::parse::{Reader, Wrong};
use super::syntax::{Syntax, Unit, is_blank};

/// A history, and how it relates to the text that it was read from.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct HistoryFile {
    pub history: History,
    /// What the positions in `history` count.
    pub unit: Unit,
    /// Entries of Jepsen's fault injector. They are not operations.
    pub nemesis_entries: usize,
    /// The position of the first of those.
    pub first_nemesis_entry: Option<usize>,
    /// Lines of a log that hold other messages than operations.
    pub other_lines: usize,
}

/// Why a text is not a history that can be checked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{unit} {position}: {what}")]
#[non_exhaustive]
pub struct ReadError {
    pub unit: Unit,
    pub position: usize,
    pub what: String,
}

/// An invocation or a completion, in the form of a JSON line.
struct Entry {
    line: usize,
    fields: Value,
}

/// The entries of a text, whatever their model.
pub(super) struct Entries {
    entries: Vec<Entry>,
    pub unit: Unit,
    other_lines: usize,
}

impl Entries {
    pub fn read(text: &str) -> Result<(Self, Numbers), ReadError> {
        let mut numbers = Numbers::default();
        let (entries, other_lines) = match Syntax::of(text) {
            Some(syntax) => (
                sequence::entries(&numbers.extract(text, syntax), syntax)?,
                0,
            ),
            None => log::entries(text, &mut numbers)?,
        };
        // Positions serve as time, so no two may be equal.
        let unit = if entries.is_sorted_by(|a, b| a.line < b.line) {
            Unit::Line
        } else {
            Unit::Entry
        };
        Ok((
            Entries {
                entries,
                unit,
                other_lines,
            },
            numbers,
        ))
    }

    /// Hands over each entry with its position, and returns the last position.
    pub fn feed(
        self,
        mut take: impl FnMut(usize, Value) -> Result<(), Wrong>,
    ) -> Result<usize, ReadError> {
        let Entries { entries, unit, .. } = self;
        let mut position = 0;
        for entry in entries {
            position = match unit {
                Unit::Line => entry.line,
                Unit::Entry => position + 1,
            };
            let read = take(position, entry.fields);
            read.map_err(|wrong| ReadError {
                unit,
                position,
                what: wrong.describe(unit),
            })?;
        }
        Ok(position)
    }
}

impl HistoryFile {
    /// Reads JSON or EDN, as a series of entries or as one array of them, or Jepsen's text log. The
    /// syntax is recognised by the beginning of the text.
    ///
    /// ```
    /// use afterimage_history::{HistoryFile, Judgement, Model, Semantics, check_with};
    ///
    /// let text = "[{:process 0, :type :invoke, :f :write, :value 1}
    ///              {:process 0, :type :ok, :f :write, :value 1}]";
    /// let file = HistoryFile::read(text, Model::Register)?;
    /// assert_eq!(check_with(&file.history, &Semantics::jepsen()), Judgement::Linearizable);
    /// # Ok::<(), afterimage_history::ReadError>(())
    /// ```
    pub fn read(text: &str, model: Model) -> Result<Self, ReadError> {
        let (entries, numbers) = Entries::read(text)?;
        let Entries {
            unit, other_lines, ..
        } = entries;
        let mut reader = Reader::new(model, numbers);
        let position = entries.feed(|position, entry| reader.entry(position, entry))?;
        Ok(HistoryFile {
            nemesis_entries: reader.nemesis_entries,
            first_nemesis_entry: reader.first_nemesis_entry,
            history: reader.finish(position),
            unit,
            other_lines,
        })
    }

    /// [`Operation::describe`], with this file's unit.
    pub fn describe(&self, operation: &Operation) -> String {
        operation.describe_in(self.history.model, self.unit)
    }
}

impl ReadError {
    fn in_line(line: usize, what: impl Into<String>) -> Self {
        ReadError {
            unit: Unit::Line,
            position: line,
            what: what.into(),
        }
    }
}
