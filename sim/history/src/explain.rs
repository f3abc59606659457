//! Explains why a history is not linearizable. `smallest_prefix` finds the first line at which it
//! fails, then `explain` finds a minimal set of operations that cannot be ordered. Line numbers
//! serve as time. `Done::Info` is an unknown outcome, as after a timeout.

use std::collections::BTreeSet;
use std::fmt;

use super::history::{Call, Done, History, Model, Operation};
use super::part::Part;
use super::problem::Problem;
use super::search::{GaveUp, Search};
use super::{Semantics, Unit, unwritten};

/// The search for one key gives up after this many configurations, which take a few seconds and a
/// few hundred megabytes. A very long history gets eight for each operation.
pub const CONFIGURATIONS_MAX: u64 = 2_000_000;

/// An explanation takes many searches, so each one gives up after this many search states.
const QUICK_SEARCH_MAX: u64 = 50_000;

/// A long history needs a few configurations for each operation, even if it leaves no choice.
const CONFIGURATIONS_PER_OPERATION: u64 = 8;

/// Minimizing ends once the searches that gave up have cost as much as this many full searches.
const WASTED_SEARCHES_MAX: u64 = 10;

fn limit_for(operations: &[usize], usual_limit: u64) -> u64 {
    usual_limit.max(CONFIGURATIONS_PER_OPERATION * operations.len() as u64)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub model: Model,
    pub key: Option<String>,
    /// The history up to this line has no linearization. Up to the line before it has one, unless
    /// the search for that was given up.
    pub line: usize,
    /// Operations that begin in this prefix, and how many of them end in it.
    pub operations: usize,
    pub completions: usize,
    /// The operation that ends in that line.
    pub last: Operation,
    /// These cannot be ordered, whatever the outcome of all others was. They could be ordered if
    /// the outcome of any one of them were unknown (as far as a limited search can tell). The last
    /// operation is among them.
    pub stuck: Vec<Operation>,
}

/// The last line of the smallest failing prefix; `None` if the history is linearizable up to `end`.
/// If a search gives up, the prefix may not be the smallest. `operations`: indexes into `history`.
pub(super) fn smallest_prefix(
    history: &History,
    semantics: &Semantics,
    operations: &[usize],
    end: usize,
) -> Result<Option<usize>, GaveUp> {
    let unknown = BTreeSet::new();
    let part = |end| Part {
        history,
        semantics,
        operations,
        end,
        unknown: &unknown,
    };
    let limit = limit_for(operations, CONFIGURATIONS_MAX);
    // A read of a value that was never written fails without a search, and gives an upper bound.
    let end = match unwritten::first_line(&part(end)) {
        Some(line) => line,
        None if part(end).linearizable(limit)? => return Ok(None),
        None => end,
    };
    // Only the end of an operation can rule out orders that were possible before.
    let mut ends: Vec<usize> = operations
        .iter()
        .filter_map(|at| history.operations[*at].ended_by(end))
        .filter(|(_, done)| *done != Done::Info)
        .map(|(line, _)| line)
        .collect();
    ends.sort_unstable();
    let quick_limit = limit_for(operations, QUICK_SEARCH_MAX);
    let fails = |line: &usize| matches!(part(*line).linearizable(quick_limit), Ok(false));
    let at = ends.partition_point(|line| !fails(line));
    // If no quick search found a failure, take the whole history up to `end`, which does fail.
    Ok(ends.get(at).or(ends.last()).copied())
}

pub(super) fn explain(
    history: &History,
    semantics: &Semantics,
    operations: &[usize],
    line: usize,
) -> Explanation {
    let all = &history.operations;
    let ends_by = |o: &&Operation| o.ended_by(line).is_some();
    let ends_here = |o: &&Operation| o.ended.is_some_and(|(at, _)| at == line);
    let last = all.iter().find(ends_here).expect("it ends an operation");
    let stuck = stuck(history, semantics, operations, line);
    Explanation {
        model: history.model,
        key: last.key.clone(),
        line,
        operations: all.iter().filter(|o| o.invoked <= line).count(),
        completions: all.iter().filter(ends_by).count(),
        last: last.clone(),
        stuck: stuck.into_iter().map(|at| all[at].clone()).collect(),
    }
}

