//! Finds the order of the appends to each key, and the anomalies that single reads or pairs of reads
//! show.
//!
//! Only the reads of acknowledged transactions count. A transaction with an unknown outcome has
//! committed if such a read shows one of its appends. Otherwise it is taken as aborted, which can't
//! make a valid history invalid.

use std::collections::BTreeMap;

use super::anomaly::{Anomaly, AnomalyKind};
use super::history::{ElementId, KeyId, Step, TransactionHistory, TransactionId};

/// A read of an acknowledged transaction.
#[derive(Clone, Copy)]
pub(super) struct ListRead<'a> {
    pub reader: TransactionId,
    pub list: &'a [ElementId],
    /// The length of the list without the reader's own appends at its end.
    pub foreign_len: usize,
    /// The reader appends to this key afterwards, and has not done so before.
    pub precedes_append: bool,
}

#[derive(Default)]
pub(super) struct KeyVersions<'a> {
    pub reads: Vec<ListRead<'a>>,
    /// Each other read is a prefix of this read.
    pub longest: Option<ListRead<'a>>,
    /// For each committed transaction, its first append that no read shows. A list only grows, so
    /// these appends come after the longest read, in an unknown order.
    pub unread: Vec<ElementId>,
    /// The key has an anomaly that each level forbids, so its reads prove no order.
    pub is_broken: bool,
}

pub(super) struct Versions<'a> {
    pub keys: Vec<KeyVersions<'a>>,
    /// For each element, its index in the longest read.
    pub positions: Vec<Option<usize>>,
    pub is_committed: Vec<bool>,
    /// Some read shows an append of another transaction.
    pub has_foreign_read: bool,
}

struct Inference<'a> {
    history: &'a TransactionHistory,
    versions: Versions<'a>,
    /// The first example of each kind.
    anomalies: BTreeMap<AnomalyKind, Anomaly>,
}

impl<'a> Versions<'a> {
    pub fn infer(history: &'a TransactionHistory) -> (Self, Vec<Anomaly>) {
        let transactions = history.transactions.iter();
        let acknowledged = transactions.map(|transaction| transaction.acknowledged().is_some());
        let mut inference = Inference {
            history,
            versions: Versions {
                keys: Vec::from_iter(history.keys.iter().map(|_| KeyVersions::default())),
                positions: vec![None; history.elements.len()],
                is_committed: acknowledged.collect(),
                has_foreign_read: false,
            },
            anomalies: BTreeMap::new(),
        };
        for (id, transaction) in history.transactions.iter().enumerate() {
            if transaction.acknowledged().is_some() {
                inference.collect_reads(id);
            }
        }
        for key in 0..history.keys.len() {
            inference.order_appends(key);
            inference.find_lost_update(key);
        }
        inference.collect_unread_appends();
        inference.find_lost_append();
        let anomalies = inference.anomalies.into_values().collect();
        (inference.versions, anomalies)
    }
}

impl<'a> Inference<'a> {
    /// `what` calls the transactions T1, T2 and so on, and is made only for the first example.
    fn report(
        &mut self,
        kind: AnomalyKind,
        key: KeyId,
        transactions: &[TransactionId],
        what: impl FnOnce() -> String,
    ) {
        use AnomalyKind::{LostAppend, LostUpdate, NonRepeatableRead};
        self.versions.keys[key].is_broken |=
            !matches!(kind, LostAppend | LostUpdate | NonRepeatableRead);
        self.anomalies.entry(kind).or_insert_with(|| {
            let summary = format!("in key {}, {}", self.history.keys[key].name, what());
            Anomaly::new(self.history, kind, transactions, summary)
        });
    }

