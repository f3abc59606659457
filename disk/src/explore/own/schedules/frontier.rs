//! The schedules and faults that the workload has yet to get.
//!
//! As in CHESS (Musuvathi and Qadeer, PLDI 2007), the schedules form a tree: a child adds one switch after
//! the last one of its parent. Those with at most one preemption come first, and the choice of the next
//! thread after a wait is free. A real store has too many even of those, so a switch at a place in the code
//! that has had none comes before a second one at any place. Beyond one preemption, the search is guided
//! by the `orders` that its runs have reached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::conflicts::{self, Conflict};
use super::holds;
use super::orders::{Novelty, Orders};
use crate::explore::own::faults::{self, Fault};
use crate::explore::own::launcher::{SwitchPoint, Tracing};
use crate::explore::own::process::ProcessRun;
use crate::explore::own::schedule::{Schedule, Switch};
use crate::rng::{SimRng, hash};

const PREEMPTIONS_MAX: usize = 2;
/// If the plain schedule has more switch points than these, only a few runs list their atomics.
const CHEAP_POINTS_MAX: usize = 1500;
/// With at most so many, guided schedules may have more preemptions.
const FEW_POINTS_MAX: usize = 400;
const GUIDED_PREEMPTIONS_MAX: usize = 4;
/// The switches of a race are close together, so a guided one is at one of the next likely places.
const GUIDED_PLACES_MAX: u64 = 12;
/// A race with a timer takes more switches, so such a store gets this many times the further schedules.
const TIMER_FACTOR: u64 = 3;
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

#[derive(Clone, Copy, PartialEq)]
enum Tier {
    /// At most one preemption.
    Single,
    /// The same, and it holds back a thread.
    Hold,
    /// A further switch in a run with a new order.
    Guided,
    /// The others with two preemptions.
    Double,
}

/// The lowest rank comes first, and a random number decides among equals.
type Queue<T> = BTreeMap<(u64, u64), T>;

pub(super) struct Frontier {
    rng: SimRng,
    /// By their `Tier`.
    children: [Queue<Child>; 4],
    orders: Orders,
    /// How often each kind of switch or fault has been queued.
    repeats: BTreeMap<u64, u64>,
    faults: Queue<Trial>,
    all_faults: BTreeSet<Vec<Fault>>,
    /// The least number of preemptions among the schedules that were never queued.
    dropped_from: usize,
    plain_points: Option<usize>,
    dear_traces: u32,
    /// The number of schedules that were random, or had several preemptions, and its usual limit.
    further: u64,
    further_max: u64,
    /// The number of schedules that were taken from the queues.
    listed: u64,
    has_short_timer: bool,
}

