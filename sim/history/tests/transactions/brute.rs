//! Decides a small history from the definitions of the levels, without a graph: it executes the
//! transactions in each order of commits, and compares what they would have read.

use std::collections::BTreeMap;

use afterimage_history::{Done, Isolation};

use super::{Step, Transaction};

type Database = BTreeMap<usize, Vec<usize>>;

pub fn is_valid(transactions: &[Transaction], level: Isolation) -> bool {
    let candidates = transactions
        .iter()
        .filter(|candidate| candidate.done != Done::Fail);
    can_finish(
        &Vec::from_iter(candidates),
        &mut vec![Database::new()],
        level,
    )
}

/// `states` has the database at first and after each commit so far. A transaction with an unknown
/// outcome need not commit.
fn can_finish(waiting: &[&Transaction], states: &mut Vec<Database>, level: Isolation) -> bool {
    if waiting.iter().all(|other| other.done == Done::Info) {
        return true;
    }
    (0..waiting.len()).any(|index| {
        let mut others = waiting.to_vec();
        let next = others.remove(index);
        let is_earlier =
            |other: &&Transaction| other.done == Done::Ok && other.ended < next.invoked;
        if level == Isolation::StrictSerializable && others.iter().any(is_earlier)
            || !can_commit(next, states, level)
        {
            return false;
        }
        let mut state = states[states.len() - 1].clone();
        for (key, element) in next.appends() {
            state.entry(key).or_default().push(element);
        }
        states.push(state);
        let has_finished = can_finish(&others, states, level);
        states.pop();
        has_finished
    })
}

fn can_commit(transaction: &Transaction, states: &[Database], level: Isolation) -> bool {
    let latest = &states[states.len() - 1];
    let mut own = Database::new();
    let mut reads = Vec::new();
    for step in &transaction.steps {
        match step {
            Step::Append { key, element } => own.entry(*key).or_default().push(*element),
            Step::Read { key, list } if transaction.done == Done::Ok => {
                reads.push((key, own.get(key).cloned().unwrap_or_default(), list));
            }
            Step::Read { .. } => {}
        }
    }
    let sees = |state: &Database, (key, own, list): &(&usize, Vec<usize>, &Vec<usize>)| {
        state.get(key).into_iter().flatten().chain(own).eq(*list)
    };
    match level {
        // Each read sees some committed state. An append locks its key until the commit.
        Isolation::ReadCommitted => reads.iter().all(|read @ (_, own, _)| {
            sees(latest, read) || own.is_empty() && states.iter().any(|state| sees(state, read))
        }),
        // All reads see one committed state, since which nobody has written what this transaction writes.
        Isolation::SnapshotIsolation => states.iter().any(|snapshot| {
            reads.iter().all(|read| sees(snapshot, read))
                && own.keys().all(|key| snapshot.get(key) == latest.get(key))
        }),
        Isolation::Serializable | Isolation::StrictSerializable => {
            reads.iter().all(|read| sees(latest, read))
        }
    }
}
