//! For each abstract state, the plan that reaches it soonest, and how often it was reached.

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::model::Plan;
use crate::model::reached::{BRANCH_PAIRS, BRANCHES, Moment, State};
use crate::rng::SimRng;

/// A state that takes longer to reach is not worth going on from.
const STEPS_MAX: usize = 40;
const AT_MS_MAX: u64 = 2500;
/// The best of so many random states is chosen.
const CANDIDATES: usize = 16;
/// The kinds of states that get a fixed share of the choices: a quarter and an eighth.
const FAVOURED: [u64; 3] = [BRANCHES, BRANCHES, BRANCH_PAIRS];
const FAVOURED_OF: u64 = 8;
/// About what a run costs after the moment from which it goes on.
const EVENTS_AFTER: u64 = 2000;

/// A resolved plan, and the hash of its text.
#[derive(Debug)]
pub(super) struct Entry {
    pub plan: Plan,
    pub name: u64,
}

impl Entry {
    pub fn new(plan: Plan) -> Self {
        let name = xxh3_64(plan.to_string().as_bytes());
        Entry { plan, name }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Way {
    pub entry: Arc<Entry>,
    pub moment: Moment,
    /// The state is a defensive branch, or a pair of them.
    pub is_to_a_branch: bool,
}

#[derive(Debug)]
struct Known {
    way: Way,
    /// The runs that reached it, and those that were to go on from it.
    visits: u64,
    /// The number of the first run that reached it. `None` once a stored plan has reached it.
    found_by: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Corpus {
    /// The place of each in `states`.
    places: BTreeMap<State, usize>,
    states: Vec<Known>,
    /// The places of those of each kind.
    kinds: BTreeMap<u64, Vec<usize>>,
}

impl Corpus {
    /// `run` is `None` for a stored plan.
    pub fn add(&mut self, run: Option<u64>, entry: Entry, states: &BTreeMap<State, Moment>) {
        let entry = Arc::new(entry);
        for (&state, &moment) in states {
            let way = || Way {
                entry: entry.clone(),
                moment,
                is_to_a_branch: FAVOURED.contains(&state.0),
            };
            if let Some(&place) = self.places.get(&state) {
                let known = &mut self.states[place];
                known.visits += 1;
                known.found_by = known.found_by.min(run);
                // A total order, so that searches which share a directory keep the same plan.
                if (moment.events, entry.name) < (known.way.moment.events, known.way.entry.name) {
                    known.way = way();
                }
            } else if moment.steps <= STEPS_MAX && moment.at_ms <= AT_MS_MAX {
                self.places.insert(state, self.states.len());
                self.kinds
                    .entry(state.0)
                    .or_default()
                    .push(self.states.len());
                self.states.push(Known {
                    way: way(),
                    visits: 1,
                    found_by: run,
                });
            }
        }
    }

    /// The way to a state that has had few visits and is soon reached. Each kind of event is as likely
    /// as any other, or those with the most states would get nearly all runs.
    pub fn choose(&mut self, rng: &mut SimRng) -> Option<Way> {
        let nth = rng.below(self.kinds.len().max(1) as u64) as usize;
        let favoured = FAVOURED.get(rng.below(FAVOURED_OF) as usize);
        let favoured = favoured.and_then(|kind| self.kinds.get(kind));
        let kind = favoured.or(self.kinds.values().nth(nth))?;
        let cost = |state: &Known| state.visits * (state.way.moment.events + EVENTS_AFTER);
        let candidates = (0..CANDIDATES).map(|_| *rng.pick(kind));
        let place = candidates.min_by_key(|place| cost(&self.states[*place]))?;
        self.states[place].visits += 1;
        Some(self.states[place].way.clone())
    }

    pub fn states(&self) -> u64 {
        self.states.len() as u64
    }

    /// The number of states that the runs from this one on have found, and no stored plan reaches.
    pub fn found_from(&self, run: u64) -> u64 {
        self.states
            .iter()
            .filter(|state| state.found_by >= Some(run))
            .count() as u64
    }

    /// The plans that are the best way to some state, by their names.
    pub fn plans(&self) -> BTreeMap<u64, &Plan> {
        let entries = self.states.iter().map(|state| &state.way.entry);
        entries.map(|entry| (entry.name, &entry.plan)).collect()
    }
}
