//! Checks that a member of the engine does not keep more on its disk than its options allow.

use std::path::Path;

use afterimage_engine::format::parse_segment_name;
use afterimage_engine::{Index, NodeId};

use super::World;
use super::machine::Machine;
use super::repair::engine;
use crate::engine::DIR;
use crate::model::{Finding, RuleId};
use crate::plan::NodeSetup;

/// An idle member has this many election timeouts to remove a file.
const TIMEOUTS_MAX: u32 = 3;

#[derive(Default)]
pub(super) struct Waste {
    problem: Option<String>,
    timeouts: u32,
    /// After a failed operation or a small disk, a member may pause its snapshots for long.
    may_pause_saves: bool,
}

impl Waste {
    pub fn restart_after_failure(&mut self) {
        (self.timeouts, self.may_pause_saves) = (0, true);
    }
}

impl World {
    /// Called once per election timeout of this member.
    pub(super) fn judge_waste(&mut self, node: NodeId) {
        let setup = self.plan.node;
        // With the default limits, no run writes enough.
        let is_limited = setup.limits.aside_bytes_max.is_some() || setup.snapshot_bytes < 1 << 20;
        let checks_causes = self.checks_causes;
        let machine = self.machine(node);
        machine.waste.may_pause_saves |= !machine.full_steps.is_empty();
        if !checks_causes || !(is_limited || machine.waste.may_pause_saves) {
            return;
        }
        let (problem, waste) = (wasted(machine, &setup), &mut machine.waste);
        waste.timeouts = if problem == waste.problem {
            waste.timeouts + 1
        } else {
            0
        };
        waste.problem.clone_from(&problem);
        if let Some(problem) = problem.filter(|_| waste.timeouts >= TIMEOUTS_MAX) {
            let detail = format!("n{node} is idle, and keeps {problem}");
            self.recorder
                .violate(Finding::of_node(node, RuleId::OptionsKept, detail));
        }
    }
}

fn wasted(machine: &Machine, setup: &NodeSetup) -> Option<String> {
    let engine = engine(machine)
        .filter(|it| it.doubt().is_none() && !machine.task_queued.contains(&true))?;
    let (status, fs) = (engine.store_status(), machine.disk.fork().boot());
    let mut files = Vec::new();
    for name in fs.list(Path::new(DIR)).ok()? {
        let bytes = fs
            .open(&Path::new(DIR).join(&name))
            .and_then(|it| it.len())
            .ok()?;
        files.push((name.into_string().ok()?, bytes));
    }
    files.sort();
    let named = |prefix: &'static str| {
        files
            .iter()
            .filter(move |(name, _)| name.starts_with(prefix))
    };
    let bytes_of = |prefix| named(prefix).map(|(_, bytes)| bytes).sum::<u64>();

    let unused = named("segment-")
        .skip(status.is_prepared.into())
        .chain(named("displaced-"))
        .next();
    if let Some((name, _)) = unused {
        return Some(name.clone());
    }
    if setup
        .limits
        .aside_bytes_max
        .is_some_and(|max| bytes_of("damaged-") > max.into())
    {
        return Some("more damaged files than `aside_bytes_max`".to_owned());
    }
    if machine.waste.may_pause_saves || named("snapshot-").next().is_some() {
        return None;
    }
    let log_upto = |last: Index| -> u64 {
        let ends_in_time =
            |next: &str| parse_segment_name(next).is_some_and(|it| it.0 <= last.next());
        let pairs = named("log-").zip(named("log-").skip(1));
        pairs
            .filter(|(_, next)| ends_in_time(&next.0))
            .map(|(file, _)| file.1)
            .sum()
    };
    // `follow_space` promises the larger of the two. The sum leaves room for the padding of files.
    let allowed = setup
        .snapshot_bytes
        .saturating_add(2 * bytes_of("snapshot"));
    let (covered, trail) = (status.snapshot_index, log_upto(status.snapshot_index));
    if log_upto(machine.status.applied).saturating_sub(trail) > allowed {
        return Some(format!(
            "more than `snapshot_bytes` of applied entries after its snapshot at {covered}"
        ));
    }
    // A leader keeps the entries that a follower needs.
    (trail > allowed && !machine.status.leader)
        .then(|| format!("a trail of more than `snapshot_bytes` before its snapshot at {covered}"))
}
