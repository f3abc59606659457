//! Picks the next thread: by a list of switches, or at random after PCT (Burckhardt et al., ASPLOS
//! 2010). There, the thread of the highest priority runs, and at a few steps its priority drops. PCT
//! needs the length of the run to place those steps; we draw their frequency instead.

use afterimage_disk::explore::launcher::{Schedule, Switch, SwitchPoint};
use afterimage_disk::rng::SimRng;

use super::scheduler::{Id, Step, Wait};

/// Each seed drops a priority at one in so many steps.
const CHANGE_ONE_IN: [u64; 5] = [3, 6, 16, 50, 200];
/// The same for atomics, up to a number of times in each run.
const ATOMIC_CHANGE_ONE_IN: [u64; 6] = [10, 50, 300, 3000, 50_000, 1 << 30];
const ATOMIC_CHANGES_MAX: u64 = 50;
const STALLS_MAX: u64 = 3;
/// One seed in so many has spurious wake-ups: at one wait in so many, up to a number of times.
const WAKES_ONE_IN: u64 = 3;
const WAKES_MAX: u64 = 3;
/// Allocated at once, so that the heap of the store's threads is the same with either strategy.
pub(super) const THREADS_EXPECTED: usize = 1024;

pub(super) struct Choice<'a> {
    pub me: Id,
    /// The number of this step among those of `me`.
    pub nth: u64,
    /// The number of this atomic since that step, or 0.
    pub atomic: u32,
    pub step: Step,
    /// The next thread of the plain schedule.
    pub plain: Id,
    pub can_run: &'a dyn Fn(Id) -> bool,
    /// Whether a thread is held back. To choose it is to release it.
    pub is_held: &'a dyn Fn(Id) -> bool,
    /// Whether a thread's timer ends soon. To choose it is to *stall* all others until then.
    pub is_due_soon: &'a dyn Fn(Id) -> bool,
    /// Whether `me` can be held back while the others go on. That is written as a switch to itself.
    pub may_hold: bool,
}

impl Choice<'_> {
    /// A thread that begins to wait on a futex without a timeout may also go on itself, which is a
    /// spurious wake-up.
    fn allows(&self, id: Id) -> bool {
        if id == self.plain {
            return self.may_hold;
        }
        (self.can_run)(id)
            || (self.is_held)(id)
            || (self.is_due_soon)(id)
            || id == self.me && matches!(self.step, Step::Wait(Wait::Futex { .. }, None))
    }

    /// `SwitchPoint::free` and `SwitchPoint::preempting`. A choice at a yield is not free, or a loop that
    /// yields would have endless schedules without a preemption.
    pub fn alternatives(&self, threads: usize) -> [u64; 2] {
        let (mut masks, has_stopped) = ([0; 2], !(self.can_run)(self.me));
        for id in 0..threads.min(SwitchPoint::THREADS_MAX) {
            if id != self.plain && self.allows(id) {
                masks[usize::from(!(has_stopped && (self.can_run)(id)))] |= 1 << id;
            }
        }
        masks
    }
}

pub(super) enum Strategy {
    /// Sorted.
    Listed(Vec<Switch>),
    Drawn(Box<Priorities>),
}

pub(super) struct Priorities {
    rng: SimRng,
    /// The highest first.
    order: Vec<Id>,
    change_one_in: u64,
    atomic_change_one_in: u64,
    atomic_changes_left: u64,
    stalls_left: u64,
    wakes: SimRng,
    wakes_left: u64,
    /// At the end of a time slice, the thread may go on once. It is dear if that thread spins.
    has_long_slice: bool,
}

