//! Picks the next thread: by a list of switches, or at random after PCT (Burckhardt et al., ASPLOS
//! 2010). There, the thread of the highest priority runs, and at a few steps its priority drops. PCT
//! needs the length of the run to place those steps; we draw their frequency instead.

use afterimage_disk::__private::{Schedule, Switch};
use afterimage_disk::rng::SimRng;

use super::scheduler::{Id, Step};

/// Each seed drops a priority at one in so many steps.
const CHANGE_ONE_IN: [u64; 5] = [3, 6, 16, 50, 200];
const STALLS_MAX: u64 = 3;
/// Allocated at once, so that the heap of the store's threads is the same with either strategy.
const THREADS_EXPECTED: usize = 1024;

pub(super) struct Choice<'a> {
    pub me: Id,
    /// The number of this step among those of `me`.
    pub nth: u64,
    pub step: Step,
    /// The next thread of the plain schedule.
    pub plain: Id,
    pub can_run: &'a dyn Fn(Id) -> bool,
    /// Whether a thread's timer ends soon. To choose it is to *stall* all others until then.
    pub is_due_soon: &'a dyn Fn(Id) -> bool,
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
    stalls_left: u64,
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
                Strategy::Drawn(Box::new(Priorities {
                    change_one_in: *rng.pick(&CHANGE_ONE_IN),
                    stalls_left: rng.below(STALLS_MAX + 1),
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

    pub fn choose(&mut self, choice: &Choice) -> Id {
        let chosen = match self {
            Strategy::Drawn(priorities) => priorities.choose(choice),
            Strategy::Listed(switches) => {
                let now = (choice.me as u32 + 1, choice.nth);
                let found = switches.binary_search_by_key(&now, |it| (it.from, it.step));
                let to = (found.ok()).and_then(|at| (switches[at].to as usize).checked_sub(1));
                // Shrinking may have removed the switch that made this one possible.
                to.filter(|id| (choice.can_run)(*id) || (choice.is_due_soon)(*id))
            }
        };
        chosen.unwrap_or(choice.plain)
    }
}

impl Priorities {
    fn choose(&mut self, choice: &Choice) -> Option<Id> {
        let own = self.order.iter().position(|id| *id == choice.me)?;
        let changes = self.rng.below(self.change_one_in) == 0;
        if choice.step == Step::End {
            self.order.remove(own);
        } else if changes || choice.step == Step::Yield {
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
