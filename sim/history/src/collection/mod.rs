//! Checks the history of a set or a queue of unique elements: no acknowledged element is lost, and no
//! other appears than those that may have been added. Order and repeated deliveries are not checked.
//! In a history with keys, each key is a set or a queue of its own.

mod contents;

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use super::numbers::Numbers;
use super::parse::{
    bad_field, key_field, name_of, outcome, pair, process, register_value, with_numerals,
};
use super::read::{Entries, ReadError};
use super::{Done, Unit, Wrong};
pub use contents::CollectionVerdict;
use contents::{Contents, NOTHING_ACKNOWLEDGED};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Collection {
    Set,
    Queue,
}

impl Collection {
    pub fn name(self) -> &'static str {
        match self {
            Collection::Set => "set",
            Collection::Queue => "queue",
        }
    }

    fn operation(self, f: &str) -> Result<Function, Wrong> {
        let known = match (self, f) {
            (Collection::Set, "add") | (Collection::Queue, "enqueue") => return Ok(Function::Add),
            (Collection::Set, "read") => return Ok(Function::Read),
            (Collection::Queue, "dequeue") => return Ok(Function::Dequeue),
            (Collection::Queue, "drain") => return Ok(Function::Drain),
            (Collection::Set, _) => "add and read",
            (Collection::Queue, _) => "enqueue, dequeue and drain",
        };
        Err(Wrong::UnknownF {
            model: self.name(),
            f: f.to_owned(),
            known,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Function {
    Add,
    Read,
    Dequeue,
    Drain,
}

struct Invocation {
    line: usize,
    f: String,
    /// What it adds.
    element: Option<String>,
    is_final: bool,
    key: Option<String>,
    /// Whether its value is `[key, value]`, as `jepsen.independent` writes it.
    is_keyed_pair: bool,
}

pub struct CollectionHistory {
    kind: Collection,
    pub(super) numbers: Numbers,
    pub operations: u64,
    open: BTreeMap<String, Invocation>,
    /// Either all operations have a key, or none.
    keys: BTreeMap<Option<String>, Contents>,
}

/// The verdict of a history, and the key that has decided it.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyedVerdict {
    pub key: Option<String>,
    pub verdict: CollectionVerdict,
}

impl CollectionHistory {
    pub(super) fn new(kind: Collection, numbers: Numbers) -> Self {
        CollectionHistory {
            kind,
            numbers,
            operations: 0,
            open: BTreeMap::new(),
            keys: BTreeMap::new(),
        }
    }

    /// Reads the same syntaxes as [`HistoryFile::read`](super::HistoryFile::read).
    pub fn read(text: &str, kind: Collection) -> Result<(Self, Unit), ReadError> {
        let (entries, numbers) = Entries::read(text)?;
        let (mut history, unit) = (Self::new(kind, numbers), entries.unit);
        entries.feed(|position, entry| history.entry(position, entry))?;
        Ok((history, unit))
    }

    pub(super) fn entry(&mut self, line: usize, entry: Value) -> Result<(), Wrong> {
        self.add(line, &entry)
            .map_err(|wrong| with_numerals(wrong, &self.numbers))
    }

    fn add(&mut self, line: usize, entry: &Value) -> Result<(), Wrong> {
        let fields = entry.as_object().ok_or(Wrong::NotAnObject)?;
        let (process, done) = (process(fields, &self.numbers)?, outcome(fields)?);
        let f = name_of(fields, "f", "the name of an operation")?;
        let function = match self.kind.operation(f) {
            Err(_) if name_of(fields, "process", "") == Ok("nemesis") => return Ok(()),
            function => function?,
        };
        let value = fields.get("value").unwrap_or(&Value::Null);
        let key = key_field(fields);
        match (done, self.open.remove(&process)) {
            (None, Some(open)) => Err(Wrong::StillOpen(process, open.line)),
            (Some(_), None) => Err(Wrong::NothingOpen(process)),
            (None, None) => {
                // No element is an array, and no list of elements has a null or a list in it.
                let is_keyed = |(_, inner): &(_, &Value)| {
                    key.is_none() && (function == Function::Add || !is_element(inner))
                };
                let keyed_pair = pair(value).filter(is_keyed);
                let (key, value) = keyed_pair.map_or((key, value), |(k, v)| (Some(k), v));
                let key = self.key_name(key)?;
                self.operations += 1;
                let contents = self.keys.entry(key.clone()).or_default();
                let invocation = Invocation {
                    line,
                    f: f.to_owned(),
                    element: contents.invoke(line, function, value, &self.numbers)?,
                    is_final: entry["final"] == true,
                    key,
                    is_keyed_pair: keyed_pair.is_some(),
                };
                self.open.insert(process, invocation);
                Ok(())
            }
            (Some(_), Some(open)) if open.f != f => Err(Wrong::Differs {
                line: open.line,
                field: "f",
                got: f.to_owned(),
                expected: open.f,
            }),
            (Some(Done::Info), Some(_)) => Ok(()),
            (Some(done), Some(open)) => {
                // Some tests answer a keyed read with the bare list.
                let is_keyed = |(_, inner): &(_, &Value)| {
                    let has_list = matches!(function, Function::Read | Function::Drain);
                    open.is_keyed_pair && !(has_list && is_element(inner))
                };
                let keyed_pair = pair(value).filter(is_keyed);
                let (key, value) = keyed_pair.map_or((key, value), |(k, v)| (Some(k), v));
                if key.is_some()
                    && let Some(got) = self.key_name(key)?
                    && open.key.as_ref() != Some(&got)
                {
                    return Err(Wrong::Differs {
                        line: open.line,
                        field: "key",
                        got,
                        expected: open.key.unwrap_or_default(),
                    });
                }
                let contents = self.keys.entry(open.key.clone()).or_default();
                contents.settle(function);
                if done == Done::Ok {
                    return contents.succeed(line, function, open, value, &self.numbers);
                }
                contents.fail(open);
                Ok(())
            }
        }
    }

    fn key_name(&self, key: Option<&Value>) -> Result<Option<String>, Wrong> {
        let others_have_keys = self.keys.keys().next().map(Option::is_some);
        match (key, others_have_keys) {
            (None, Some(true)) => Err(Wrong::Missing("key")),
            (None, _) => Ok(None),
            (Some(key), Some(false)) => {
                Err(bad_field("key", key, "absent, as in the other operations"))
            }
            (Some(key), _) if is_element(key) => register_value(key, &self.numbers).map(Some),
            (Some(key), _) => Err(bad_field("key", key, "a string or a number")),
        }
    }

    /// For a run that may have ended before its final reads. Any other read may be stale.
    pub fn with_marked_reads_only(mut self) -> Self {
        (self.keys.values_mut()).for_each(Contents::keep_marked_reads_only);
        self
    }

    /// For copies that may differ: an element is then lost only if no final read has it.
    pub fn with_merged_final_reads(mut self) -> Self {
        (self.keys.values_mut()).for_each(Contents::merge_final_reads);
        self
    }

    pub fn has_unseen_elements(&self) -> bool {
        self.keys.values().any(Contents::has_unseen_elements)
    }

    /// The key that fails first decides. Without a failure, each key with an acknowledged element
    /// must be conclusive.
    pub fn check(&self) -> KeyedVerdict {
        use CollectionVerdict::{Inconclusive, Intact, Lost, Unexpected};
        let verdicts = (self.keys.iter()).map(|(key, contents)| (key, contents.check(self.kind)));
        let deciding = verdicts
            .filter(|(_, verdict)| *verdict != NOTHING_ACKNOWLEDGED)
            .min_by_key(|(_, verdict)| match verdict {
                Unexpected(elements) => (0, elements[0].0),
                Lost { read, .. } => (0, *read),
                Inconclusive(_) => (1, 0),
                Intact => (2, 0),
            });
        let (key, verdict) = deciding.unwrap_or((&None, NOTHING_ACKNOWLEDGED));
        KeyedVerdict {
            key: key.clone().filter(|_| verdict != Intact),
            verdict,
        }
    }
}

fn is_element(value: &Value) -> bool {
    matches!(value, Value::Number(_) | Value::String(_) | Value::Bool(_))
}

impl fmt::Display for KeyedVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some(key) => write!(f, "in key {key}, {}", self.verdict),
            None => self.verdict.fmt(f),
        }
    }
}
