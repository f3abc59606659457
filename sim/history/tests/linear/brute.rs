//! A reference to test the real search against: decides small histories by trying every order of
//! their operations. Time is given as line numbers of the history.

use afterimage_history::{Call, Done, History};

/// Whether the history is linearizable up to this line. Shares no code with the search.
pub fn linearizable(history: &History, end: usize) -> bool {
    let mut keys: Vec<_> = history.operations.iter().map(|o| o.key.clone()).collect();
    keys.sort();
    keys.dedup();
    keys.into_iter().all(|key| {
        let operations: Vec<Operation> = history
            .operations
            .iter()
            .filter(|o| o.key == key && o.invoked <= end)
            .map(|o| Operation {
                call: &o.call,
                invoked: o.invoked,
                ended: o.ended.filter(|(line, _)| *line <= end),
            })
            .collect();
        can_order(&operations, 0, history.model.initial().to_owned())
    })
}

struct Operation<'a> {
    call: &'a Call,
    invoked: usize,
    ended: Option<(usize, Done)>,
}

impl Operation<'_> {
    /// The line by which it must have taken effect; `None` if its outcome is unknown.
    fn deadline(&self) -> Option<usize> {
        match self.ended {
            Some((line, Done::Ok | Done::Fail)) => Some(line),
            _ => None,
        }
    }
}

/// Whether the remaining operations have a valid order. `placed` has a bit for each operation that
/// is ordered already, and `state` is the value after those.
fn can_order(operations: &[Operation], placed: u32, state: String) -> bool {
    let unplaced = |at: &usize| placed >> at & 1 == 0;
    let deadline = (0..operations.len())
        .filter(unplaced)
        .filter_map(|at| operations[at].deadline())
        .min();
    let Some(deadline) = deadline else {
        return true; // The rest may never take effect.
    };
    (0..operations.len())
        .filter(unplaced)
        .filter(|at| operations[*at].invoked < deadline)
        .any(|at| match step(&operations[at], &state) {
            Some(next) => can_order(operations, placed | 1 << at, next),
            None => false,
        })
}

/// The value after the operation. `None` if its observed result is impossible in `state`.
fn step(operation: &Operation, state: &str) -> Option<String> {
    let same = Some(state.to_owned());
    if let Some((_, Done::Fail)) = operation.ended {
        return match operation.call {
            Call::Cas { from, .. } if from == state => None, // it would have succeeded
            _ => same,
        };
    }
    match operation.call {
        Call::Read { seen: None } => same,
        Call::Read { seen: Some(seen) } => same.filter(|state| state == seen),
        Call::Write { value } => Some(value.clone()),
        Call::Append { value } => Some(format!("{state}{value}")),
        Call::Cas { from, to } => same.filter(|state| state == from).map(|_| to.clone()),
    }
}
