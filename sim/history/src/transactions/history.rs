//! Pairs the entries of a history into transactions, and numbers their keys and elements.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Isolation;
use crate::numbers::Numbers;
use crate::parse::{
    bad_field, key_field, name_of, outcome, process, register_value, with_numerals,
};
use crate::read::{Entries, ReadError};
use crate::{Done, Unit, Wrong};

/// A longer list is shown without its middle.
const SHOWN_ELEMENTS_MAX: usize = 12;
const STEP_FORMS: &str = r#"["append", key, element] or ["r", key, list]"#;

/// Indexes into the vectors of a [`TransactionHistory`].
pub(super) type TransactionId = usize;
pub(super) type KeyId = usize;
pub(super) type ElementId = usize;

pub(super) enum Step {
    Append(ElementId),
    /// The list is empty unless the transaction has ended with `ok`.
    Read {
        key: KeyId,
        list: Vec<ElementId>,
    },
}

pub(super) struct Transaction {
    pub process: String,
    pub invoked: usize,
    pub ended: Option<(usize, Done)>,
    pub is_final: bool,
    pub steps: Vec<Step>,
}

pub(super) struct Key {
    pub name: String,
    elements: BTreeMap<String, ElementId>,
}

/// Equal values in two lists are two elements.
pub(super) struct Element {
    pub name: String,
    pub key: KeyId,
    /// `None` if the element was only read.
    pub writer: Option<TransactionId>,
    /// The writer's previous append to this key.
    pub previous: Option<ElementId>,
    /// The writer appends to this key again.
    pub is_intermediate: bool,
}

/// Whether the loss of an acknowledged write would have shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadBack {
    /// The last read of its key has it, or a read had to have it.
    Checked,
    /// No successful read of its key began later.
    Unread,
    /// The last read of its key began later and lacks it, but that read may be stale.
    Missing,
}

pub struct TransactionHistory {
    pub unit: Unit,
    pub(crate) numbers: Numbers,
    /// In the order of their invocations.
    pub(super) transactions: Vec<Transaction>,
    pub(super) keys: Vec<Key>,
    pub(super) elements: Vec<Element>,
    key_ids: BTreeMap<String, KeyId>,
    open: BTreeMap<String, TransactionId>,
}

impl Transaction {
    /// The position of its `ok`.
    pub fn acknowledged(&self) -> Option<usize> {
        let (position, done) = self.ended?;
        (done == Done::Ok).then_some(position)
    }

    /// Whether its reads must have each append that was acknowledged before it began.
    fn must_be_fresh(&self, level: Isolation) -> bool {
        self.is_final || level == Isolation::StrictSerializable
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.ended, Some((_, Done::Fail)))
    }
}

impl TransactionHistory {
    pub(crate) fn new(numbers: Numbers, unit: Unit) -> Self {
        TransactionHistory {
            unit,
            numbers,
            transactions: Vec::new(),
            keys: Vec::new(),
            elements: Vec::new(),
            key_ids: BTreeMap::new(),
            open: BTreeMap::new(),
        }
    }

    /// Reads the same syntaxes as [`HistoryFile::read`](crate::HistoryFile::read).
    pub fn read(text: &str) -> Result<Self, ReadError> {
        let (entries, numbers) = Entries::read(text)?;
        let mut history = Self::new(numbers, entries.unit);
        entries.feed(|position, entry| history.entry(position, &entry))?;
        Ok(history)
    }

    pub fn invocations(&self) -> usize {
        self.transactions.len()
    }

    pub fn acknowledged(&self) -> usize {
        let all = self.transactions.iter();
        all.filter_map(Transaction::acknowledged).count()
    }

    /// For each acknowledged append: its key, and what the reads that began later say about its loss.
    pub fn acknowledged_appends(&self, level: Isolation) -> impl Iterator<Item = (&str, ReadBack)> {
        let mut last_reads = vec![(0, &[][..]); self.keys.len()];
        let mut last_fresh_reads = vec![0; self.keys.len()];
        for transaction in &self.transactions {
            for step in &transaction.steps {
                if let (Step::Read { key, list }, Some(_)) = (step, transaction.acknowledged()) {
                    last_reads[*key] = (transaction.invoked, &list[..]);
                    if transaction.must_be_fresh(level) {
                        last_fresh_reads[*key] = transaction.invoked;
                    }
                }
            }
        }
        let mut is_shown = vec![false; self.elements.len()];
        for id in last_reads.iter().flat_map(|(_, list)| *list) {
            is_shown[*id] = true;
        }
        let elements = self.elements.iter().zip(is_shown);
        elements.filter_map(move |(element, is_shown)| {
            let position = self.transactions[element.writer?].acknowledged()?;
            let read_back = if last_reads[element.key].0 < position {
                ReadBack::Unread
            } else if is_shown || position < last_fresh_reads[element.key] {
                ReadBack::Checked
            } else {
                ReadBack::Missing
            };
            Some((&*self.keys[element.key].name, read_back))
        })
    }

