//! The schedules and faults that the workload has yet to get.
//!
//! As in CHESS (Musuvathi and Qadeer, PLDI 2007), the schedules form a tree: a child adds one switch after
//! the last one of its parent. Those with at most one preemption come first, and the choice of the next
//! thread after a wait is free. A real store has too many even of those, so a switch at a place in the code
//! that has had none comes before a second one at any place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::conflicts::{self, Conflict};
use crate::explore::own::faults::{self, Fault};
use crate::explore::own::launcher::Tracing;
use crate::explore::own::process::ProcessRun;
use crate::explore::own::schedule::{Schedule, Switch};
use crate::rng::{SimRng, hash};

const PREEMPTIONS_MAX: usize = 2;
/// If the plain schedule has more switch points than these, only a few runs list their atomics.
const CHEAP_POINTS_MAX: usize = 1500;
const DEAR_TRACES_MAX: u32 = 3;
/// No budget reaches further into a queue than this.
const QUEUED_MAX: usize = 50_000;

/// One run of the workload.
#[derive(Clone)]
pub(super) struct Trial {
    pub schedule: Schedule,
    pub faults: Vec<Fault>,
    pub tracing: Tracing,
    /// `None` if it is in no tree, as a random schedule.
    pub preemptions: Option<usize>,
}

impl Trial {
    pub const PLAIN: Trial = Trial {
        schedule: Schedule::PLAIN,
        faults: Vec::new(),
        tracing: Tracing::Atomics,
        preemptions: Some(0),
    };
}

struct Child {
    parent: Arc<Trial>,
    switch: Switch,
    preemptions: usize,
}

/// The lowest rank comes first, and a random number decides among equals.
type Queue<T> = BTreeMap<(u64, u64), T>;

pub(super) struct Frontier {
    rng: SimRng,
    /// The schedules with at most one preemption, and those with two.
    children: [Queue<Child>; PREEMPTIONS_MAX],
    /// How often each kind of switch or fault has been queued.
    repeats: BTreeMap<u64, u64>,
    faults: Queue<Trial>,
    all_faults: BTreeSet<Vec<Fault>>,
    /// The least number of preemptions among the schedules that were never queued.
    dropped_from: usize,
    plain_points: Option<usize>,
    dear_traces: u32,
    /// The number of schedules that were random, or had two preemptions.
    further: u64,
}

impl Frontier {
    pub fn new(seed: u64) -> Self {
        Frontier {
            rng: SimRng::new(seed, "frontier"),
            children: Default::default(),
            repeats: BTreeMap::new(),
            faults: Queue::new(),
            all_faults: BTreeSet::new(),
            dropped_from: PREEMPTIONS_MAX + 1,
            plain_points: None,
            dear_traces: 0,
            further: 0,
        }
    }

    /// Every schedule with at most this many preemptions has been run.
    pub fn exhausted(&self) -> Option<usize> {
        let queued = self.children.iter().flat_map(Queue::values);
        queued
            .map(|it| it.preemptions)
            .fold(self.dropped_from, usize::min)
            .checked_sub(1)
    }

    pub fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    pub fn has_schedules(&self, further_max: u64) -> bool {
        !self.children[0].is_empty() || self.further < further_max && self.plain_points != Some(0)
    }

    pub fn next_fault(&mut self) -> Option<Trial> {
        Some(self.faults.pop_first()?.1)
    }

    /// Unless it `is_early`, half of the schedules are random ones.
    pub fn next(&mut self, is_early: bool) -> Trial {
        let is_listed = if is_early && !self.children[0].is_empty() {
            // In a large store, one preemption hardly lets the workers get to their later jobs.
            self.preemptions_max() > 1 || self.rng.below(8) > 0
        } else {
            self.rng.below(2) == 0
        };
        let child = self
            .children
            .iter_mut()
            .filter(|_| is_listed)
            .find_map(Queue::pop_first);
        let Some((
            _,
            Child {
                parent,
                switch,
                preemptions,
            },
        )) = child
        else {
            self.further += 1;
            let nth = self.rng.below(2 * self.all_faults.len() as u64 + 1);
            return Trial {
                schedule: Schedule::Seed(self.rng.below(1 << 32)),
                faults: self
                    .all_faults
                    .iter()
                    .nth(nth as usize)
                    .cloned()
                    .unwrap_or_default(),
                tracing: Tracing::Nothing,
                preemptions: None,
            };
        };
        self.further += u64::from(preemptions > 1);
        let is_worth_a_trace = preemptions == 0 && self.dear_traces < DEAR_TRACES_MAX;
        self.dear_traces += u32::from(is_worth_a_trace);
        Trial {
            schedule: Schedule::Switches([parent.schedule.switches(), &[switch]].concat()),
            faults: parent.faults.clone(),
            tracing: if is_worth_a_trace {
                Tracing::Atomics
            } else {
                self.tracing(preemptions)
            },
            preemptions: Some(preemptions),
        }
    }

