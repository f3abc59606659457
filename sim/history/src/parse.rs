//! Pairs the entries of a history into operations. An entry is a JSON object in Jepsen's terms (see
//! `docs/histories.md`). It begins or ends an operation of a client (`process`), and `f` names the
//! operation. Fields are read by hand, to give precise errors.

use std::collections::BTreeMap;

use serde_json::{Number, Value};

use super::Unit;
use super::history::{Call, Done, History, Model, Operation};
use super::numbers::{Numbers, is_integer};
use super::syntax::Syntax;

/// A line that is not part of a valid history, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {wrong}")]
pub struct InputError {
    /// Counted from 1.
    pub line: usize,
    pub wrong: Wrong,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Wrong {
    #[error("not JSON: {0}")]
    NotJson(String),
    #[error("not an object")]
    NotAnObject,
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("`{field}` is {got}, not {expected}")]
    Field {
        field: &'static str,
        got: String,
        expected: &'static str,
    },
    #[error("the model {model} knows no `{f}`: it has {known}")]
    UnknownF {
        model: &'static str,
        f: String,
        known: &'static str,
    },
    #[error("a register has no key")]
    KeyOfRegister,
    #[error("process {0} invokes while its operation of line {1} is open")]
    StillOpen(String, usize),
    #[error("process {0} has no open operation to end")]
    NothingOpen(String),
    #[error("ends the operation of line {line} with another `{field}`: {got}, not {expected}")]
    Differs {
        line: usize,
        field: &'static str,
        got: String,
        expected: String,
    },
}

impl Wrong {
    /// The message, for positions that count `unit`.
    pub(super) fn describe(&self, unit: Unit) -> String {
        let message = self.to_string();
        match self {
            Wrong::StillOpen(..) | Wrong::Differs { .. } => {
                message.replacen("operation of line", &format!("operation of {unit}"), 1)
            }
            _ => message,
        }
    }
}

impl History {
    /// Reads JSON lines. Empty lines are skipped, and unknown fields are ignored.
    /// [`HistoryFile::read`](super::HistoryFile::read) reads Jepsen's other forms too.
    pub fn parse(text: &str, model: Model) -> Result<Self, InputError> {
        let mut reader = Reader::new(model, Numbers::default());
        for (line, text) in (1..).zip(text.lines()) {
            let text = text.trim_start_matches('\u{feff}');
            if !text.trim().is_empty() {
                serde_json::from_str(&reader.numbers.extract(text, Syntax::Json))
                    .map_err(|error| Wrong::NotJson(error.to_string()))
                    .and_then(|entry| reader.entry(line, entry))
                    .map_err(|wrong| InputError { line, wrong })?;
            }
        }
        Ok(reader.finish(text.lines().count()))
    }
}

pub struct Reader {
    model: Model,
    operations: Vec<Operation>,
    /// The operation that each process has invoked and not ended.
    open: BTreeMap<String, Open>,
    /// Keys, and the values of `kv`, are kept as bare text.
    keys: Spellings,
    values: Spellings,
    /// What the numbers in the entries stand for.
    pub(super) numbers: Numbers,
    pub nemesis_entries: usize,
    pub first_nemesis_entry: Option<usize>,
}

#[derive(Clone, Copy)]
struct Open {
    /// The index in `operations`.
    index: usize,
    /// Whether its value is `[key, value]`, as `jepsen.independent` writes it.
    is_keyed_pair: bool,
}

/// For each text, whether it was a string. `1` and `"1"` have one text, and so have null and `""`.
/// Taking one for the other could hide a violation, so a history may have only one of them.
#[derive(Default)]
struct Spellings(BTreeMap<String, bool>);

impl Spellings {
    fn text(
        &mut self,
        field: &'static str,
        value: &Value,
        numbers: &Numbers,
    ) -> Result<String, Wrong> {
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Number(number) => numeral(field, number, numbers)?,
            Value::Null if field == "value" => String::new(),
            _ => return Err(bad_field(field, value, "a string or a number")),
        };
        if *self.0.entry(text.clone()).or_insert(value.is_string()) != value.is_string() {
            let expected = match value {
                Value::Null => r#""", which this history has for an empty value"#,
                Value::Number(_) => "a string, as it was earlier",
                _ if text.is_empty() => "null, which this history has for an empty value",
                _ => "a number, as it was earlier",
            };
            return Err(bad_field(field, value, expected));
        }
        Ok(text)
    }
}

type Object = serde_json::Map<String, Value>;

impl Reader {
    pub(super) fn new(model: Model, numbers: Numbers) -> Self {
        Reader {
            model,
            operations: Vec::new(),
            open: BTreeMap::new(),
            keys: Spellings::default(),
            values: Spellings::default(),
            numbers,
            nemesis_entries: 0,
            first_nemesis_entry: None,
        }
    }

    /// The operation that was invoked in this line.
    pub(super) fn operation_at(&self, line: usize) -> &Operation {
        &self.operations[self.operations.partition_point(|it| it.invoked < line)]
    }

