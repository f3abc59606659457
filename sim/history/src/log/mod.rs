//! Reads the history of a replicated log: appends of unique entries, and reads from a position on.
//! `entries.rs` checks it. In a history with keys, each key is a log of its own.

mod entries;

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use self::entries::{Entries as KnownEntries, LogRead};
pub use self::entries::{LogFinding, LogFlaw};
use super::numbers::Numbers;
use super::parse::{
    bad_field, key_field, name_of, outcome, pair, process, register_value, with_numerals,
};
use super::read::{Entries, ReadError};
use super::{Done, Unit, Wrong};

enum Function {
    Append { entry: String },
    Read { from: u64, is_final: bool },
}

struct Invocation {
    line: usize,
    key: Option<String>,
    function: Function,
}

pub struct LogHistory {
    pub(super) numbers: Numbers,
    pub operations: u64,
    open: BTreeMap<String, Invocation>,
    keys: BTreeMap<Option<String>, KnownEntries>,
}

#[derive(Debug)]
pub struct LogVerdict {
    /// One for each kind of flaw that occurs, the most harmful first.
    pub findings: Vec<LogFinding>,
    /// Why a history without findings proves nothing.
    pub why_inconclusive: Option<&'static str>,
}

impl LogHistory {
    pub(super) fn new(numbers: Numbers) -> Self {
        LogHistory {
            numbers,
            operations: 0,
            open: BTreeMap::new(),
            keys: BTreeMap::new(),
        }
    }

    /// Reads JSON or EDN.
    pub fn read(text: &str) -> Result<(Self, Unit), ReadError> {
        let (entries, numbers) = Entries::read(text)?;
        let (mut history, unit) = (Self::new(numbers), entries.unit);
        entries.feed(|line, entry| history.entry(line, &entry))?;
        Ok((history, unit))
    }

    pub(super) fn entry(&mut self, line: usize, entry: &Value) -> Result<(), Wrong> {
        self.add(line, entry)
            .map_err(|wrong| with_numerals(wrong, &self.numbers))
    }

    fn add(&mut self, line: usize, entry: &Value) -> Result<(), Wrong> {
        let fields = entry.as_object().ok_or(Wrong::NotAnObject)?;
        let (process, done) = (process(fields, &self.numbers)?, outcome(fields)?);
        let f = name_of(fields, "f", "the name of an operation")?;
        if !["append", "read"].contains(&f) {
            let is_fault = name_of(fields, "process", "") == Ok("nemesis");
            return is_fault.then_some(()).ok_or_else(|| Wrong::UnknownF {
                model: "log",
                f: f.to_owned(),
                known: "append and read",
            });
        }
        match (done, self.open.remove(&process)) {
            (None, Some(open)) => Err(Wrong::StillOpen(process, open.line)),
            (Some(_), None) => Err(Wrong::NothingOpen(process)),
            (None, None) => {
                let invocation = self.invoke(line, f, fields)?;
                self.open.insert(process, invocation);
                Ok(())
            }
            (Some(done), Some(open)) => self.end(line, f, fields, done, open),
        }
    }

    fn position(&self, field: &'static str, value: &Value) -> Result<u64, Wrong> {
        let text = self.numbers.restore(&value.to_string());
        text.parse()
            .map_err(|_| bad_field(field, value, "a position, which is an integer from 0 on"))
    }

    fn optional_position(
        &self,
        fields: &Map<String, Value>,
        field: &'static str,
    ) -> Result<Option<u64>, Wrong> {
        let value = fields.get(field).filter(|it| !it.is_null());
        value.map(|value| self.position(field, value)).transpose()
    }

    fn key_of(&self, fields: &Map<String, Value>) -> Result<Option<String>, Wrong> {
        key_field(fields)
            .map(|key| register_value(key, &self.numbers))
            .transpose()
    }