    fn tracing(&self, preemptions: usize) -> Tracing {
        if preemptions < self.preemptions_max() && self.plain_points <= Some(CHEAP_POINTS_MAX) {
            Tracing::Atomics
        } else {
            Tracing::Calls
        }
    }

    fn preemptions_max(&self) -> usize {
        if self.plain_points <= Some(CHEAP_POINTS_MAX) {
            PREEMPTIONS_MAX
        } else {
            1
        }
    }

    fn count(&mut self, kind: &[u64]) -> u64 {
        let count = self.repeats.entry(hash(kind)).or_default();
        std::mem::replace(count, *count + 1)
    }

    /// Queues the faults that no earlier run could meet. With the plain schedule, each is the root of a tree.
    pub fn add_faults(&mut self, trial: &Trial, run: &ProcessRun) {
        for (at, faults) in faults::by_operation(&run.ops) {
            if self.all_faults.insert(faults.clone()) {
                // Numbered files are alike, and before the first acknowledgement little can be lost.
                let (op, is_setup) = (&run.ops[at], u64::from(run.acks_before(at) == 0));
                let letters = op
                    .path
                    .bytes()
                    .filter(|it| !it.is_ascii_digit())
                    .map(u64::from);
                let rank = 2 * is_setup
                    + self.count(&Vec::from_iter(letters.chain([op.kind as u64, is_setup])));
                let root = Trial {
                    faults,
                    tracing: self.tracing(0),
                    ..Trial::PLAIN
                };
                // The plain schedule has no such operation, so this one is the likelier to show a bug.
                let own = (trial.schedule != Schedule::PLAIN).then(|| Trial {
                    schedule: trial.schedule.clone(),
                    tracing: Tracing::Nothing,
                    preemptions: None,
                    faults: root.faults.clone(),
                });
                for (rank, trial) in [rank, u64::MAX]
                    .into_iter()
                    .zip(own.into_iter().chain([root]))
                {
                    self.faults.insert((rank, self.rng.next_u64()), trial);
                }
            }
        }
    }

    /// Queues the children of a trial.
    pub fn extend(&mut self, trial: &Trial, run: &ProcessRun) {
        let (Some(preemptions), launched) = (trial.preemptions, &run.launched) else {
            return;
        };
        let points = &launched.points;
        self.plain_points.get_or_insert(points.len());
        if launched.lacks_points || launched.missed_switch.is_some() {
            self.drop_from(preemptions);
        } else if trial.tracing != Tracing::Atomics {
            self.drop_from(preemptions + 1);
        }
        let first = trial.schedule.switches().last().map_or(0, |last| {
            let at = points.iter().position(|it| it.switch_to(last.to) == *last);
            at.map_or(points.len(), |at| at + 1)
        });
        let parent = Arc::new(trial.clone());
        for (point, conflict) in points.iter().zip(conflicts::of(points)).skip(first) {
            for (to, is_preemption) in point.alternatives() {
                let preemptions = preemptions + usize::from(is_preemption);
                if preemptions > self.preemptions_max() {
                    self.drop_from(preemptions);
                } else {
                    let (parent, switch) = (parent.clone(), point.switch_to(to));
                    self.queue(
                        Child {
                            parent,
                            switch,
                            preemptions,
                        },
                        point.context,
                        conflict,
                    );
                }
            }
        }
    }

    fn queue(&mut self, child: Child, context: u64, conflict: Conflict) {
        let level = child.preemptions.saturating_sub(1);
        let has_fault = u64::from(!child.parent.faults.is_empty());
        let repeats = self.count(&[
            context,
            child.switch.from.into(),
            (child.switch.from == child.switch.to).into(),
            has_fault,
            level as u64,
            conflict as u64,
        ]);
        let rank = repeats
            + match conflict {
                _ if child.preemptions == 0 => 1,
                Conflict::LockOrder | Conflict::Sync => 0,
                Conflict::Call => 2,
                Conflict::Ahead => 3,
                Conflict::Behind => 6,
                // A load or store that is no switch point may still use the word.
                Conflict::None => 12,
            };
        let queue = &mut self.children[level];
        queue.insert((rank, self.rng.next_u64()), child);
        if queue.len() > QUEUED_MAX
            && let Some((_, last)) = queue.pop_last()
        {
            self.drop_from(last.preemptions);
        }
    }

    fn drop_from(&mut self, preemptions: usize) {
        self.dropped_from = self.dropped_from.min(preemptions);
    }
}