    /// Checks each read against the other steps of its transaction.
    fn collect_reads(&mut self, reader: TransactionId) {
        let history = self.history;
        let steps = &history.transactions[reader].steps;
        let mut appends: BTreeMap<KeyId, Vec<ElementId>> = BTreeMap::new();
        let mut first_reads: BTreeMap<KeyId, (usize, &[ElementId])> = BTreeMap::new();
        for step in steps {
            let (key, list) = match step {
                Step::Read { key, list } => (*key, list),
                Step::Append(element) => {
                    let key = history.elements[*element].key;
                    let own = appends.entry(key).or_default();
                    if let Some((index, _)) = first_reads.get(&key).filter(|_| own.is_empty()) {
                        self.versions.keys[key].reads[*index].precedes_append = true;
                    }
                    own.push(*element);
                    continue;
                }
            };
            let own = appends.get(&key).map_or(&[][..], Vec::as_slice);
            let Some(foreign) = list.strip_suffix(own) else {
                self.report(AnomalyKind::Internal, key, &[reader], || {
                    let [own, list] = [own, list].map(|part| history.describe_list(part));
                    format!("T1 appended {own} and then read {list}, which does not end with that")
                });
                continue;
            };
            self.check_writers(reader, key, foreign, own);
            let index = self.versions.keys[key].reads.len();
            let (_, first) = *first_reads.entry(key).or_insert((index, foreign));
            if first != foreign {
                self.report(AnomalyKind::NonRepeatableRead, key, &[reader], || {
                    let [first, later] = [first, foreign].map(|part| history.describe_list(part));
                    format!("T1 saw {first} of other transactions, and later {later}")
                });
            }
            self.versions.keys[key].reads.push(ListRead {
                reader,
                list,
                foreign_len: foreign.len(),
                precedes_append: false,
            });
        }
    }

    /// Checks who has appended the elements that a read shows before the reader's `own` appends.
    fn check_writers(
        &mut self,
        reader: TransactionId,
        key: KeyId,
        foreign: &[ElementId],
        own: &[ElementId],
    ) {
        let history = self.history;
        let mut aborted = None;
        for (index, id) in foreign.iter().enumerate() {
            let element = &history.elements[*id];
            let name = &element.name;
            match element.writer {
                None => self.report(AnomalyKind::GarbageRead, key, &[reader], || {
                    format!("T1 read {name}, which no transaction has appended")
                }),
                Some(writer) if writer == reader && own.contains(id) => {
                    self.report_duplicate(reader, *id);
                }
                Some(writer) if writer == reader => {
                    self.report(AnomalyKind::FutureRead, key, &[reader], || {
                        format!("T1 read {name} before it appended {name} itself")
                    });
                }
                Some(writer) if history.transactions[writer].has_failed() => {
                    aborted = Some((writer, name));
                    self.report(AnomalyKind::G1a, key, &[writer, reader], || {
                        format!("T2 read {name}, which T1 appended, but T1 failed")
                    });
                }
                Some(writer) => {
                    self.versions.is_committed[writer] = true;
                    self.versions.has_foreign_read = true;
                    if let Some((failed, dirty)) = aborted.take() {
                        let all = [failed, writer, reader];
                        self.report(AnomalyKind::DirtyUpdate, key, &all, || {
                            format!("T3 read T2's {name} after {dirty} of T1, which failed")
                        });
                    }
                    if element.is_intermediate && index + 1 == foreign.len() {
                        self.report(AnomalyKind::G1b, key, &[writer, reader], || {
                            format!("T2 read up to {name}, which is not the last append of T1")
                        });
                    }
                }
            }
        }
    }

    fn report_duplicate(&mut self, reader: TransactionId, id: ElementId) {
        let element = &self.history.elements[id];
        let what = || format!("T1 read {} twice in one list", element.name);
        self.report(AnomalyKind::DuplicateElements, element.key, &[reader], what);
    }