impl Frontier {
    pub fn new(seed: u64, further_max: u64) -> Self {
        Frontier {
            rng: SimRng::new(seed, "frontier"),
            children: Default::default(),
            orders: Orders::default(),
            repeats: BTreeMap::new(),
            faults: Queue::new(),
            all_faults: BTreeSet::new(),
            dropped_from: PREEMPTIONS_MAX + 1,
            plain_points: None,
            dear_traces: 0,
            further: 0,
            further_max,
            listed: 0,
            has_short_timer: false,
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

    pub fn has_schedules(&self) -> bool {
        self.has_first_schedules()
            || self.further < self.further_max && self.plain_points != Some(0)
            || self.has_extra_schedules()
    }

    fn has(&self, tier: Tier) -> bool {
        !self.children[tier as usize].is_empty()
    }

    fn has_first_schedules(&self) -> bool {
        self.has(Tier::Single) || self.has(Tier::Hold)
    }

    fn has_extra_schedules(&self) -> bool {
        self.has_short_timer
            && self.has(Tier::Guided)
            && (self.further_max..TIMER_FACTOR * self.further_max).contains(&self.further)
    }

    pub fn next_fault(&mut self) -> Option<Trial> {
        Some(self.faults.pop_first()?.1)
    }

    fn next_child(&mut self) -> Option<Child> {
        self.listed += 1;
        // One preemption hardly lets the workers of a large store get to their jobs, but a hold does.
        let hold_one_in = if self.is_cheap() { 3 } else { 2 };
        let mut tiers = [Tier::Single, Tier::Hold, Tier::Guided, Tier::Double];
        if self.listed.is_multiple_of(hold_one_in) {
            tiers.swap(0, 1);
        }
        if self.listed.is_multiple_of(4) && !self.has_extra_schedules() {
            tiers.swap(2, 3);
        }
        let first = |tier: Tier| self.children[tier as usize].pop_first();
        Some(tiers.into_iter().find_map(first)?.1)
    }

    /// Unless it `is_early`, half of the schedules are random ones.
    pub fn next(&mut self, is_early: bool) -> Trial {
        let is_listed = if is_early && self.has_first_schedules() {
            self.is_cheap() || self.rng.below(8) > 0
        } else {
            self.has_extra_schedules() || self.rng.below(2) == 0
        };
        let child = is_listed.then(|| self.next_child()).flatten();
        let Some(Child {
            parent,
            switch,
            preemptions,
        }) = child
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
        if preemptions < self.guided_preemptions_max() && self.is_cheap() {
            Tracing::Atomics
        } else {
            Tracing::Calls
        }
    }

    fn is_cheap(&self) -> bool {
        self.plain_points <= Some(CHEAP_POINTS_MAX)
    }

    fn preemptions_max(&self) -> usize {
        if self.is_cheap() { PREEMPTIONS_MAX } else { 1 }
    }

    fn guided_preemptions_max(&self) -> usize {
        if self.plain_points <= Some(FEW_POINTS_MAX) {
            GUIDED_PREEMPTIONS_MAX
        } else {
            self.preemptions_max()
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

    /// Queues the children of a trial. `digest`: that of its file calls.
    pub fn extend(&mut self, trial: &Trial, run: &ProcessRun, digest: u64) {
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
        self.has_short_timer |= launched.has_short_timer;
        // Otherwise a hold is the same as a switch to the other thread.
        let wants_holds =
            launched.threads.len() > 2 || self.has_short_timer || launched.has_yielded;
        let novelty = if trial.tracing == Tracing::Atomics && self.is_cheap() {
            self.orders.add(points, digest)
        } else {
            Novelty::Known
        };
        if novelty == Novelty::Known && preemptions > self.preemptions_max() {
            return;
        }
        let penalties = (wants_holds && preemptions == 0).then(|| holds::penalties(points));
        let (parent, mut places) = (Arc::new(trial.clone()), 0);
        for (at, conflict) in conflicts::of(points).into_iter().enumerate().skip(first) {
            let point = &points[at];
            let is_likely = conflict.is_likely();
            let guided_rank = match novelty {
                _ if !is_likely || places >= GUIDED_PLACES_MAX => None,
                Novelty::NewPair => Some(places),
                Novelty::NewCombination => Some(places + 3),
                Novelty::Known => None,
            };
            let hold = (wants_holds && is_likely && point.may_hold).then_some((point.thread, true));
            for (to, is_preemption) in point.alternatives().chain(hold) {
                let child = Child {
                    parent: parent.clone(),
                    switch: point.switch_to(to),
                    preemptions: preemptions + usize::from(is_preemption),
                };
                if let Some(penalties) = &penalties
                    && hold == Some((to, true))
                {
                    self.queue_hold(child, point, penalties[at]);
                } else if let Some(rank) = guided_rank
                    && (2..=self.guided_preemptions_max()).contains(&child.preemptions)
                {
                    self.insert(Tier::Guided, rank + child.preemptions as u64, child);
                } else if child.preemptions > self.preemptions_max() {
                    self.drop_from(child.preemptions);
                } else {
                    self.queue(child, point.context, conflict);
                }
            }
            places += u64::from(is_likely);
        }
    }

    /// The threads take turns, so that the long jobs of a worker do not crowd out a client's few places.
    fn queue_hold(&mut self, child: Child, point: &SwitchPoint, penalty: u64) {
        let has_fault = u64::from(!child.parent.faults.is_empty());
        let repeats = self.count(&[point.context, penalty, has_fault]);
        let class = repeats * holds::PENALTIES + penalty;
        let turn = self.count(&[Tier::Hold as u64, class, point.thread.into(), has_fault]);
        self.insert(Tier::Hold, class << 32 | turn, child);
    }

    fn queue(&mut self, child: Child, context: u64, conflict: Conflict) {
        let tier = if child.preemptions > 1 {
            Tier::Double
        } else {
            Tier::Single
        };
        let has_fault = u64::from(!child.parent.faults.is_empty());
        let repeats = self.count(&[
            context,
            child.switch.from.into(),
            (child.switch.from == child.switch.to).into(),
            has_fault,
            tier as u64,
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
        self.insert(tier, rank, child);
    }

    fn insert(&mut self, tier: Tier, rank: u64, child: Child) {
        let queue = &mut self.children[tier as usize];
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