    /// The history of the first `lines`, which are all that were read.
    pub fn so_far(&self, lines: usize) -> History {
        History {
            model: self.model,
            operations: self.operations.clone(),
            lines,
        }
    }

    pub fn finish(self, lines: usize) -> History {
        History {
            model: self.model,
            operations: self.operations,
            lines,
        }
    }

    /// `line` must be higher than that of the previous entry.
    pub fn entry(&mut self, line: usize, entry: Value) -> Result<(), Wrong> {
        self.add(line, entry)
            .map_err(|wrong| with_numerals(wrong, &self.numbers))
    }

    fn add(&mut self, line: usize, entry: Value) -> Result<(), Wrong> {
        let Value::Object(event) = entry else {
            return Err(Wrong::NotAnObject);
        };
        let process = process(&event, &self.numbers)?;
        let done = outcome(&event)?;
        if self.is_fault(&process, &event, done) {
            self.nemesis_entries += 1;
            self.first_nemesis_entry.get_or_insert(line);
            return Ok(());
        }
        match done {
            None => self.invoke(line, process, &event),
            Some(done) => self.end(line, process, &event, done),
        }
    }

    /// Whether the nemesis reports a fault. If it reads or writes, it is a client like any other.
    fn is_fault(&self, process: &str, event: &Object, done: Option<Done>) -> bool {
        if name_of(event, "process", "") != Ok("nemesis") {
            return false;
        }
        let f = name_of(event, "f", "");
        let is_operation = f.and_then(|f| self.check_name(f)).is_ok();
        !is_operation || done == Some(Done::Info) && !self.open.contains_key(process)
    }

    fn invoke(&mut self, line: usize, process: String, event: &Object) -> Result<(), Wrong> {
        if let Some(open) = self.open.get(&process) {
            let line = self.operations[open.index].invoked;
            return Err(Wrong::StillOpen(process, line));
        }
        let f = name_of(event, "f", "the name of an operation")?;
        self.check_name(f)?;
        let (key, value) = (key_field(event), event.get("value"));
        // No value is an array, so only a `cas` can have a pair that is not keyed.
        let is_keyed = |(_, value): &(_, &Value)| key.is_none() && (f != "cas" || value.is_array());
        let keyed_pair = value.and_then(pair).filter(is_keyed);
        let (key, value) = keyed_pair.map_or((key, value), |(k, v)| (Some(k), Some(v)));
        let call = self.call(f, value)?;
        let key = key
            .map(|key| self.keys.text("key", key, &self.numbers))
            .transpose()?;
        let others_have_keys = self.operations.first().map(|first| first.key.is_some());
        match (&key, others_have_keys) {
            (Some(_), Some(false)) => return Err(Wrong::KeyOfRegister),
            (None, Some(true)) => return Err(Wrong::Missing("key")),
            (None, _) if self.model == Model::Kv => return Err(Wrong::Missing("key")),
            _ => {}
        }
        let open = Open {
            index: self.operations.len(),
            is_keyed_pair: keyed_pair.is_some(),
        };
        self.open.insert(process.clone(), open);
        self.operations.push(Operation {
            process,
            key,
            call,
            invoked: line,
            ended: None,
        });
        Ok(())
    }

    fn end(
        &mut self,
        line: usize,
        process: String,
        event: &Object,
        done: Done,
    ) -> Result<(), Wrong> {
        let Some(open) = self.open.remove(&process) else {
            return Err(Wrong::NothingOpen(process));
        };
        let began = self.operations[open.index].clone();
        let differs = |field, got: String, expected: &str| Wrong::Differs {
            line: began.invoked,
            field,
            got,
            expected: expected.to_owned(),
        };
        let expected = began.call.name(self.model);
        let f = name_of(event, "f", "the name of an operation")?;
        if f != expected {
            // An unknown name is reported as such, not as a mismatch.
            self.check_name(f)?;
            return Err(differs("f", f.to_owned(), expected));
        }
        let (mut key, mut value) = (key_field(event), event.get("value"));
        let is_read = matches!(began.call, Call::Read { .. });
        if let Some(whole) = value.filter(|_| open.is_keyed_pair) {
            match pair(whole) {
                Some((its_key, its_value)) => (key, value) = (Some(its_key), Some(its_value)),
                None if done == Done::Ok && (is_read || !whole.is_null()) => {
                    return Err(bad_field("value", whole, "[key, value]"));
                }
                None => {}
            }
        }
        if let Some(key) = key
            .map(|key| self.keys.text("key", key, &self.numbers))
            .transpose()?
            && began.key.as_ref() != Some(&key)
        {
            return Err(differs("key", key, began.key.as_deref().unwrap_or("none")));
        }
        // The end need not repeat the value, and may have the reason for a failure in its place,
        // such as `timed-out`.
        let is_repeated = |value: &Value| match done {
            Done::Ok => !value.is_null(),
            Done::Fail => !value.is_null() && !value.is_string(),
            Done::Info => false,
        };
        if is_read {
            if done == Done::Ok {
                let seen = Some(self.value(value.ok_or(Wrong::Missing("value"))?)?);
                self.operations[open.index].call = Call::Read { seen };
            }
        } else if value.is_some_and(is_repeated) {
            let repeated = self.call(f, value)?;
            if repeated != began.call {
                return Err(differs("value", repeated.value(), &began.call.value()));
            }
        }
        self.operations[open.index].ended = Some((line, done));
        Ok(())
    }