/// Computes [`Explanation::stuck`].
fn stuck(
    history: &History,
    semantics: &Semantics,
    operations: &[usize],
    line: usize,
) -> Vec<usize> {
    let ends = |at: &usize| {
        let ended = history.operations[*at].ended_by(line);
        ended.is_some_and(|(_, done)| done != Done::Info)
    };
    let ended = operations.iter().copied().filter(ends).collect();
    let wasted_max = WASTED_SEARCHES_MAX * limit_for(operations, CONFIGURATIONS_MAX);
    minimize(ended, wasted_max, |unknown| {
        let part = Part {
            history,
            semantics,
            operations,
            end: line,
            unknown,
        };
        part.linearizable(limit_for(operations, QUICK_SEARCH_MAX))
    })
}

/// Delta debugging: it ignores the outcomes of all operations, then of halves, quarters and so on. A
/// chunk stays ignored if the history still fails.
///
/// A search that gives up removes nothing, so without `wasted_max` a hard history would get two
/// searches for each operation.
fn minimize(
    mut left: Vec<usize>,
    wasted_max: u64,
    mut is_linearizable: impl FnMut(&BTreeSet<usize>) -> Result<bool, GaveUp>,
) -> Vec<usize> {
    let mut unknown = BTreeSet::new();
    let mut wasted = 0;
    let mut size = left.len();
    while size > 0 {
        for chunk in left.chunks(size) {
            if wasted >= wasted_max {
                break;
            }
            unknown.extend(chunk);
            match is_linearizable(&unknown) {
                Ok(false) => continue,
                Ok(true) => {}
                Err(gave_up) => wasted += gave_up.configurations,
            }
            for operation in chunk {
                unknown.remove(operation);
            }
        }
        left.retain(|operation| !unknown.contains(operation));
        size /= 2;
    }
    left
}

impl Operation {
    /// `process 3: read 7, lines 4 to 9`.
    pub fn describe(&self, model: Model) -> String {
        self.describe_in(model, Unit::Line)
    }

    pub(super) fn describe_in(&self, model: Model, unit: Unit) -> String {
        let failed = matches!(self.ended, Some((_, Done::Fail)));
        let (name, value) = (self.call.name(model), self.shown(model));
        let outcome = if failed { " fails" } else { "" };
        let lines = match self.ended {
            Some((line, _)) => format!("{} {} to {line}", unit.plural(), self.invoked),
            None => format!("from {unit} {}", self.invoked),
        };
        format!("process {}: {name} {value}{outcome}, {lines}", self.process)
    }

    fn shown(&self, model: Model) -> String {
        match (&self.call, model) {
            (Call::Cas { .. }, _) | (_, Model::Register) => self.call.value(),
            (_, Model::Kv) => format!("{:?}", self.call.value()),
        }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(key) = &self.key {
            write!(f, "key {key:?}: ")?;
        }
        let stuck: Vec<String> = self.stuck.iter().map(|o| o.describe(self.model)).collect();
        write!(f, "cannot be ordered: {}", stuck.join("; "))
    }
}

impl Part<'_> {
    fn linearizable(&self, limit: u64) -> Result<bool, GaveUp> {
        // A shortcut: a read returned a value that no operation can have written.
        if unwritten::first_line(self).is_some() {
            return Ok(false);
        }
        Search::new(&Problem::new(self), limit).run()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimizing_ends_when_its_searches_keep_giving_up() {
        let mut searches = 0;
        let left = minimize(Vec::from_iter(0..1000), 100, |unknown| {
            searches += 1;
            if unknown.iter().all(|operation| *operation < 500) {
                Ok(false)
            } else {
                Err(GaveUp { configurations: 10 })
            }
        });
        assert_eq!((searches, left), (11, Vec::from_iter(500..1000)));
    }
}
