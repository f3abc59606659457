//! Counts the turns of a machine's threads, and remembers enough of them to name a hot loop.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use super::System;
use super::calls::name_of;

const REMEMBERED: usize = 1024;
const NAMED_MAX: usize = 4;

/// Why a thread has needed the simulator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Turn {
    Call(i64),
    /// It was preempted in a spin, or has stopped at a fault or at a trapped instruction.
    Computes,
    /// Its process has got a `SIGALRM`, which takes no call if the signal is ignored.
    Alarm,
}

#[derive(Default)]
pub struct Turns {
    pub count: u64,
    /// Each with the ID of its thread.
    recent: VecDeque<(u64, Turn)>,
}

impl Turns {
    pub(super) fn record(&mut self, thread: u64, turn: Turn) {
        self.count += 1;
        if self.recent.len() == REMEMBERED {
            self.recent.pop_front();
        }
        self.recent.push_back((thread, turn));
    }

    pub fn describe_loop(&self, system: Option<&System>) -> String {
        let busiest = by_frequency(self.recent.iter().map(|(thread, _)| *thread));
        let Some(&(id, total)) = busiest.first() else {
            return "no thread has run".to_owned();
        };
        let mut threads = system.into_iter().flat_map(|system| &system.threads);
        let thread = match threads.find(|thread| thread.id == id) {
            Some(thread) => thread.describe(),
            None => format!("thread {id}"),
        };
        let own = self.recent.iter().filter(|(thread, _)| *thread == id);
        let mut turns = by_frequency(own.map(|(_, turn)| *turn));
        // What is much rarer than the commonest call came before the loop.
        let least = turns.first().map_or(total, |(_, count)| *count) / 8;
        turns.retain(|(_, count)| *count > least);
        let names = turns.iter().take(NAMED_MAX).map(|(turn, _)| match turn {
            Turn::Call(number) => name_of(*number),
            Turn::Computes => "a loop without system calls".to_owned(),
            Turn::Alarm => "SIGALRM".to_owned(),
        });
        format!("{thread} repeats {}", Vec::from_iter(names).join(", "))
    }
}

/// The distinct values with their counts, the commonest first.
fn by_frequency<T: Ord>(values: impl Iterator<Item = T>) -> Vec<(T, usize)> {
    let mut counts = BTreeMap::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts
}
