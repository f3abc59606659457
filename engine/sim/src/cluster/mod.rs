//! Runs a cluster of the engine's nodes. `hooks.rs` connects the other files to the simulator's run.

mod failed_reads;
mod forks;
mod hooks;
mod lag;
mod losses;
mod pieces;
mod remedies;
mod repair;
mod small_disks;
#[cfg(test)]
mod tests;
mod waste;

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_engine::repair::RepairEvent;
use afterimage_engine::{Index, NodeId};
use afterimage_sim::check::available::DEADLINE_TIMEOUTS;
use afterimage_sim::execute::protocol::ProtocolRun;
use afterimage_sim::execute::{Runner, world};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::{Heal, Plan, timeout_us};
use afterimage_sim::protocol::TASKS_MAX;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{RunMemory, RunOptions, TraceSink};
use afterimage_sim::verdict::Verdict;

use self::failed_reads::FailedReads;
use self::losses::Backup;
use self::pieces::SmallPieces;
use self::small_disks::SpaceNeed;
use self::waste::Waste;
use crate::check::EngineCheckers;
use crate::coverage;
use crate::limits::set_knobs;
use crate::node::{self, EngineFactory};

type EngineRun = ProtocolRun<EngineHooks>;

struct EngineHooks {
    /// It shares its state with the factory of the run.
    factory: EngineFactory,
    checks_causes: bool,
    members: Vec<MemberNotes>,
    /// Those of the call whose events are being recorded.
    repair_events: Vec<RepairEvent>,
    /// By the ID of their step.
    backups: BTreeMap<u32, Backup>,
    /// What members showed as kept when the operator accepted a loss, although part of it had no copy.
    outdated_outlooks: BTreeMap<NodeId, Index>,
    space_need: SpaceNeed,
}

/// What the simulator remembers of a node besides what it does of any member.
#[derive(Default)]
struct MemberNotes {
    /// It belongs to the disk, as the server's file `identity` does.
    founding: Founding,
    waste: Waste,
    /// For each background task: see `lag.rs`.
    lag_free_until_us: [u64; TASKS_MAX],
    /// The last `full` step has left the disk large enough to serve: see `capacity.rs`.
    has_enough_space: bool,
    small_pieces: SmallPieces,
    failed_reads: FailedReads,
}

/// What one of the first members is told at its start. A spare is never told the founders.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Founding {
    /// No open has succeeded yet.
    #[default]
    Founds,
    /// On an empty disk, the server learns the founders from its peers.
    KnowsFounders,
    /// It has lost its first disk, and learns the members from a leader's log.
    Joins,
}

impl EngineHooks {
    fn of(&self, id: NodeId) -> &MemberNotes {
        &self.members[id.0 as usize - 1]
    }

    fn of_mut(&mut self, id: NodeId) -> &mut MemberNotes {
        &mut self.members[id.0 as usize - 1]
    }
}

/// Carries out `plan` on this thread.
pub(crate) fn run_cluster(
    runner: &Runner,
    plan: &Plan,
    options: &RunOptions,
    sink: Option<&TraceSink>,
) -> RunReport {
    let _bug = options.mutant.and_then(MutantInfo::switch_on);
    let _knobs = set_knobs(&plan.node.limits);
    // `--unbounded` heals nobody, and checks safety alone.
    let must_serve = plan.cluster.heal != Heal::Nobody;
    let run = |checks_causes, sink: Option<&TraceSink>| {
        coverage::reset();
        let mut run = new_run(plan, options, checks_causes, runner.memory);
        run.world.limit_trace(sink);
        if must_serve {
            run.check_availability(DEADLINE_TIMEOUTS * timeout_us(plan));
        }
        if runner.collects_states() {
            run.collect_states();
        }
        world::run(&mut run);
        forks::go_on_outside_fault_model(&mut run);
        let mut report = run.report();
        if report.refusal.is_some() {
            return report;
        }
        if !must_serve {
            report.unchecked = vec!["availability", "convergence"];
        }
        coverage::add_to(report)
    };
    run(true, sink).or_harm(|| {
        // The second run counts only if it fails, so its text must not reach the sink before that.
        let discard: TraceSink = Arc::new(|_, _| {});
        let harm = run(false, sink.and(Some(&discard)));
        if matches!(harm.verdict, Verdict::Fail(_)) && harm.omitted_events() > 0 {
            return run(false, sink);
        }
        harm
    })
}

fn new_run(plan: &Plan, options: &RunOptions, checks_causes: bool, memory: RunMemory) -> EngineRun {
    let factory = EngineFactory::new(plan.node);
    let machines = plan.cluster.nodes + plan.cluster.spares;
    let hooks = EngineHooks {
        factory: factory.clone(),
        checks_causes,
        members: (0..machines).map(|_| MemberNotes::default()).collect(),
        repair_events: Vec::new(),
        backups: BTreeMap::new(),
        outdated_outlooks: BTreeMap::new(),
        space_need: SpaceNeed::default(),
    };
    let checkers = EngineCheckers::of_a_cluster(plan.cluster.election_ticks.into(), checks_causes);
    ProtocolRun::new(
        node::protocol(plan),
        Box::new(factory),
        hooks,
        checkers,
        plan,
        options,
        memory,
    )
}
