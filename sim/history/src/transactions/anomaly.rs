//! Names an anomaly, and describes it so that a person can check it against the history.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Serialize, Serializer};

use super::Isolation;
use super::dependencies::{Dependency, Relation};
use super::history::{ElementId, TransactionHistory, TransactionId};
use super::unread::WriteConflict;
use super::versions::Versions;
use crate::Unit;

/// A terminal shows this many transactions and dependencies.
const SHOWN_MAX: usize = 20;

/// Of two anomalies with equally many transactions, the earlier kind is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnomalyKind {
    GarbageRead,
    DuplicateElements,
    FutureRead,
    Internal,
    G1a,
    G1b,
    DirtyUpdate,
    IncompatibleOrder,
    LostAppend,
    G0,
    G1c,
    NonRepeatableRead,
    LostUpdate,
    GSingle,
    GNonadjacent,
    WriteConflict,
    G2Item,
    G0Realtime,
    G1cRealtime,
    GSingleRealtime,
    GNonadjacentRealtime,
    G2ItemRealtime,
}

impl AnomalyKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::GarbageRead => "garbage-read",
            Self::DuplicateElements => "duplicate-elements",
            Self::FutureRead => "future-read",
            Self::Internal => "internal",
            Self::G1a => "G1a",
            Self::G1b => "G1b",
            Self::DirtyUpdate => "dirty-update",
            Self::IncompatibleOrder => "incompatible-order",
            Self::LostAppend => "lost-append",
            Self::G0 => "G0",
            Self::G1c => "G1c",
            Self::NonRepeatableRead => "non-repeatable-read",
            Self::LostUpdate => "lost-update",
            Self::GSingle => "G-single",
            Self::GNonadjacent => "G-nonadjacent",
            Self::WriteConflict => "write-conflict",
            Self::G2Item => "G2-item",
            Self::G0Realtime => "G0-realtime",
            Self::G1cRealtime => "G1c-realtime",
            Self::GSingleRealtime => "G-single-realtime",
            Self::GNonadjacentRealtime => "G-nonadjacent-realtime",
            Self::G2ItemRealtime => "G2-item-realtime",
        }
    }

    /// The weakest level that forbids it.
    pub fn forbidden_from(self) -> Isolation {
        if self < Self::NonRepeatableRead {
            Isolation::ReadCommitted
        } else if self < Self::G2Item {
            Isolation::SnapshotIsolation
        } else if self < Self::G0Realtime {
            Isolation::Serializable
        } else {
            Isolation::StrictSerializable
        }
    }

    fn of_cycle(cycle: &[Dependency]) -> Self {
        let count = |relation| {
            cycle
                .iter()
                .filter(|edge| edge.relation == relation)
                .count()
        };
        let successors = cycle.iter().cycle().skip(1);
        let has_adjacent = (cycle.iter().zip(successors))
            .any(|(edge, next)| [edge.relation, next.relation] == [Relation::ReadWrite; 2]);
        let (plain, realtime) = match count(Relation::ReadWrite) {
            0 if count(Relation::WriteRead) == 0 => (Self::G0, Self::G0Realtime),
            0 => (Self::G1c, Self::G1cRealtime),
            1 => (Self::GSingle, Self::GSingleRealtime),
            _ if has_adjacent => (Self::G2Item, Self::G2ItemRealtime),
            _ => (Self::GNonadjacent, Self::GNonadjacentRealtime),
        };
        match count(Relation::Realtime) {
            0 => plain,
            _ => realtime,
        }
    }
}

