//! Random histories: of a small database with a chosen level, and of no database at all.

use std::collections::BTreeMap;

use afterimage_disk::rng::SimRng;
use afterimage_history::{Done, Isolation};

use super::{Step, Transaction, one_by_one};

#[derive(Clone, Copy)]
pub struct Shape {
    pub level: Isolation,
    pub transactions: usize,
    pub clients: usize,
    /// The keys in use at one time, and the appends after which a key is replaced.
    pub keys: usize,
    pub appends_per_key: usize,
}

/// As Jepsen's workload by default, with ten clients.
pub const JEPSEN: Shape = Shape {
    level: Isolation::StrictSerializable,
    transactions: 100_000,
    clients: 10,
    keys: 10,
    appends_per_key: 32,
};

fn below(rng: &mut SimRng, bound: usize) -> usize {
    rng.below(bound as u64) as usize
}

/// For each key, its elements with the times of their commits.
#[derive(Default)]
struct Database(BTreeMap<usize, Vec<(usize, usize)>>);

impl Database {
    fn read(&self, key: usize, time: usize) -> Vec<usize> {
        let elements = self.0.get(&key).into_iter().flatten();
        let visible = elements.filter(|(committed, _)| *committed < time);
        visible.map(|(_, element)| *element).collect()
    }

    /// Fills in the reads, and returns whether the transaction may commit.
    fn execute(&self, transaction: &mut Transaction, level: Isolation, rng: &mut SimRng) -> bool {
        let (invoked, now) = (transaction.invoked, transaction.ended);
        let written = Vec::from_iter(transaction.appends().map(|(key, _)| key));
        let mut own: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        let stale = invoked.saturating_sub(below(rng, 6));
        for step in &mut transaction.steps {
            match step {
                Step::Append { key, element } => own.entry(*key).or_default().push(*element),
                Step::Read { key, list } => {
                    let time = match level {
                        Isolation::ReadCommitted if !own.contains_key(key) => {
                            *rng.pick(&[stale, now])
                        }
                        Isolation::SnapshotIsolation => stale,
                        Isolation::Serializable if written.is_empty() => stale,
                        _ => now,
                    };
                    *list = self.read(*key, time);
                    list.extend(own.get(key).into_iter().flatten());
                }
            }
        }
        let is_unchanged = |key: &usize| self.read(*key, stale) == self.read(*key, now);
        level != Isolation::SnapshotIsolation || written.iter().all(is_unchanged)
    }
}

/// A history that keeps the level of the shape. Some outcomes are unknown.
pub fn of_database(shape: Shape, rng: &mut SimRng) -> Vec<Transaction> {
    let mut database = Database::default();
    let mut appends = vec![0; shape.keys];
    let mut open: Vec<Option<Transaction>> = vec![None; shape.clients];
    let mut ended = Vec::new();
    let mut unstarted = shape.transactions;
    let mut time = 0;
    while ended.len() < shape.transactions {
        time += 1;
        let client = &mut open[below(rng, shape.clients)];
        if let Some(mut transaction) = client.take() {
            transaction.ended = time;
            let commits = database.execute(&mut transaction, shape.level, rng) && rng.below(20) > 0;
            for (key, element) in transaction.appends().filter(|_| commits) {
                database.0.entry(key).or_default().push((time, element));
            }
            transaction.done = match rng.below(15) {
                0 => Done::Info,
                _ if commits => Done::Ok,
                _ => Done::Fail,
            };
            ended.push(transaction);
        } else if unstarted > 0 {
            unstarted -= 1;
            let steps = (0..rng.between(1, 4)).map(|_| {
                let slot = below(rng, shape.keys);
                let key = appends[slot] / shape.appends_per_key * shape.keys + slot;
                if rng.below(2) == 0 {
                    let list = Vec::new();
                    return Step::Read { key, list };
                }
                let element = appends[slot] % shape.appends_per_key;
                appends[slot] += 1;
                Step::Append { key, element }
            });
            *client = Some(Transaction {
                invoked: time,
                ended: time,
                done: Done::Info,
                steps: steps.collect(),
            });
        }
    }
    ended
}

/// Changes one outcome or one read, as a faulty database would.
pub fn damage(transactions: &mut [Transaction], rng: &mut SimRng) {
    let transaction = &mut transactions[below(rng, transactions.len())];
    let index = below(rng, transaction.steps.len());
    let Step::Read { list, .. } = &mut transaction.steps[index] else {
        transaction.done = *rng.pick(&[Done::Ok, Done::Fail, Done::Info]);
        return;
    };
    let place = below(rng, list.len() + 1);
    match rng.below(5) {
        0 => list.truncate(place),
        1 => rng.shuffle(list),
        2 if place < list.len() => drop(list.remove(place)),
        3 => list.insert(place, below(rng, 4)),
        _ => list.push(list.len()),
    }
}

/// Each key has one dependency between two random transactions, or two appends that nobody reads.
/// This gives the long cycles that a database rarely shows in so few transactions.
pub fn of_random_graph(rng: &mut SimRng) -> Vec<Transaction> {
    let count = rng.between(3, 6) as usize;
    let mut transactions = vec![Vec::new(); count + 1];
    let kinds = *rng.pick(&[
        "ww wr rw",
        "wr rw rw",
        "rw rw unread",
        "ww wr rw rw rw unread",
    ]);
    let kinds = Vec::from_iter(kinds.split(' '));
    for key in 0..rng.between(3, 10) as usize {
        let from = below(rng, count);
        let to = (from + 1 + below(rng, count - 1)) % count;
        let append = |element| Step::Append { key, element };
        let read = |list| Step::Read { key, list };
        let kind = *rng.pick(&kinds);
        let (first, second) = match kind {
            "wr" => (append(1), read(vec![1])),
            "rw" => (read(vec![]), append(1)),
            _ => (append(1), append(2)),
        };
        transactions[from].push(first);
        transactions[to].push(second);
        if kind == "ww" {
            transactions[count].push(read(vec![1, 2]));
        }
    }
    let mut transactions = one_by_one(transactions);
    let mut times = Vec::from_iter(0..2 * transactions.len());
    rng.shuffle(&mut times);
    for (transaction, pair) in transactions.iter_mut().zip(times.chunks(2)) {
        transaction.invoked = pair[0].min(pair[1]);
        transaction.ended = pair[0].max(pair[1]);
    }
    transactions
}

/// Three pairs of transactions append to a key that nobody reads, and miss appends of other pairs. So
/// the order of one pair limits the orders of the others, and only a search decides snapshot isolation.
pub fn of_unread_pairs(rng: &mut SimRng) -> Vec<Transaction> {
    let mut pairs = [0, 0, 1, 1, 2, 2];
    rng.shuffle(&mut pairs);
    let percent = rng.between(30, 70);
    one_by_one(pairs.into_iter().enumerate().map(|(element, pair)| {
        let mut steps =
            Vec::from([element, pairs.len() + pair].map(|key| Step::Append { key, element }));
        for key in (0..pairs.len()).filter(|other| pairs[*other] != pair) {
            let list = Vec::new();
            steps.extend((rng.below(100) < percent).then_some(Step::Read { key, list }));
        }
        steps
    }))
}

/// Each transaction misses the append of the transaction before it, and the first misses the last.
pub fn ring(length: usize) -> Vec<Transaction> {
    one_by_one((0..length).map(|key| {
        let missed = Step::Read {
            key: (key + length - 1) % length,
            list: Vec::new(),
        };
        vec![missed, Step::Append { key, element: 1 }]
    }))
}
