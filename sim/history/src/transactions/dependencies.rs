//! Infers which transaction must come before which.
//!
//! Two relations can have quadratically many pairs: real time, and that between the reads of a whole
//! list and the appends that no read shows. Their edges lead through *junctions*, which are nodes that
//! stand for no transaction.

use std::collections::BTreeMap;

use super::history::{ElementId, TransactionHistory, TransactionId};
use super::versions::{KeyVersions, Versions};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// The second transaction appended after the first.
    WriteWrite,
    /// The second transaction read an append of the first.
    WriteRead,
    /// The first transaction read a list without an append of the second: an anti-dependency.
    ReadWrite,
    /// The first transaction was acknowledged before the second began.
    Realtime,
}

/// The nodes are the transactions, followed by the junctions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dependency {
    pub from: usize,
    pub to: usize,
    pub relation: Relation,
    /// The appends of `from` and of `to` that the relation is about.
    pub earlier: Option<ElementId>,
    pub later: Option<ElementId>,
}

pub(super) struct Dependencies {
    pub edges: Vec<Dependency>,
    pub transactions: usize,
    /// For each node, a position in the history. That of a junction is no later than that of any
    /// transaction to which it leads.
    pub times: Vec<usize>,
}

impl Dependencies {
    pub fn infer(history: &TransactionHistory, versions: &Versions) -> Self {
        let transactions = &history.transactions;
        let mut all = Dependencies {
            edges: Vec::new(),
            transactions: transactions.len(),
            times: Vec::from_iter(transactions.iter().map(|transaction| transaction.invoked)),
        };
        for key in versions.keys.iter().filter(|key| !key.is_broken) {
            all.add_key(history, key);
        }
        all.add_realtime(history, versions);
        all
    }

    pub fn is_junction(&self, node: usize) -> bool {
        node >= self.transactions
    }

    /// Replaces each part of a path that leads through junctions by one dependency.
    pub fn without_junctions(&self, path: impl Iterator<Item = Dependency>) -> Vec<Dependency> {
        let mut direct: Vec<Dependency> = Vec::new();
        for edge in path {
            match direct.last_mut() {
                Some(last) if self.is_junction(edge.from) => {
                    last.to = edge.to;
                    last.later = edge.later;
                }
                _ => direct.push(edge),
            }
        }
        direct
    }

    fn add_junction(&mut self, time: usize) -> usize {
        self.times.push(time);
        self.times.len() - 1
    }

    fn add(
        &mut self,
        relation: Relation,
        (from, earlier): (usize, Option<ElementId>),
        (to, later): (usize, Option<ElementId>),
    ) {
        if from != to {
            self.edges.push(Dependency {
                from,
                to,
                relation,
                earlier,
                later,
            });
        }
    }

    fn add_key(&mut self, history: &TransactionHistory, key: &KeyVersions) {
        use Relation::{ReadWrite, WriteRead, WriteWrite};
        let append = |id: &ElementId| {
            let writer = history.elements[*id].writer;
            (writer.expect("garbage breaks a key"), Some(*id))
        };
        let order = key.longest.map_or(&[][..], |read| read.list);
        for pair in order.windows(2) {
            self.add(WriteWrite, append(&pair[0]), append(&pair[1]));
        }
        if let Some(last) = order.last() {
            for unread in &key.unread {
                self.add(WriteWrite, append(last), append(unread));
            }
        }
        let unread_by_writer: BTreeMap<TransactionId, _> = key.unread.iter().map(append).collect();
        let mut junction = None;
        let mut first_updater = None;
        for read in &key.reads {
            let reader = (read.reader, None);
            if let Some(last) = order[..read.foreign_len].last() {
                self.add(WriteRead, append(last), reader);
            }
            if let Some(next) = order.get(read.foreign_len) {
                self.add(ReadWrite, reader, append(next));
            } else if let Some(own) = unread_by_writer.get(&read.reader) {
                // The junction would lead back to this reader. A second such reader is a lost
                // update, and one cycle is enough to show that.
                if let Some(first) = first_updater {
                    self.add(ReadWrite, reader, first);
                } else {
                    first_updater = Some((read.reader, *own));
                    for unread in &key.unread {
                        self.add(ReadWrite, reader, append(unread));
                    }
                }
            } else if !key.unread.is_empty() {
                let junction = *junction.get_or_insert_with(|| self.add_junction(0));
                self.add(ReadWrite, reader, (junction, None));
            }
        }
        if let Some(junction) = junction {
            for unread in &key.unread {
                self.add(ReadWrite, (junction, None), append(unread));
            }
        }
    }

    /// Each acknowledgement is a junction, which leads to the next one and to the transactions that
    /// begin in between. A transaction with an unknown outcome may commit at any later time.
    fn add_realtime(&mut self, history: &TransactionHistory, versions: &Versions) {
        let mut events = Vec::new();
        for (id, transaction) in history.transactions.iter().enumerate() {
            if versions.is_committed[id] {
                events.push((transaction.invoked, id));
                events.extend(transaction.acknowledged().map(|position| (position, id)));
            }
        }
        events.sort_unstable();
        let mut latest = None;
        for (position, id) in events {
            let is_invocation = position == history.transactions[id].invoked;
            let node = if is_invocation {
                id
            } else {
                self.add_junction(position)
            };
            if let Some(latest) = latest {
                self.add(Relation::Realtime, (latest, None), (node, None));
            }
            if !is_invocation {
                self.add(Relation::Realtime, (id, None), (node, None));
                latest = Some(node);
            }
        }
    }
}
