//! Merges the lines that several clients print into one history, and validates each as it comes.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde_json::{Map, Value};

use super::collection::{Collection, CollectionHistory};
use super::log::LogHistory;
use super::numbers::Numbers;
use super::parse::{Reader, name_of, outcome, process};
use super::syntax::Syntax;
use super::transactions::{Isolation, TransactionHistory};
use super::{Done, Model, Unit, Wrong};
use crate::counts::counted;

/// What a history can be checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataModel {
    Linear(Model),
    Collection(Collection),
    ListAppend(Isolation),
    Log,
}

impl DataModel {
    /// The operations that a workload may choose. The first is a write, and `usize` of them are the default.
    pub fn operations(self) -> (&'static [&'static str], usize) {
        match self {
            DataModel::Linear(Model::Register) => (&["write", "read", "cas"], 2),
            DataModel::Linear(Model::Kv) => (&["put", "get", "append"], 2),
            DataModel::Collection(Collection::Set) => (&["add", "read"], 1),
            DataModel::Collection(Collection::Queue) => (&["enqueue", "dequeue"], 2),
            DataModel::ListAppend(_) => (&["txn"], 1),
            DataModel::Log => (&["append", "read"], 2),
        }
    }
}

/// A model as the user names it. The isolation level is a setting of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelName {
    Linear(Model),
    Collection(Collection),
    ListAppend,
    Log,
}

impl ModelName {
    /// An error calls the isolation level by the name of its `setting`.
    pub fn with(self, isolation: Option<Isolation>, setting: &str) -> Result<DataModel, String> {
        match (self, isolation) {
            (Self::Linear(model), None) => Ok(DataModel::Linear(model)),
            (Self::Collection(kind), None) => Ok(DataModel::Collection(kind)),
            (Self::Log, None) => Ok(DataModel::Log),
            (Self::ListAppend, Some(level)) => Ok(DataModel::ListAppend(level)),
            (Self::ListAppend, None) => Err(format!(
                "the model list-append needs {setting}: {}",
                Isolation::NAMES
            )),
            (_, Some(_)) => Err(format!("{setting} is for the model list-append")),
        }
    }
}

impl FromStr for ModelName {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name.to_lowercase().as_str() {
            "set" => Ok(Self::Collection(Collection::Set)),
            "queue" => Ok(Self::Collection(Collection::Queue)),
            "list-append" => Ok(Self::ListAppend),
            "log" => Ok(Self::Log),
            // Knossos's name for it.
            "cas-register" => Ok(Self::Linear(Model::Register)),
            name => name.parse().map(Self::Linear).map_err(|error| {
                format!(
                    "{error}; the models are register and kv, set and queue, log, and list-append"
                )
            }),
        }
    }
}

pub enum Operations {
    Linear(Reader),
    Collection(CollectionHistory),
    Transactions(TransactionHistory, Isolation),
    Log(LogHistory),
}

pub struct LiveHistory {
    pub operations: Operations,
    /// As `afterimage check` reads it.
    pub text: String,
    pub lines: usize,
    /// For each process, the line and the description of its open operation.
    open: BTreeMap<String, (usize, String)>,
}

/// One line of the history.
pub struct LiveEntry {
    /// `None` for an invocation.
    pub done: Option<Done>,
    /// The line of the invocation.
    pub invoked: usize,
    /// With the name of its client, such as `c1/0`.
    pub process: String,
    /// `None` in a set, a queue, a log or a transaction. A single register has the empty key.
    pub key: Option<String>,
    /// A transaction is a write if it has an append.
    pub is_write: bool,
    /// A healthy system may fail it too: a `cas` or a `dequeue`.
    pub is_conditional: bool,
    /// Such as `write 7`.
    pub description: String,
}

/// Whether a history could begin with this line, in some model.
pub fn is_invocation(line: &str) -> bool {
    serde_json::from_str(line).is_ok_and(|fields| matches!(outcome(&fields), Ok(None)))
}

/// What follows the description of a successful operation on a log.
fn result_in_log(fields: &Map<String, Value>, numbers: &Numbers) -> String {
    let entries = fields.get("value").and_then(Value::as_array);
    let text = match (entries.map(Vec::as_slice), fields.get("position")) {
        (Some([]), _) => " -> nothing".to_owned(),
        (Some([only]), _) => format!(" -> {only}"),
        (Some([first, .., last]), _) => format!(" -> {first} to {last}"),
        (None, Some(position)) => format!(" -> position {position}"),
        (None, None) => String::new(),
    };
    numbers.restore(&text)
}

