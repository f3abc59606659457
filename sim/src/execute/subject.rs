//! What a runner tests, and how many runs it can afford for that.

use crate::model::programs::ProgramCluster;
use crate::model::protocol::Protocol;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Subject {
    /// The engine, or a user's protocol.
    Protocol(&'static Protocol),
    Programs(&'static ProgramCluster),
}

/// The numbers of further runs that a failure gets. They are counts and not times, so that a report
/// is the same every time.
#[derive(Debug)]
pub struct Budgets {
    /// For shrinking the first failure of each kind in a campaign.
    pub shrink_first: u64,
    /// For shrinking each later failure of that kind.
    pub shrink_later: u64,
    /// For a command whose only job is to shrink.
    pub shrink_alone: u64,
    /// For finding a plan that meets the expectations of a seed file again.
    pub renew: u64,
    /// For shrinking that plan.
    pub shrink_renewed: u64,
    /// A cause is named only if the plan passes without its hazard with this many seeds.
    pub(crate) timings: u64,
    pub(crate) strategies: Strategies,
}

/// Which ways to make a plan smaller are worth their runs.
#[derive(Debug, Clone, Copy)]
pub enum Strategies {
    All,
    /// Only the ways that remove much at once, for runs that take seconds.
    Coarse,
}

/// A run of a protocol takes milliseconds.
const OF_PROTOCOLS: Budgets = Budgets {
    shrink_first: 200,
    shrink_later: 40,
    shrink_alone: 2000,
    renew: 5000,
    shrink_renewed: 500,
    timings: 8,
    strategies: Strategies::All,
};

/// A run of real programs takes seconds.
const OF_PROGRAMS: Budgets = Budgets {
    shrink_first: 30,
    shrink_later: 4,
    shrink_alone: 100,
    renew: 100,
    shrink_renewed: 30,
    timings: 3,
    strategies: Strategies::Coarse,
};

/// This many runs at the start of a campaign of a user's protocol are repeated.
const REPEATED_RUNS: u64 = 2;
/// Of real programs, the first run and then one in so many is repeated.
const RUNS_PER_SAMPLE: u64 = 16;

impl Subject {
    pub fn budgets(self) -> &'static Budgets {
        match self {
            Subject::Protocol(_) => &OF_PROTOCOLS,
            Subject::Programs(_) => &OF_PROGRAMS,
        }
    }

    /// Whether a campaign repeats its run with this number to check for determinism.
    pub fn is_sample(self, number: u64) -> bool {
        match self {
            Subject::Protocol(protocol) => protocol.is_foreign && number < REPEATED_RUNS,
            Subject::Programs(_) => number.is_multiple_of(RUNS_PER_SAMPLE),
        }
    }
}