    /// The keys to which the transaction that was invoked at this position appends.
    pub fn appended_keys_at(&self, invoked: usize) -> impl Iterator<Item = &str> {
        let steps = self.transactions[self.id_at(invoked)].steps.iter();
        steps.filter_map(|step| match step {
            Step::Append(id) => Some(&*self.keys[self.elements[*id].key].name),
            Step::Read { .. } => None,
        })
    }

    /// The keys whose loss the transaction that was invoked at this position would show.
    pub fn checked_keys_at(&self, invoked: usize, level: Isolation) -> impl Iterator<Item = &str> {
        let transaction = &self.transactions[self.id_at(invoked)];
        transaction.steps.iter().filter_map(move |step| match step {
            Step::Read { key, .. } if transaction.must_be_fresh(level) => {
                Some(&*self.keys[*key].name)
            }
            _ => None,
        })
    }

    fn id_at(&self, invoked: usize) -> TransactionId {
        (self.transactions).partition_point(|other| other.invoked < invoked)
    }

    pub(crate) fn entry(&mut self, position: usize, entry: &Value) -> Result<(), Wrong> {
        self.add(position, entry)
            .map_err(|wrong| with_numerals(wrong, &self.numbers))
    }

    /// Whether the transaction that was invoked at this position has an append, and its steps as text.
    pub(crate) fn summary_at(&self, invoked: usize) -> (bool, String) {
        let id = self.id_at(invoked);
        let mut steps = self.transactions[id].steps.iter();
        let has_append = steps.any(|step| matches!(step, Step::Append(_)));
        (has_append, self.describe_steps(id).join(", "))
    }

    fn add(&mut self, position: usize, entry: &Value) -> Result<(), Wrong> {
        let fields = entry.as_object().ok_or(Wrong::NotAnObject)?;
        let process = process(fields, &self.numbers)?;
        let done = outcome(fields)?;
        let is_nemesis = name_of(fields, "process", "") == Ok("nemesis");
        // Elle does not look at `f`, and its examples leave it out.
        let f = (!entry["f"].is_null()).then(|| name_of(fields, "f", "the name of an operation"));
        match f.transpose()? {
            Some("txn") => {}
            _ if is_nemesis => return Ok(()),
            None => {}
            Some(other) => {
                return Err(Wrong::UnknownF {
                    model: "list-append",
                    f: other.to_owned(),
                    known: "txn",
                });
            }
        }
        if let Some(key) = key_field(fields) {
            return Err(bad_field("key", key, "absent: each step names its key"));
        }
        match (done, self.open.remove(&process)) {
            (None, Some(id)) => Err(Wrong::StillOpen(process, self.transactions[id].invoked)),
            (Some(_), None) => Err(Wrong::NothingOpen(process)),
            (None, None) => {
                let steps = self.invoke(fields.get("value").ok_or(Wrong::Missing("value"))?)?;
                self.open.insert(process.clone(), self.transactions.len());
                self.transactions.push(Transaction {
                    process,
                    invoked: position,
                    ended: None,
                    is_final: entry["final"] == true,
                    steps,
                });
                Ok(())
            }
            (Some(done), Some(id)) => {
                if done == Done::Ok {
                    self.transactions[id].steps = self.results(id, &entry["value"])?;
                }
                self.transactions[id].ended = Some((position, done));
                Ok(())
            }
        }
    }

    fn invoke(&mut self, value: &Value) -> Result<Vec<Step>, Wrong> {
        let mut steps = self.steps(value, false)?;
        let mut last_appends = BTreeMap::new();
        for (index, step) in steps.iter_mut().enumerate() {
            let id = match step {
                Step::Append(id) => *id,
                Step::Read { list, .. } => {
                    list.clear();
                    continue;
                }
            };
            let element = &mut self.elements[id];
            if element.writer.replace(self.transactions.len()).is_some() {
                let expected = "a new element: it was appended to this key before";
                return Err(bad_field("value", &value[index], expected));
            }
            element.previous = last_appends.insert(element.key, id);
            if let Some(previous) = element.previous {
                self.elements[previous].is_intermediate = true;
            }
        }
        Ok(steps)
    }