    fn invoke(
        &mut self,
        line: usize,
        f: &str,
        fields: &Map<String, Value>,
    ) -> Result<Invocation, Wrong> {
        let key = self.key_of(fields)?;
        match (key_field(fields), self.keys.keys().next()) {
            (None, Some(Some(_))) => return Err(Wrong::Missing("key")),
            (Some(key), Some(None)) => {
                return Err(bad_field("key", key, "absent, as in the other operations"));
            }
            _ => {}
        }
        let function = if f == "append" {
            let value = fields
                .get("value")
                .filter(|it| !it.is_null())
                .ok_or(Wrong::Missing("value"))?;
            let entry = register_value(value, &self.numbers)?;
            if !self
                .keys
                .entry(key.clone())
                .or_default()
                .invoke(&entry, line)
            {
                return Err(bad_field(
                    "value",
                    value,
                    "new: each entry is appended once",
                ));
            }
            Function::Append { entry }
        } else {
            let from = self.optional_position(fields, "from")?.unwrap_or(0);
            let is_final = fields.get("final") == Some(&Value::Bool(true));
            if is_final && from > 0 {
                return Err(bad_field(
                    "from",
                    &fields["from"],
                    "0, at which a final read begins",
                ));
            }
            self.keys.entry(key.clone()).or_default();
            Function::Read { from, is_final }
        };
        self.operations += 1;
        Ok(Invocation {
            line,
            key,
            function,
        })
    }

    fn end(
        &mut self,
        line: usize,
        f: &str,
        fields: &Map<String, Value>,
        done: Done,
        open: Invocation,
    ) -> Result<(), Wrong> {
        let differs = |field, got: &str, expected: &str| Wrong::Differs {
            line: open.line,
            field,
            got: got.to_owned(),
            expected: expected.to_owned(),
        };
        if let Some(key) = self
            .key_of(fields)?
            .filter(|key| Some(key) != open.key.as_ref())
        {
            return Err(differs("key", &key, open.key.as_deref().unwrap_or("none")));
        }
        let value = fields.get("value").unwrap_or(&Value::Null);
        match (&open.function, done) {
            (Function::Append { .. }, _) if f != "append" => return Err(differs("f", f, "append")),
            (Function::Read { .. }, _) if f != "read" => return Err(differs("f", f, "read")),
            (Function::Append { entry }, Done::Ok) => {
                let repeated = register_value(value, &self.numbers)?;
                if !value.is_null() && repeated != *entry {
                    return Err(differs("value", &repeated, entry));
                }
                let position = self.optional_position(fields, "position")?;
                self.keys
                    .entry(open.key)
                    .or_default()
                    .acknowledge(entry, position, line);
            }
            (Function::Append { entry }, Done::Fail) => {
                self.keys.entry(open.key).or_default().fail(entry);
            }
            (&Function::Read { from, is_final }, Done::Ok) => {
                let malformed = |part| bad_field("value", part, "an array of [position, entry]");
                let parts = value.as_array().ok_or_else(|| malformed(value))?;
                let mut found = Vec::new();
                for part in parts {
                    let (position, entry) = pair(part).ok_or_else(|| malformed(part))?;
                    found.push((
                        self.position("value", position)?,
                        register_value(entry, &self.numbers)?,
                    ));
                }
                let read = LogRead {
                    invoked: open.line,
                    ended: line,
                    from,
                    is_final,
                };
                self.keys.entry(open.key).or_default().read(read, found);
            }
            (_, Done::Info | Done::Fail) => {}
        }
        Ok(())
    }

    pub fn check(&self) -> LogVerdict {
        let mut findings = Vec::new();
        for (key, entries) in &self.keys {
            let prefix = key
                .as_ref()
                .map(|key| format!("in key {key}, "))
                .unwrap_or_default();
            findings.extend(entries.check().into_iter().map(|finding| LogFinding {
                text: prefix.clone() + &finding.text,
                ..finding
            }));
        }
        findings.sort_by_key(|it| (it.flaw, it.lines.iter().max().copied()));
        findings.dedup_by_key(|it| it.flaw);
        let covered = Vec::from_iter(
            self.keys
                .values()
                .filter_map(KnownEntries::has_covering_read),
        );
        let why_inconclusive = match covered[..] {
            _ if !findings.is_empty() => None,
            [] => Some("no append was acknowledged"),
            _ if covered.contains(&false) => {
                Some("no final read began after the last acknowledgement")
            }
            _ => None,
        };
        LogVerdict {
            findings,
            why_inconclusive,
        }
    }
}
