//! Decides which plans and steps have a meaning for the programs of a cluster file.

use afterimage_disk::disk::{AgeLimits, DamageKind};
use afterimage_sim::plan::{Action, Loss, Plan};
use afterimage_sim::run::RunOptions;

use crate::file::ClusterFile;

/// The keys of a plan's sections that have a meaning for programs.
const SETTINGS: &[&str] = &[
    "nodes",
    "duration_ms",
    "latency_us",
    "loss",
    "duplicate",
    "reorder",
    "reorder_us_max",
    "corrupt",
    "uneven",
    "bandwidth",
    "op_us",
    "sync_us",
    "profile",
];
/// Those that have a meaning for adapters too.
const ADAPTER_SETTINGS: &[&str] = &["clients", "keys", "reads"];

/// Why the cluster can't run the plan.
pub(super) fn misfit(cluster: &ClusterFile, plan: &Plan, options: &RunOptions) -> Option<String> {
    let nodes = cluster.nodes();
    if plan.cluster.nodes != nodes {
        Some(format!(
            "the plan needs `cluster nodes={nodes}` for this cluster"
        ))
    } else if options.mutant.is_some() || plan.configures_engine() {
        Some(
            "seeded bugs and the sections `node` and `limits` have no meaning for programs"
                .to_owned(),
        )
    } else if plan.external.write_back && AgeLimits::of(&plan.disk.profile).is_none() {
        Some(
            "`write_back` needs the profile of a filesystem, such as `disk profile=ext4-ordered`"
                .to_owned(),
        )
    } else if cluster.adapters.is_some() && plan.workload.clients == 0 {
        Some("the plan needs an adapter, but has `workload clients=0`".to_owned())
    } else if let Some(name) = plan.steps.iter().find_map(|step| match &step.action {
        Action::Act { name, .. } if cluster.runbook.action(name).is_none() => Some(name),
        _ => None,
    }) {
        Some(format!("the cluster file has no action `{name}`"))
    } else if let Some(count) = plan.steps.iter().find_map(|step| match step.action {
        Action::Flood { count, .. } if count > cluster.concurrency() => Some(count),
        _ => None,
    }) {
        Some(format!(
            "the plan's `flood` needs adapters with `concurrency = {count}` in [workload]"
        ))
    } else {
        let of_adapters = cluster.adapters.as_ref().map(|_| ADAPTER_SETTINGS);
        let known = [SETTINGS, of_adapters.unwrap_or_default()].concat();
        let setting = plan.other_setting(&known)?;
        Some(format!(
            "the plan's `{setting}` has no meaning for programs"
        ))
    }
}

/// A program's reads do not reach the simulated disk, and the world does not know what its files mean.
pub(super) fn why_skipped(action: &Action) -> Option<&'static str> {
    let can_take = match action {
        Action::Fail { trigger, .. } => {
            !trigger.fault.is_latent() && trigger.pattern.kind.is_none_or(|kind| kind.mutates())
        }
        Action::Damage { damage, .. } => damage.kind == DamageKind::Rot,
        Action::LoseData { loss, .. } => *loss == Loss::Wipe,
        Action::Evict { .. } | Action::Ask { .. } | Action::LoseDisk { .. } => false,
        Action::Partition { .. }
        | Action::Crash { .. }
        | Action::Kill { .. }
        | Action::Reset { .. }
        | Action::KillAfter { .. }
        | Action::CrashOnAck { .. }
        | Action::Stall { .. }
        | Action::Preempt { .. }
        | Action::Flood { .. }
        | Action::Act { .. }
        | Action::Upgrade { .. }
        | Action::Full { .. }
        | Action::Slow { .. }
        | Action::Filter { .. }
        | Action::Mend { .. }
        | Action::Await { .. }
        | Action::Heal
        | Action::Pause { .. }
        | Action::Jump { .. }
        | Action::Store(_) => true,
    };
    (!can_take).then_some("it has no meaning for programs")
}
