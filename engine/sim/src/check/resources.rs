//! Compares what a member of the engine keeps with what its options allow. `cluster/waste.rs` measures it.

use afterimage_engine::format::parse_segment_name;
use afterimage_engine::{Index, NodeId};
use afterimage_sim::plan::{Cluster, NodeSetup};
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use crate::check::on_disk::file_sizes::FileSizes;

/// At the end of a run, the members have this many election timeouts beyond the limit for converging.
const REST_TIMEOUTS: u64 = 20;
/// An idle member has this many election timeouts to remove a file.
const TIMEOUTS_MAX: u32 = 3;

/// What a member has wasted lately, and for how many election timeouts.
#[derive(Default)]
pub(crate) struct LastingWaste {
    problem: Option<String>,
    timeouts: u32,
}

impl LastingWaste {
    /// After a failed operation, the member has its whole time again.
    pub fn restart(&mut self) {
        self.timeouts = 0;
    }

    /// Called once per election timeout, with what [`wasted`] has found.
    pub fn check(&mut self, node: NodeId, problem: Option<String>) -> Option<Finding> {
        self.timeouts = if problem == self.problem {
            self.timeouts + 1
        } else {
            0
        };
        self.problem = problem;
        let problem = self.problem.as_ref()?;
        (self.timeouts >= TIMEOUTS_MAX).then(|| keeps(node, problem))
    }
}

/// The member still has this `problem`, although the cluster has been idle for so many election timeouts.
pub(crate) fn check_rest(node: NodeId, problem: &str, idle_timeouts: u64) -> Option<Finding> {
    (idle_timeouts >= REST_TIMEOUTS).then(|| keeps(node, problem))
}

fn keeps(node: NodeId, problem: &str) -> Finding {
    let detail = format!("n{node} is idle, and keeps {problem}");
    Finding::of_node(node, RuleId::OptionsKept, detail)
}

pub(crate) struct IdleMember {
    pub files: FileSizes,
    pub is_prepared: bool,
    pub covered: Index,
    pub applied: Index,
    pub is_leader: bool,
    /// It leads a member that is not healed, and may keep entries and a snapshot for that member.
    pub has_lagging_follower: bool,
    pub may_pause_saves: bool,
    pub deleted_open_files: Vec<String>,
    pub cached_bytes: u64,
    /// `None` if damage may have destroyed it.
    pub hint: Option<Index>,
}