impl Serialize for AnomalyKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Its texts call the transactions T1, T2 and so on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Anomaly {
    #[serde(rename = "name")]
    pub kind: AnomalyKind,
    pub summary: String,
    pub transactions: Vec<ShownTransaction>,
    /// In the order of the cycle, if the anomaly is one.
    pub dependencies: Vec<ShownDependency>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ShownTransaction {
    pub process: String,
    pub invoked: usize,
    pub ended: Option<usize>,
    /// `ok`, `fail` or `info`.
    pub outcome: String,
    pub steps: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ShownDependency {
    /// Indexes into the anomaly's transactions.
    pub from: usize,
    pub to: usize,
    /// `ww`, `wr`, `rw` or `realtime`.
    pub relation: &'static str,
    pub reason: String,
}

impl Anomaly {
    /// For a terminal. The lines have the history's own text, which may need escaping.
    pub fn lines(&self, unit: Unit) -> Vec<String> {
        let mut lines = vec![format!("anomaly   {}: {}", self.kind.name(), self.summary)];
        for (number, transaction) in (1..).zip(&self.transactions).take(SHOWN_MAX) {
            let invoked = transaction.invoked;
            let span = match transaction.ended {
                Some(ended) => format!("{} {invoked} to {ended}", unit.plural()),
                None => format!("from {unit} {invoked}"),
            };
            lines.push(format!(
                "T{number:<9}process {}, {span}, {}: {}",
                transaction.process,
                transaction.outcome,
                transaction.steps.join(", ")
            ));
        }
        for edge in self.dependencies.iter().take(SHOWN_MAX) {
            let order = format!("T{} < T{}", edge.from + 1, edge.to + 1);
            lines.push(format!("{order:<9} {}: {}", edge.relation, edge.reason));
        }
        if self.dependencies.len() > SHOWN_MAX {
            lines.push("note      `check --json` has the rest of the cycle".to_owned());
        }
        lines
    }

    pub(super) fn new(
        history: &TransactionHistory,
        kind: AnomalyKind,
        transactions: &[TransactionId],
        summary: String,
    ) -> Self {
        let show = |id: &TransactionId| {
            let transaction = &history.transactions[*id];
            let ended = transaction.ended;
            ShownTransaction {
                process: transaction.process.trim_matches('"').to_owned(),
                invoked: transaction.invoked,
                ended: ended.map(|(position, _)| position),
                outcome: ended.map_or("info".to_owned(), |(_, done)| done.to_string()),
                steps: history.describe_steps(*id),
            }
        };
        Anomaly {
            kind,
            summary,
            transactions: transactions.iter().map(show).collect(),
            dependencies: Vec::new(),
        }
    }

    pub(super) fn of_cycle(
        history: &TransactionHistory,
        versions: &Versions,
        cycle: Vec<Dependency>,
    ) -> Self {
        let mut cycle = join_runs(history, versions, cycle);
        let earliest = (0..cycle.len()).min_by_key(|index| cycle[*index].from);
        cycle.rotate_left(earliest.unwrap_or_default());
        let summary = format!(
            "each of {} transactions must come before the next, in a cycle",
            cycle.len()
        );
        let kind = AnomalyKind::of_cycle(&cycle);
        Self::of_walk(history, versions, kind, &cycle, |_| summary)
    }

    pub(super) fn of_conflict(
        history: &TransactionHistory,
        versions: &Versions,
        conflict: &WriteConflict,
    ) -> Self {
        let [first, second] = conflict.appends.map(|id| &history.elements[id]);
        let summary = |indexes: &BTreeMap<TransactionId, usize>| {
            let other = indexes[&second.writer.expect("it was appended")] + 1;
            format!(
                "in key {}, T1 appended {} and T{other} appended {}, but each started before the other committed",
                history.keys[first.key].name, first.name, second.name
            )
        };
        let kind = AnomalyKind::WriteConflict;
        Self::of_walk(history, versions, kind, &conflict.dependencies, summary)
    }

    /// `summary` gets the index of each transaction in the anomaly.
    fn of_walk(
        history: &TransactionHistory,
        versions: &Versions,
        kind: AnomalyKind,
        walk: &[Dependency],
        summary: impl FnOnce(&BTreeMap<TransactionId, usize>) -> String,
    ) -> Self {
        let mut transactions = Vec::new();
        let mut indexes = BTreeMap::new();
        for edge in walk {
            indexes.entry(edge.from).or_insert_with(|| {
                transactions.push(edge.from);
                transactions.len() - 1
            });
        }
        let show = |edge: &Dependency| {
            let (from, to) = (indexes[&edge.from], indexes[&edge.to]);
            ShownDependency {
                from,
                to,
                relation: match edge.relation {
                    Relation::WriteWrite => "ww",
                    Relation::WriteRead => "wr",
                    Relation::ReadWrite => "rw",
                    Relation::Realtime => "realtime",
                },
                reason: reason(history, versions, edge, from + 1, to + 1),
            }
        };
        Anomaly {
            dependencies: walk.iter().map(show).collect(),
            ..Self::new(history, kind, &transactions, summary(&indexes))
        }
    }
}

/// Why the transaction with the number `from` comes before that with the number `to`.
fn reason(
    history: &TransactionHistory,
    versions: &Versions,
    edge: &Dependency,
    from: usize,
    to: usize,
) -> String {
    let Some(key) = (edge.earlier.or(edge.later)).map(|id| history.elements[id].key) else {
        return format!("T{from} was acknowledged before T{to} began");
    };
    let name = |id: Option<ElementId>| id.map_or("", |id| &history.elements[id].name);
    let is_read = |id: Option<ElementId>| id.is_some_and(|id| versions.positions[id].is_some());
    let (earlier, later) = (name(edge.earlier), name(edge.later));
    let longest = versions.keys[key].longest;
    let key = &history.keys[key].name;
    match edge.relation {
        Relation::WriteRead => {
            format!("T{to} read key {key} with {earlier}, which T{from} appended")
        }
        Relation::ReadWrite => {
            format!("T{from} read key {key} without {later}, which T{to} appended")
        }
        _ => {
            let shown_at =
                longest.and_then(|read| history.transactions[read.reader].acknowledged());
            let proof = match shown_at.filter(|_| is_read(edge.earlier)) {
                None => "the other order also leads to a forbidden cycle".to_owned(),
                Some(position) if is_read(edge.later) => {
                    format!("{} {position} has both in that order", history.unit)
                }
                Some(position) => {
                    format!("{} {position} has {earlier} without {later}", history.unit)
                }
            };
            format!(
                "T{from} appended {earlier} to key {key} before T{to} appended {later}: {proof}"
            )
        }
    }
}

/// Leaves out the transactions that only pass a dependency on along one list. The kind of the cycle
/// stays the same.
fn join_runs(
    history: &TransactionHistory,
    versions: &Versions,
    mut cycle: Vec<Dependency>,
) -> Vec<Dependency> {
    use Relation::{ReadWrite, WriteRead, WriteWrite};
    let is_in_order = |first: &Dependency, second: &Dependency| {
        let [arrival, departure] = [first.later?, second.earlier?];
        let is_same_key = history.elements[arrival].key == history.elements[departure].key;
        Some(is_same_key && versions.positions[arrival]? <= versions.positions[departure]?)
    };
    // No run continues into an edge that is about no append of its first transaction.
    let boundary = cycle.iter().position(|edge| edge.earlier.is_none());
    cycle.rotate_left(boundary.unwrap_or_default());
    let mut joined: Vec<Dependency> = Vec::new();
    for (index, edge) in cycle.iter().enumerate() {
        let next = cycle[(index + 1) % cycle.len()].relation;
        if let Some(last) = joined.last_mut()
            && last.from != edge.to
            && is_in_order(last, edge) == Some(true)
            && let Some(relation) = match (last.relation, edge.relation) {
                (WriteWrite, WriteWrite | WriteRead) => Some(edge.relation),
                (ReadWrite, WriteWrite) if next != ReadWrite => Some(ReadWrite),
                _ => None,
            }
        {
            last.to = edge.to;
            last.later = edge.later;
            last.relation = relation;
        } else {
            joined.push(*edge);
        }
    }
    joined
}

/// One line, with the reasons of a cycle.
impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.summary)?;
        for (index, dependency) in self.dependencies.iter().enumerate() {
            let separator = if index == 0 { ':' } else { ';' };
            write!(f, "{separator} {}", dependency.reason)?;
        }
        Ok(())
    }
}
