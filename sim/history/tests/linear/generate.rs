//! Generates random client histories to test the linearizability checker. `linearizable` makes a
//! correct one. `stale_read` and `false_claim` then alter it, which may or may not make it wrong.

use afterimage_disk::rng::SimRng;
use afterimage_history::{Call, Done, History, Model, Operation};

/// What the clients do.
#[derive(Debug, Clone)]
pub struct Shape {
    pub model: Model,
    pub operations: usize,
    pub processes: usize,
    /// Of 100 operations, this many are reads.
    pub reads: u64,
    /// Of 100 other operations, this many are compare-and-sets or appends.
    pub special: u64,
    pub keys: u64,
    /// The number of different values to draw from; 0: each value is new.
    pub values: u64,
    /// Of 1000, this many end with an unknown outcome (`Done::Info`).
    pub unknown: u64,
    /// Of 100, this many are refused.
    pub refused: u64,
}

/// The progress of a process. The number is the index of its operation in the history.
#[derive(Clone, PartialEq)]
enum Stage {
    Idle,
    Invoked(usize),
    Handled(usize, Effect),
}

/// What the store did with an operation. The default is a refusal.
#[derive(Clone, PartialEq, Default)]
struct Effect {
    applied: bool,
    saw: String,
}

/// A history of a store in which every operation takes effect at one moment between its beginning
/// and its end. (An unknown operation may take effect long after that, or never.) Each beginning
/// and each end is one line of the history, so `history.lines` is the clock.
pub fn linearizable(shape: &Shape, seed: u64) -> History {
    let mut rng = SimRng::new(seed, "history");
    let mut state = vec![shape.model.initial().to_owned(); shape.keys as usize];
    let mut history = History {
        model: shape.model,
        operations: Vec::new(),
        lines: 0,
    };
    let mut stages = vec![Stage::Idle; shape.processes];
    // Operations that ended as unknown without an effect, and may still take effect.
    let mut late: Vec<usize> = Vec::new();
    let mut last_unique = 0;
    loop {
        let all_invoked = history.operations.len() == shape.operations;
        if all_invoked && stages.iter().all(|stage| *stage == Stage::Idle) {
            return history;
        }
        if !late.is_empty() && rng.below(40) == 0 {
            let at = late.swap_remove(rng.below(late.len() as u64) as usize);
            apply(&history.operations[at], &mut state);
        }
        let process = rng.below(shape.processes as u64) as usize;
        // One process advances by one stage.
        match std::mem::replace(&mut stages[process], Stage::Idle) {
            Stage::Idle if all_invoked => {}
            Stage::Idle => {
                history.lines += 1;
                let key = rng.below(shape.keys);
                stages[process] = Stage::Invoked(history.operations.len());
                let call = draw_call(shape, &mut rng, &mut last_unique);
                history.operations.push(Operation {
                    process: process.to_string(),
                    key: (shape.model == Model::Kv).then(|| key.to_string()),
                    call,
                    invoked: history.lines,
                    ended: None,
                });
            }
            Stage::Invoked(at) => {
                let effect = if rng.below(100) < shape.refused {
                    Effect::default()
                } else {
                    apply(&history.operations[at], &mut state)
                };
                if !effect.applied && rng.below(1000) < shape.unknown {
                    // It never ends. Move it to an unused process number, so that this one goes on.
                    history.operations[at].process = (1_000_000 + at).to_string();
                } else {
                    stages[process] = Stage::Handled(at, effect);
                }
            }
            Stage::Handled(at, Effect { applied, saw }) => {
                history.lines += 1;
                let line = history.lines;
                let operation = &mut history.operations[at];
                let done = if rng.below(1000) < shape.unknown {
                    Done::Info
                } else if !applied {
                    outcome_without_effect(operation, &saw)
                } else {
                    Done::Ok
                };
                operation.ended = Some((line, done));
                if let Call::Read { seen } = &mut operation.call {
                    *seen = (done == Done::Ok).then_some(saw);
                }
                if done == Done::Info && !applied && rng.below(2) == 0 {
                    late.push(at);
                }
            }
        }
    }
}