/// What the member must not keep for long, even during the faults.
pub(crate) fn wasted(member: &IdleMember, setup: &NodeSetup) -> Option<String> {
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
        && let Some((newest, _)) = files.named("damaged-").last()
    {
        // The name tells the files of one repair from those of the next.
        return Some(format!(
            "more damaged files than `aside_bytes_max`, up to {newest}"
        ));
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

/// What a member must not keep once the faults and the load have ended.
pub(crate) fn wasted_at_rest(member: &IdleMember, cluster: &Cluster) -> Option<String> {
    let IdleMember {
        files,
        covered,
        applied,
        ..
    } = member;
    let is_unfinished = |name: &str| {
        let is_held = name == "reserve.tmp" || name.starts_with("segment-");
        name == "suspect" || (name.ends_with(".tmp") && !is_held)
    };
    if let Some((name, _)) = files.0.iter().find(|(name, _)| is_unfinished(name)) {
        return Some(name.clone());
    }
    let segments = Vec::from_iter(
        files
            .0
            .iter()
            .filter_map(|(name, _)| parse_segment_name(name)),
    );
    let trail_start = Index(covered.0.saturating_sub(cluster.trailing_entries));
    for &[(base, generation), (next_base, next_generation)] in segments.array_windows() {
        if base == next_base || generation > next_generation {
            return Some(format!("a replaced segment that begins at {next_base}"));
        }
        if next_base <= trail_start && !member.has_lagging_follower {
            return Some(format!(
                "more than `trailing_entries` before its snapshot at {covered}"
            ));
        }
    }
    if let Some(name) = member.deleted_open_files.first()
        && !member.has_lagging_follower
    {
        return Some(format!("a deleted file open, whose name was `{name}`"));
    }
    let every = cluster.commit_hint_every;
    let problems = [
        (
            files.bytes_of("reserve.tmp") > cluster.reserve_bytes,
            "a reserve above `reserve_bytes`",
        ),
        (
            files.bytes_of("segment-") > cluster.segment_bytes,
            "a preallocated segment above `segment_bytes`",
        ),
        (
            member.cached_bytes > cluster.cache_bytes,
            "a cache above `cache_bytes`",
        ),
        (
            applied.0.saturating_sub(covered.0) >= cluster.snapshot_every
                && !member.may_pause_saves,
            "`snapshot_every` entries without a snapshot",
        ),
        (
            every > 0
                && member
                    .hint
                    .is_some_and(|hint| applied.0.saturating_sub(hint.0) >= every),
            "a commit hint that is `commit_hint_every` behind",
        ),
    ];
    let (_, problem) = problems.into_iter().find(|(is_so, _)| *is_so)?;
    Some(problem.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its segments begin at 1, 11 and 21. One fits into `snapshot_bytes`, and two do not.
    fn member(file: Option<&str>, change: fn(&mut IdleMember)) -> IdleMember {
        let names = [1, 11, 21].map(|base| format!("log-{base:020}-{base:016x}.seg"));
        let names = names.into_iter().chain(file.map(str::to_owned));
        let mut member = IdleMember {
            files: FileSizes(names.map(|name| (name, 100)).collect()),
            is_prepared: false,
            covered: Index(0),
            applied: Index(19),
            is_leader: false,
            may_pause_saves: false,
            has_lagging_follower: false,
            deleted_open_files: Vec::new(),
            cached_bytes: 0,
            hint: None,
        };
        change(&mut member);
        member
    }

    fn wastes(file: Option<&str>, change: fn(&mut IdleMember)) -> bool {
        let mut setup = NodeSetup::server();
        (setup.snapshot_bytes, setup.limits.aside_bytes_max) = (100, Some(99));
        wasted(&member(file, change), &setup).is_some()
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
    fn the_files_of_each_repair_have_their_own_time() {
        let mut setup = NodeSetup::server();
        setup.limits.aside_bytes_max = Some(99);
        let fails = |repairs: &[u32]| {
            let mut lasting = LastingWaste::default();
            repairs.iter().any(|repair| {
                let member = member(Some(&format!("damaged-{repair}")), |_| {});
                lasting.check(NodeId(1), wasted(&member, &setup)).is_some()
            })
        };
        assert!(!fails(&[1, 2, 3, 4]));
        assert!(fails(&[1, 2, 2, 2, 2]));
    }

    #[test]
    fn at_rest_each_option_is_a_bound() {
        let cluster = Cluster {
            segment_bytes: 99,
            reserve_bytes: 99,
            cache_bytes: 5,
            trailing_entries: 2,
            snapshot_every: 20,
            commit_hint_every: 4,
            ..Cluster::default()
        };
        let wastes = |file, change: fn(&mut IdleMember)| {
            wasted_at_rest(&member(file, change), &cluster).is_some()
        };
        let replaced = format!("log-{:020}-{:016x}.seg", 25, 12);
        for file in [
            "suspect",
            "snapshot-1.tmp",
            "reserve.tmp",
            "segment-1.tmp",
            &replaced,
        ] {
            assert!(wastes(Some(file), |_| {}), "{file}");
        }
        assert!(!wastes(None, |it| it.covered = Index(12)));
        assert!(wastes(None, |it| it.covered = Index(13)));
        assert!(!wastes(None, |it| (it.covered, it.has_lagging_follower) =
            (Index(13), true)));
        assert!(wastes(None, |it| it.applied = Index(20)));
        assert!(!wastes(None, |it| (it.applied, it.may_pause_saves) =
            (Index(20), true)));
        assert!(!wastes(None, |it| it.hint = Some(Index(16))));
        assert!(wastes(None, |it| it.hint = Some(Index(15))));
        assert!(wastes(None, |it| it.cached_bytes = 6));
        let leaks = member(None, |it| it.deleted_open_files.push("snapshot".to_owned()));
        let problem = wasted_at_rest(&leaks, &cluster);
        assert!(problem.is_some_and(|text| text.contains("`snapshot`")));
    }

    #[test]
    fn a_leader_may_keep_a_trail_but_must_save() {
        assert!(wastes(None, |it| it.covered = Index(20)));
        assert!(!wastes(None, |it| (it.covered, it.is_leader) = (Index(20), true)));
        assert!(wastes(None, |it| (it.applied, it.is_leader) = (Index(20), true)));
    }
}
