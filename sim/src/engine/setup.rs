//! How the engine's nodes are set up in a run, beyond the settings of its plan. `Plan` and `Start`
//! are released and can't say that, so it follows from the scenario and the seed, as latencies do.

use std::cell::Cell;

use crate::mutants::MutantInfo;
use crate::plan::generate::{SERVING, SWARM, has_slow_machine};
use crate::plan::{NamedPlan, Plan};
use crate::world::timeout_us;

thread_local! {
    static CURRENT: Cell<Setup> = const { Cell::new(Setup::USUAL) };
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    /// Without it, the nodes are those of `Node::open`, and need not serve during the faults.
    pub keeps_serving: bool,
    /// For `NodeBuilder::follow_space`, which is called together with `keep_serving`.
    pub snapshot_bytes: u64,
    /// If set, the state machine runs beside the node, as in the server, with this backlog.
    pub backlog_max: Option<u64>,
    /// The time that the state machine takes for a command.
    pub apply_us: u64,
}

impl Setup {
    const USUAL: Setup = Setup {
        keeps_serving: true,
        snapshot_bytes: 256 << 20,
        backlog_max: None,
        apply_us: 0,
    };

    pub fn of(plan: &Plan, mutant: Option<&MutantInfo>) -> Setup {
        let lending = |backlog_max| Setup {
            backlog_max: Some(backlog_max),
            ..Setup::USUAL
        };
        let plain = Setup {
            keeps_serving: false,
            ..Setup::USUAL
        };
        match (plan.scenario.as_str(), plan.seed % 8) {
            _ if mutant.is_some_and(MutantInfo::has_plain_nodes) => plain,
            (SERVING, _) if has_slow_machine(plan.seed) => Setup {
                apply_us: timeout_us(plan) / 10,
                ..lending(10_000)
            },
            (SERVING, _) | (SWARM, 3 | 5) => lending(16),
            (SWARM, 1) => Setup {
                snapshot_bytes: 4096,
                ..Setup::USUAL
            },
            (SWARM, 7) => plain,
            // Their steps wait for the messages of that protocol, and their traces pin it.
            (name, _) if NamedPlan::story(name).is_some() => plain,
            _ => Setup::USUAL,
        }
    }

    /// Each run has its own thread.
    pub fn current() -> Setup {
        CURRENT.get()
    }

    pub fn make_current(self) {
        CURRENT.set(self);
    }
}