/// An operation that took no effect fails. But `Fail` on a compare-and-set claims that the value
/// was not `from`. So a refused one, whose `saw` is empty, must end as unknown.
fn outcome_without_effect(operation: &Operation, saw: &str) -> Done {
    match &operation.call {
        Call::Cas { from, .. } if saw.is_empty() || saw == from => Done::Info,
        _ => Done::Fail,
    }
}

fn apply(operation: &Operation, state: &mut [String]) -> Effect {
    let key: usize = operation.key.as_ref().map_or(0, |key| key.parse().unwrap());
    let saw = state[key].clone();
    let mut applied = true;
    match &operation.call {
        Call::Read { .. } => {}
        Call::Write { value } => state[key] = value.clone(),
        Call::Append { value } => state[key] += value,
        Call::Cas { from, to } if saw == *from => state[key] = to.clone(),
        Call::Cas { .. } => applied = false,
    }
    Effect { applied, saw }
}

fn draw_call(shape: &Shape, rng: &mut SimRng, last_unique: &mut u64) -> Call {
    let mut value = |rng: &mut SimRng| match shape.values {
        0 => {
            *last_unique += 1;
            match shape.model {
                Model::Register => last_unique.to_string(),
                Model::Kv => format!("{last_unique},"),
            }
        }
        n => rng.below(n).to_string(),
    };
    if rng.below(100) < shape.reads {
        return Call::Read { seen: None };
    }
    match (shape.model, rng.below(100) < shape.special) {
        (_, false) => Call::Write { value: value(rng) },
        (Model::Kv, true) => Call::Append { value: value(rng) },
        (Model::Register, true) => {
            let to = value(rng);
            let from = match shape.values {
                // One of the three values before `to`, so that the comparison may succeed.
                0 => last_unique.saturating_sub(1 + rng.below(3)).to_string(),
                n => rng.below(n).to_string(),
            };
            Call::Cas { from, to }
        }
    }
}

/// Changes the value that one read saw to a value that another read saw, or that was written.
pub fn stale_read(history: &mut History, seed: u64) {
    let mut rng = SimRng::new(seed, "stale read");
    let has_read = |o: &Operation| matches!(o.call, Call::Read { seen: Some(_) });
    let has_value = |o: &Operation| o.call != Call::Read { seen: None };
    let read = pick(history, &mut rng, has_read);
    let source = pick(history, &mut rng, has_value);
    let (Some(read), Some(source)) = (read, source) else {
        return;
    };
    let seen = match &history.operations[source].call {
        Call::Read { seen } => seen.clone(),
        Call::Write { value } | Call::Append { value } | Call::Cas { to: value, .. } => {
            Some(value.clone())
        }
    };
    history.operations[read].call = Call::Read { seen };
}

/// Claims that an operation took effect although its outcome was unknown, or although it failed.
pub fn false_claim(history: &mut History, seed: u64) {
    let mut rng = SimRng::new(seed, "false claim");
    let is_unconfirmed = |operation: &Operation| {
        !matches!(operation.call, Call::Read { .. })
            && matches!(operation.ended, Some((_, Done::Fail | Done::Info)))
    };
    if let Some(at) = pick(history, &mut rng, is_unconfirmed) {
        let operation = &mut history.operations[at];
        operation.ended = operation.ended.map(|(line, _)| (line, Done::Ok));
    }
}

/// Draws the index of one of the operations that fit.
fn pick(history: &History, rng: &mut SimRng, fits: impl Fn(&Operation) -> bool) -> Option<usize> {
    let all = &history.operations;
    let fitting: Vec<usize> = (0..all.len()).filter(|at| fits(&all[*at])).collect();
    (!fitting.is_empty()).then(|| fitting[rng.below(fitting.len() as u64) as usize])
}