    /// The steps of an `ok`, which must be those of the invocation. Appends alone need no repetition.
    fn results(&mut self, id: TransactionId, value: &Value) -> Result<Vec<Step>, Wrong> {
        let invoked = &mut self.transactions[id].steps;
        if value.is_null() && invoked.iter().all(|step| matches!(step, Step::Append(_))) {
            return Ok(std::mem::take(invoked));
        }
        let steps = self.steps(value, true)?;
        let transaction = &self.transactions[id];
        let is_same = |pair: (&Step, &Step)| match pair {
            (Step::Append(got), Step::Append(expected)) => got == expected,
            (Step::Read { key: got, .. }, Step::Read { key: expected, .. }) => got == expected,
            _ => false,
        };
        if steps.len() == transaction.steps.len()
            && steps.iter().zip(&transaction.steps).all(is_same)
        {
            return Ok(steps);
        }
        let describe = |steps: &[Step]| {
            let words = steps.iter().map(|step| self.describe_step(step, false));
            format!("[{}]", Vec::from_iter(words).join(", "))
        };
        Err(Wrong::Differs {
            line: transaction.invoked,
            field: "value",
            got: describe(&steps),
            expected: describe(&transaction.steps),
        })
    }

    fn steps(&mut self, value: &Value, is_result: bool) -> Result<Vec<Step>, Wrong> {
        let steps = value.as_array();
        let steps = steps.ok_or_else(|| bad_field("value", value, "an array of steps"))?;
        steps
            .iter()
            .map(|step| self.step(step, is_result))
            .collect()
    }

    /// An invocation may leave out the place of a read's list.
    fn step(&mut self, step: &Value, is_result: bool) -> Result<Step, Wrong> {
        let malformed = || bad_field("value", step, STEP_FORMS);
        let (f, key, argument) = match step.as_array().map(Vec::as_slice) {
            Some([Value::String(f), key, argument]) => (f, key, argument),
            Some([Value::String(f), key]) if !is_result => (f, key, &Value::Null),
            _ => return Err(malformed()),
        };
        let key = self.key_id(key)?;
        let list = match (f.strip_prefix(':').unwrap_or(f), argument) {
            ("append", element) => return Ok(Step::Append(self.element_id(key, element)?)),
            ("r", Value::Null) => &[],
            ("r", Value::Array(list)) => &list[..],
            _ => return Err(malformed()),
        };
        let list = list.iter().map(|element| self.element_id(key, element));
        let list = list.collect::<Result<_, _>>()?;
        Ok(Step::Read { key, list })
    }

    fn name(&self, value: &Value, expected: &'static str) -> Result<String, Wrong> {
        match value {
            Value::Number(_) | Value::String(_) => register_value(value, &self.numbers),
            _ => Err(bad_field("value", value, expected)),
        }
    }

    fn key_id(&mut self, value: &Value) -> Result<KeyId, Wrong> {
        let name = self.name(value, "a key: a number or a string")?;
        Ok(*self.key_ids.entry(name).or_insert_with_key(|name| {
            self.keys.push(Key {
                name: name.clone(),
                elements: BTreeMap::new(),
            });
            self.keys.len() - 1
        }))
    }

    fn element_id(&mut self, key: KeyId, value: &Value) -> Result<ElementId, Wrong> {
        let name = self.name(value, "an element: a number or a string")?;
        let known = self.keys[key].elements.entry(name);
        Ok(*known.or_insert_with_key(|name| {
            self.elements.push(Element {
                name: name.clone(),
                key,
                writer: None,
                previous: None,
                is_intermediate: false,
            });
            self.elements.len() - 1
        }))
    }

    pub(super) fn describe_steps(&self, id: TransactionId) -> Vec<String> {
        let transaction = &self.transactions[id];
        let has_results = transaction.acknowledged().is_some();
        let steps = transaction.steps.iter();
        (steps.map(|step| self.describe_step(step, has_results))).collect()
    }

    fn describe_step(&self, step: &Step, has_result: bool) -> String {
        match step {
            Step::Append(id) => {
                let Element { name, key, .. } = &self.elements[*id];
                format!("append {name} to {}", self.keys[*key].name)
            }
            Step::Read { key, list } if has_result => {
                let list = self.describe_list(list);
                format!("read {} -> {list}", self.keys[*key].name)
            }
            Step::Read { key, .. } => format!("read {}", self.keys[*key].name),
        }
    }

    pub(super) fn describe_list(&self, list: &[ElementId]) -> String {
        let names = |part: &[ElementId]| {
            Vec::from_iter(part.iter().map(|id| self.elements[*id].name.as_str())).join(" ")
        };
        if list.len() <= SHOWN_ELEMENTS_MAX {
            return format!("[{}]", names(list));
        }
        let end = &list[list.len() - SHOWN_ELEMENTS_MAX / 2..];
        format!("[{} ... {}]", names(&list[..2]), names(end))
    }
}