    fn order_appends(&mut self, key: KeyId) {
        let history = self.history;
        let reads = std::mem::take(&mut self.versions.keys[key].reads);
        let mut longest: Option<ListRead> = None;
        for read in &reads {
            let known = longest.unwrap_or(*read);
            let mut pairs = known.list.iter().zip(read.list).enumerate();
            if let Some((index, (first, second))) = pairs.find(|(_, (one, other))| one != other) {
                let mut readers = vec![known.reader, read.reader];
                readers.dedup();
                self.report(AnomalyKind::IncompatibleOrder, key, &readers, || {
                    let [first, second] = [first, second].map(|id| &history.elements[*id].name);
                    let (number, other) = (index + 1, readers.len());
                    format!("element number {number} is {first} for T1, but {second} for T{other}")
                });
            } else if longest.is_none() || read.list.len() > known.list.len() {
                longest = Some(*read);
            }
        }
        self.versions.keys[key].reads = reads;
        self.versions.keys[key].longest = longest;
        let Some(ListRead { reader, list, .. }) = longest else {
            return;
        };
        for (index, id) in list.iter().enumerate() {
            let element = &history.elements[*id];
            if self.versions.positions[*id].replace(index).is_some() {
                self.report_duplicate(reader, *id);
            }
            if let (Some(writer), Some(previous)) = (element.writer, element.previous)
                && self.versions.positions[previous].is_none()
                && writer != reader
            {
                self.report(AnomalyKind::IncompatibleOrder, key, &[writer, reader], || {
                    let (first, second) = (&history.elements[previous].name, &element.name);
                    format!("T1 appended {first} and then {second}, but T2 read {second} without {first} before it")
                });
            }
        }
    }

    fn find_lost_update(&mut self, key: KeyId) {
        let history = self.history;
        let mut updaters = BTreeMap::new();
        let reads = self.versions.keys[key].reads.iter();
        let found = (reads.filter(|read| read.precedes_append))
            .find_map(|read| Some((updaters.insert(read.list, read.reader)?, *read)));
        if let Some((first, ListRead { reader, list, .. })) = found {
            self.report(AnomalyKind::LostUpdate, key, &[first, reader], || {
                let list = history.describe_list(list);
                format!("T1 and T2 both read {list}, and then both appended to it")
            });
        }
    }

    fn collect_unread_appends(&mut self) {
        let versions = &mut self.versions;
        for (id, element) in self.history.elements.iter().enumerate() {
            let is_read = |id: ElementId| versions.positions[id].is_some();
            if (element.writer).is_some_and(|writer| versions.is_committed[writer])
                && !is_read(id)
                && element.previous.is_none_or(is_read)
            {
                versions.keys[element.key].unread.push(id);
            }
        }
    }

    /// Below strict serializability a read may be stale, so the loss of the end of a list is no
    /// anomaly of isolation. But a read that is marked as final must have each earlier append.
    fn find_lost_append(&mut self) {
        let history = self.history;
        for key in 0..history.keys.len() {
            let versions = &self.versions.keys[key];
            let order = versions.longest.map_or(&[][..], |read| read.list);
            let is_final = |read: &&ListRead| history.transactions[read.reader].is_final;
            let lost = versions.reads.iter().filter(is_final).find_map(|read| {
                let invoked = history.transactions[read.reader].invoked;
                let mut missing = order.iter().skip(read.list.len()).chain(&versions.unread);
                missing.find_map(|id| {
                    let writer = history.elements[*id].writer?;
                    let is_earlier = history.transactions[writer].acknowledged()? < invoked;
                    is_earlier.then_some((writer, read.reader, &history.elements[*id].name))
                })
            });
            if versions.is_broken {
                continue;
            }
            if let Some((writer, reader, name)) = lost {
                self.report(AnomalyKind::LostAppend, key, &[writer, reader], || {
                    format!(
                        "the final read T2 lacks {name}, though T1 was acknowledged before T2 began"
                    )
                });
            } else {
                self.find_vanished_append(key);
            }
        }
    }

    /// An append with an unknown outcome has taken effect once another transaction has read it.
    fn find_vanished_append(&mut self, key: KeyId) {
        let (history, reads) = (self.history, &self.versions.keys[key].reads);
        let is_final = |read: &&ListRead| history.transactions[read.reader].is_final;
        let found = reads.iter().filter(is_final).find_map(|last| {
            let invoked = history.transactions[last.reader].invoked;
            let earlier = reads.iter().filter(|it| !is_final(it)).find(|read| {
                let ended = history.transactions[read.reader].acknowledged();
                read.foreign_len > last.list.len() && ended.is_some_and(|at| at < invoked)
            })?;
            Some(([earlier.reader, last.reader], earlier.list[last.list.len()]))
        });
        if let Some((readers, id)) = found {
            let name = &history.elements[id].name;
            self.report(AnomalyKind::LostAppend, key, &readers, || {
                format!("the final read T2 lacks {name}, though T1 had read it before T2 began")
            });
        }
    }
}
