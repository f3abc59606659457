//! Parses the input of the linearizability checker: a history of client operations as JSON lines,
//! in Jepsen's terms (see `docs/histories.md`). Each line begins or ends an operation of a client
//! (`process`), and `f` names the operation. Fields are read by hand, to give precise errors.

use std::collections::BTreeMap;

use serde_json::Value;

use super::history::{Call, Done, History, Model, Operation};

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

impl History {
    /// Reads JSON lines. Empty lines are skipped, and unknown fields are ignored.
    pub fn parse(text: &str, model: Model) -> Result<Self, InputError> {
        let mut reader = Reader {
            model,
            line: 0,
            operations: Vec::new(),
            open: BTreeMap::new(),
        };
        for (line, text) in (1..).zip(text.lines()) {
            reader.line = line;
            if !text.trim().is_empty() {
                let with_line = |wrong| InputError { line, wrong };
                reader.event(text).map_err(with_line)?;
            }
        }
        Ok(History {
            model,
            operations: reader.operations,
            lines: reader.line,
        })
    }
}

struct Reader {
    model: Model,
    line: usize,
    operations: Vec<Operation>,
    /// For each process, the index in `operations` of the one that it has invoked and not ended.
    open: BTreeMap<String, usize>,
}

type Object = serde_json::Map<String, Value>;

impl Reader {
    fn event(&mut self, text: &str) -> Result<(), Wrong> {
        let event: Value =
            serde_json::from_str(text).map_err(|error| Wrong::NotJson(error.to_string()))?;
        let Value::Object(event) = event else {
            return Err(Wrong::NotAnObject);
        };
        let process = process(&event)?;
        let types = "invoke, ok, fail or info";
        match text_of(&event, "type", types)? {
            "invoke" => self.invoke(process, &event),
            "ok" => self.end(process, &event, Done::Ok),
            "fail" => self.end(process, &event, Done::Fail),
            // The outcome is unknown, as after a timeout.
            "info" => self.end(process, &event, Done::Info),
            _ => Err(bad_field("type", &event["type"], types)),
        }
    }

    fn invoke(&mut self, process: String, event: &Object) -> Result<(), Wrong> {
        if let Some(open) = self.open.get(&process) {
            let line = self.operations[*open].invoked;
            return Err(Wrong::StillOpen(process, line));
        }
        let f = text_of(event, "f", "the name of an operation")?;
        let call = self.call(f, event.get("value"))?;
        let key = self.key(event)?;
        if key.is_none() && self.model == Model::Kv {
            return Err(Wrong::Missing("key"));
        }
        self.open.insert(process.clone(), self.operations.len());
        self.operations.push(Operation {
            process,
            key,
            call,
            invoked: self.line,
            ended: None,
        });
        Ok(())
    }

    fn end(&mut self, process: String, event: &Object, done: Done) -> Result<(), Wrong> {
        let Some(open) = self.open.get(&process).copied() else {
            return Err(Wrong::NothingOpen(process));
        };
        let began = &self.operations[open];
        let differs = |field, got: String, expected: &str| Wrong::Differs {
            line: began.invoked,
            field,
            got,
            expected: expected.to_owned(),
        };
        let expected = began.call.name(self.model);
        let f = text_of(event, "f", "the name of an operation")?;
        if f != expected {
            // An unknown name is reported as such, not as a mismatch.
            self.check_name(f)?;
            return Err(differs("f", f.to_owned(), expected));
        }
        if let Some(key) = self.key(event)?
            && began.key.as_ref() != Some(&key)
        {
            return Err(differs("key", key, began.key.as_deref().unwrap_or("none")));
        }
        let value = event.get("value");
        if let Call::Read { .. } = began.call {
            if done == Done::Ok {
                let seen = Some(self.value(value.ok_or(Wrong::Missing("value"))?)?);
                self.operations[open].call = Call::Read { seen };
            }
        } else if value.is_some_and(|value| !value.is_null()) {
            // The end need not repeat the value. If it does, it must be the same.
            let repeated = self.call(f, value)?;
            if repeated != began.call {
                return Err(differs("value", repeated.value(), &began.call.value()));
            }
        }
        self.operations[open].ended = Some((self.line, done));
        self.open.remove(&process);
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

    /// Parses an operation and its arguments. A read gets its value only when it ends.
    fn call(&self, f: &str, value: Option<&Value>) -> Result<Call, Wrong> {
        self.check_name(f)?;
        if let "read" | "get" = f {
            return Ok(Call::Read { seen: None });
        }
        let value = value.ok_or(Wrong::Missing("value"))?;
        Ok(match f {
            "cas" => {
                let pair = value.as_array().map(Vec::as_slice);
                let Some([from, to]) = pair else {
                    return Err(bad_field("value", value, "[from, to]"));
                };
                let (from, to) = (self.value(from)?, self.value(to)?);
                Call::Cas { from, to }
            }
            "append" => Call::Append {
                value: self.value(value)?,
            },
            _ => Call::Write {
                value: self.value(value)?,
            },
        })
    }

    fn value(&self, value: &Value) -> Result<String, Wrong> {
        match (self.model, value) {
            (Model::Kv, Value::String(text)) => Ok(text.clone()),
            (Model::Kv, _) => Err(bad_field("value", value, "a string")),
            (Model::Register, Value::Array(_) | Value::Object(_)) => Err(bad_field(
                "value",
                value,
                "null, a number, a string or a boolean",
            )),
            (Model::Register, Value::Number(number)) => Ok(numeral(number)),
            (Model::Register, _) => Ok(value.to_string()),
        }
    }

    fn key(&self, event: &Object) -> Result<Option<String>, Wrong> {
        match (self.model, event.get("key")) {
            (_, None | Some(Value::Null)) => Ok(None),
            (Model::Register, Some(_)) => Err(Wrong::KeyOfRegister),
            (Model::Kv, Some(Value::String(key))) => Ok(Some(key.clone())),
            (Model::Kv, Some(other)) => Err(bad_field("key", other, "a string")),
        }
    }
}

fn process(event: &Object) -> Result<String, Wrong> {
    match event.get("process") {
        None => Err(Wrong::Missing("process")),
        Some(Value::Number(number)) if !number.is_f64() => Ok(number.to_string()),
        Some(name @ Value::String(_)) => Ok(name.to_string()),
        Some(other) => Err(bad_field("process", other, "an integer or a string")),
    }
}

fn text_of<'a>(
    event: &'a Object,
    field: &'static str,
    expected: &'static str,
) -> Result<&'a str, Wrong> {
    match event.get(field) {
        None => Err(Wrong::Missing(field)),
        Some(Value::String(text)) => Ok(text),
        Some(other) => Err(bad_field(field, other, expected)),
    }
}

/// Normalises a number, so that `1` and `1.0` compare as equal.
fn numeral(number: &serde_json::Number) -> String {
    const EXACT: f64 = 9_007_199_254_740_992.0; // 2^53
    match number.as_f64() {
        Some(float) if number.is_f64() && float.fract() == 0.0 && float.abs() < EXACT => {
            (float as i64).to_string()
        }
        _ => number.to_string(),
    }
}

fn bad_field(field: &'static str, got: &Value, expected: &'static str) -> Wrong {
    let mut got = got.to_string();
    if got.chars().count() > 40 {
        got = got.chars().take(40).collect::<String>() + "...";
    }
    Wrong::Field {
        field,
        got,
        expected,
    }
}