impl Strategy {
    pub fn new(schedule: Schedule) -> Self {
        match schedule {
            Schedule::Switches(mut switches) => {
                switches.sort_unstable();
                Strategy::Listed(switches)
            }
            Schedule::Seed(seed) => {
                let mut rng = SimRng::new(seed, "schedule");
                let mut wakes = SimRng::new(seed, "wake-ups");
                Strategy::Drawn(Box::new(Priorities {
                    change_one_in: *rng.pick(&CHANGE_ONE_IN),
                    atomic_change_one_in: *rng.pick(&ATOMIC_CHANGE_ONE_IN),
                    atomic_changes_left: ATOMIC_CHANGES_MAX,
                    stalls_left: rng.below(STALLS_MAX + 1),
                    has_long_slice: rng.below(8) == 0,
                    wakes_left: WAKES_MAX * u64::from(wakes.below(WAKES_ONE_IN) == 0),
                    wakes,
                    order: Vec::with_capacity(THREADS_EXPECTED),
                    rng,
                }))
            }
        }
    }

    pub fn add(&mut self, id: Id) {
        if let Strategy::Drawn(it) = self {
            let place = it.rng.below(it.order.len() as u64 + 1);
            it.order.insert(place as usize, id);
        }
    }

    pub fn listed(&self) -> &[Switch] {
        match self {
            Strategy::Listed(switches) => switches,
            Strategy::Drawn(_) => &[],
        }
    }

    /// The first atomic after `passed` at which the thread may have to give way, before its next step.
    pub fn next_atomic(&mut self, me: Id, step: u64, passed: u32) -> Option<u32> {
        match self {
            Strategy::Listed(switches) => {
                let from = me as u32 + 1;
                let next =
                    switches.get(switches.partition_point(|it| {
                        (it.from, it.step, it.atomic) <= (from, step, passed)
                    }))?;
                ((next.from, next.step) == (from, step)).then_some(next.atomic)
            }
            Strategy::Drawn(it) => (it.atomic_changes_left > 0 && it.order.len() > 1)
                .then(|| passed + 1 + it.rng.below(2 * it.atomic_change_one_in) as u32),
        }
    }

    /// Whether a wait on a futex, which a thread begins with this step, ends at once.
    pub fn wakes_spuriously(&mut self, wake: Switch) -> bool {
        match self {
            Strategy::Listed(switches) => switches.binary_search(&wake).is_ok(),
            Strategy::Drawn(it) => {
                let wakes = it.wakes_left > 0 && it.wakes.below(WAKES_ONE_IN) == 0;
                it.wakes_left -= u64::from(wakes);
                wakes
            }
        }
    }

    /// `None` keeps to the plain schedule.
    pub fn choose(&mut self, choice: &Choice) -> Option<Id> {
        match self {
            Strategy::Drawn(priorities) => {
                priorities.choose(choice).filter(|id| *id != choice.plain)
            }
            Strategy::Listed(switches) => {
                let now = (choice.me as u32 + 1, choice.nth, choice.atomic);
                let found = switches.binary_search_by_key(&now, |it| (it.from, it.step, it.atomic));
                let to = (found.ok()).and_then(|at| (switches[at].to as usize).checked_sub(1));
                // Shrinking may have removed the switch that made this one possible.
                to.filter(|id| choice.allows(*id))
            }
        }
    }
}

impl Priorities {
    fn choose(&mut self, choice: &Choice) -> Option<Id> {
        let own = self.order.iter().position(|id| *id == choice.me)?;
        self.atomic_changes_left = self
            .atomic_changes_left
            .saturating_sub((choice.atomic > 0).into());
        let changes = choice.atomic > 0 || self.rng.below(self.change_one_in) == 0;
        if choice.step == Step::End {
            self.order.remove(own);
        } else if choice.step == Step::SliceEnd
            && choice.plain != choice.me
            && std::mem::take(&mut self.has_long_slice)
        {
            return Some(choice.me);
        } else if changes || matches!(choice.step, Step::Yield | Step::SliceEnd) {
            self.order[own..].rotate_left(1);
        }
        if changes
            && self.stalls_left > 0
            && self.rng.below(3) == 0
            && let Some(due) = self.order.iter().position(|id| (choice.is_due_soon)(*id))
        {
            self.stalls_left -= 1;
            self.order[..=due].rotate_right(1);
            return Some(self.order[0]);
        }
        self.order.iter().copied().find(|id| (choice.can_run)(*id))
    }
}
