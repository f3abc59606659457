//! Checks that a member of the engine does not keep more on its disk than its options allow.

use afterimage_engine::{Index, NodeId};

use super::World;
use super::machine::Machine;
use super::repair::engine;
use crate::engine::file_sizes::FileSizes;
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
        let problem = idle_member(machine).and_then(|it| wasted(&it, &setup));
        let waste = &mut machine.waste;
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

struct IdleMember {
    files: FileSizes,
    is_prepared: bool,
    covered: Index,
    applied: Index,
    is_leader: bool,
    may_pause_saves: bool,
}

fn idle_member(machine: &Machine) -> Option<IdleMember> {
    let status = engine(machine)
        .filter(|it| it.doubt().is_none() && !machine.task_queued.contains(&true))?
        .store_status();
    Some(IdleMember {
        files: FileSizes::read(&machine.disk)?,
        is_prepared: status.is_prepared,
        covered: status.snapshot_index,
        applied: machine.status.applied,
        is_leader: machine.status.leader,
        may_pause_saves: machine.waste.may_pause_saves,
    })
}

fn wasted(member: &IdleMember, setup: &NodeSetup) -> Option<String> {
    let files = &member.files;
    let unused = files
        .named("segment-")
        .skip(member.is_prepared.into())
        .chain(files.named("displaced-"))
        .next();
    if let Some((name, _)) = unused {
        return Some(name.clone());
    }
    if setup
        .limits
        .aside_bytes_max
        .is_some_and(|max| files.bytes_of("damaged-") > max.into())
    {
        return Some("more damaged files than `aside_bytes_max`".to_owned());
    }
    if member.may_pause_saves || files.named("snapshot-").next().is_some() {
        return None;
    }
    // `follow_space` promises the larger of the two. The sum leaves room for the padding of files.
    let allowed = setup
        .snapshot_bytes
        .saturating_add(2 * files.bytes_of("snapshot"));
    let (covered, trail) = (member.covered, files.log_upto(member.covered));
    if files.log_upto(member.applied).saturating_sub(trail) > allowed {
        return Some(format!(
            "more than `snapshot_bytes` of applied entries after its snapshot at {covered}"
        ));
    }
    // A leader keeps the entries that a follower needs.
    (trail > allowed && !member.is_leader)
        .then(|| format!("a trail of more than `snapshot_bytes` before its snapshot at {covered}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its segments begin at 1, 11 and 21. One fits into `snapshot_bytes`, and two do not.
    fn wastes(file: Option<&str>, change: fn(&mut IdleMember)) -> bool {
        let names = [1, 11, 21].map(|base| format!("log-{base:020}-{base:016x}.seg"));
        let names = names.into_iter().chain(file.map(str::to_owned));
        let mut member = IdleMember {
            files: FileSizes(names.map(|name| (name, 100)).collect()),
            is_prepared: false,
            covered: Index(0),
            applied: Index(19),
            is_leader: false,
            may_pause_saves: false,
        };
        change(&mut member);
        let mut setup = NodeSetup::server();
        (setup.snapshot_bytes, setup.limits.aside_bytes_max) = (100, Some(99));
        wasted(&member, &setup).is_some()
    }

    #[test]
    fn a_pause_of_the_saves_excuses_only_the_log() {
        assert!(!wastes(None, |_| {}));
        assert!(wastes(None, |it| it.applied = Index(20)));
        assert!(!wastes(None, |it| (it.applied, it.may_pause_saves) =
            (Index(20), true)));
        for file in ["segment-1.tmp", "displaced-1", "damaged-1"] {
            assert!(wastes(Some(file), |it| it.may_pause_saves = true), "{file}");
        }
        assert!(!wastes(Some("segment-1.tmp"), |it| it.is_prepared = true));
    }

    #[test]
    fn a_leader_may_keep_a_trail_but_must_save() {
        assert!(wastes(None, |it| it.covered = Index(20)));
        assert!(!wastes(None, |it| (it.covered, it.is_leader) = (Index(20), true)));
        assert!(wastes(None, |it| (it.applied, it.is_leader) = (Index(20), true)));
    }
}