    fn check_name(&self, f: &str) -> Result<(), Wrong> {
        let (names, known): (&[&str], _) = match self.model {
            Model::Register => (&["read", "write", "cas"], "read, write and cas"),
            Model::Kv => (&["get", "put", "append"], "get, put and append"),
        };
        if names.contains(&f) {
            Ok(())
        } else {
            Err(Wrong::UnknownF {
                model: self.model.name(),
                f: f.to_owned(),
                known,
            })
        }
    }

    /// Parses the arguments of a known operation. A read gets its value only when it ends.
    fn call(&mut self, f: &str, value: Option<&Value>) -> Result<Call, Wrong> {
        if let "read" | "get" = f {
            return Ok(Call::Read { seen: None });
        }
        let value = value.ok_or(Wrong::Missing("value"))?;
        Ok(match f {
            "cas" => {
                let (from, to) =
                    pair(value).ok_or_else(|| bad_field("value", value, "[from, to]"))?;
                let (from, to) = (self.value(from)?, self.value(to)?);
                Call::Cas { from, to }
            }
            // Appending 1 and 2 does not make the number 12.
            "append" if !value.is_string() => return Err(bad_field("value", value, "a string")),
            "append" => Call::Append {
                value: self.value(value)?,
            },
            _ => Call::Write {
                value: self.value(value)?,
            },
        })
    }

    fn value(&mut self, value: &Value) -> Result<String, Wrong> {
        match self.model {
            Model::Register => register_value(value, &self.numbers),
            Model::Kv => self.values.text("value", value, &self.numbers),
        }
    }
}

/// The value as a register holds it.
pub(super) fn register_value(value: &Value, numbers: &Numbers) -> Result<String, Wrong> {
    match value {
        Value::Array(_) | Value::Object(_) => {
            let expected = "null, a number, a string or a boolean";
            Err(bad_field("value", value, expected))
        }
        Value::Number(number) => numeral("value", number, numbers),
        _ => Ok(value.to_string()),
    }
}

pub(super) fn key_field(event: &Object) -> Option<&Value> {
    event.get("key").filter(|key| !key.is_null())
}

pub(super) fn pair(value: &Value) -> Option<(&Value, &Value)> {
    match value.as_array()?.as_slice() {
        [first, second] => Some((first, second)),
        _ => None,
    }
}

pub(super) fn process(event: &Object, numbers: &Numbers) -> Result<String, Wrong> {
    let process = event.get("process").ok_or(Wrong::Missing("process"))?;
    let name = match process {
        Value::Number(number) => numbers.numeral(number).filter(|text| is_integer(text)),
        Value::String(_) => Some(process.to_string()),
        _ => None,
    };
    name.ok_or_else(|| bad_field("process", process, "an integer or a string"))
}

/// A field that is a string or a keyword, without the keyword's colon.
pub(super) fn name_of<'a>(
    event: &'a Object,
    field: &'static str,
    expected: &'static str,
) -> Result<&'a str, Wrong> {
    match event.get(field) {
        None => Err(Wrong::Missing(field)),
        Some(Value::String(text)) => Ok(text.strip_prefix(':').unwrap_or(text)),
        Some(other) => Err(bad_field(field, other, expected)),
    }
}

/// The one spelling of a number, so that `1` and `1.0` compare as equal.
fn numeral(field: &'static str, number: &Number, numbers: &Numbers) -> Result<String, Wrong> {
    numbers.numeral(number).ok_or_else(|| Wrong::Field {
        field,
        got: "out of range".to_owned(),
        expected: "a number whose exponent fits in 64 bits",
    })
}

/// [`with_numerals`] puts the numbers back into `got`, and shortens it.
pub(super) fn bad_field(field: &'static str, got: &Value, expected: &'static str) -> Wrong {
    Wrong::Field {
        field,
        got: got.to_string(),
        expected,
    }
}

/// `None` for an invocation.
pub(super) fn outcome(event: &Object) -> Result<Option<Done>, Wrong> {
    let types = "invoke, ok, fail or info";
    let done = match name_of(event, "type", types)? {
        "invoke" => None,
        "ok" => Some(Done::Ok),
        "fail" => Some(Done::Fail),
        // The outcome is unknown, as after a timeout.
        "info" => Some(Done::Info),
        _ => return Err(bad_field("type", &event["type"], types)),
    };
    Ok(done)
}

pub(super) fn with_numerals(mut wrong: Wrong, numbers: &Numbers) -> Wrong {
    if let Wrong::Field { got, .. } = &mut wrong {
        *got = numbers.restore(got);
        if got.chars().count() > 40 {
            *got = got.chars().take(40).collect::<String>() + "...";
        }
    }
    wrong
}