impl LiveHistory {
    pub fn new(model: DataModel) -> Self {
        let numbers = Numbers::default();
        LiveHistory {
            operations: match model {
                DataModel::Linear(model) => Operations::Linear(Reader::new(model, numbers)),
                DataModel::Collection(kind) => {
                    Operations::Collection(CollectionHistory::new(kind, numbers))
                }
                DataModel::Log => Operations::Log(LogHistory::new(numbers)),
                DataModel::ListAppend(level) => {
                    Operations::Transactions(TransactionHistory::new(numbers, Unit::Line), level)
                }
            },
            text: String::new(),
            lines: 0,
            open: BTreeMap::new(),
        }
    }

    /// The line's process gets the name of its `client` as a prefix.
    pub fn add(&mut self, client: &str, is_final: bool, line: &str) -> Result<LiveEntry, Wrong> {
        let is_collection = matches!(self.operations, Operations::Collection(_));
        let is_log = matches!(self.operations, Operations::Log(_));
        let numbers = match &mut self.operations {
            Operations::Log(history) => &mut history.numbers,
            Operations::Linear(reader) => &mut reader.numbers,
            Operations::Collection(history) => &mut history.numbers,
            Operations::Transactions(history, _) => &mut history.numbers,
        };
        let parsed = serde_json::from_str(&numbers.extract(line, Syntax::Json));
        let Value::Object(mut fields) = parsed.map_err(|it| Wrong::NotJson(it.to_string()))? else {
            return Err(Wrong::NotAnObject);
        };
        let process = format!("{client}/{}", process(&fields, numbers)?.replace('"', "'"));
        fields.insert("process".to_owned(), process.as_str().into());
        if is_final {
            fields.insert("final".to_owned(), true.into());
        }
        let done = outcome(&fields)?;
        let f = name_of(&fields, "f", "the name of an operation")?;
        let mut is_write = !matches!(f, "read" | "get" | "dequeue" | "drain");
        let is_conditional = matches!(f, "cas" | "dequeue");
        let shown = |field: &str| fields.get(field).map(|it| numbers.restore(&it.to_string()));
        let (invoked, mut description) = self.open.remove(&process).unwrap_or_else(|| {
            let words = [
                Some(f.to_owned()),
                shown("key"),
                shown("value").filter(|_| is_write),
                shown("from")
                    .filter(|_| is_log)
                    .map(|from| format!("from {from}")),
            ];
            (
                self.lines + 1,
                Vec::from_iter(words.into_iter().flatten()).join(" "),
            )
        });
        match done {
            None => {
                let operation = (invoked, description.clone());
                self.open.insert(process.clone(), operation);
            }
            Some(Done::Ok) if is_log => description += &result_in_log(&fields, numbers),
            Some(Done::Ok)
                if is_collection
                    && !is_write
                    && let Some(Value::Array(all)) = fields.get("value") =>
            {
                // The list may be the second part of `[key, list]`.
                let all = all.get(1).and_then(Value::as_array).unwrap_or(all);
                description += &format!(" -> {}", counted(all.len(), "element"));
            }
            Some(Done::Ok) if !is_write => {
                description += &format!(" -> {}", shown("value").unwrap_or_default());
            }
            Some(_) => {}
        }
        let entry = Value::Object(fields);
        self.text += &(numbers.restore(&entry.to_string()) + "\n");
        self.lines += 1;
        let key = match &mut self.operations {
            Operations::Linear(reader) => {
                reader.entry(self.lines, entry)?;
                Some(reader.operation_at(invoked).key.clone().unwrap_or_default())
            }
            Operations::Collection(history) => {
                history.entry(self.lines, entry)?;
                None
            }
            Operations::Log(history) => {
                history.entry(self.lines, &entry)?;
                None
            }
            Operations::Transactions(history, _) => {
                history.entry(self.lines, &entry)?;
                (is_write, description) = history.summary_at(invoked);
                None
            }
        };
        Ok(LiveEntry {
            done,
            invoked,
            process,
            key,
            is_write,
            is_conditional,
            description,
        })
    }
}
