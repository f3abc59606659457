//! Generates the plans for real programs, of which a campaign can afford only hundreds.
//!
//! A plan is a few *episodes*. Those in the table of `sequence.rs` aim their faults at one kind of mistake, and a
//! burst combines any faults. Each then waits until writes succeed again, and leaves the clients time to read what
//! has survived. Nothing here knows the program.

mod clocks;
mod disks;
mod episodes;
mod lasting;
mod network;
mod operations;
mod power_cuts;
mod processes;
pub mod requests;
mod sequence;
mod series;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use afterimage_disk::disk::{AgeLimits, Profile};
use afterimage_disk::rng::{Ratio, SimRng};
use afterimage_history::{Collection, DataModel};
use afterimage_sim::generate::ratio;
use afterimage_sim::generate::script::{OUTAGE_MS_MAX, Slowdown};
use afterimage_sim::plan::{ExternalSetup, NodeSetup, Plan};

use self::episodes::Episodes;
use self::operations::DAMAGE_EPISODES;
use self::sequence::EPISODES;
use crate::file::ClusterFile;
use crate::model::Fault;

/// One plan in so many attacks what the first start has left unsynced.
const UNSYNCED_START_EVERY: u64 = 5;
/// The length of a plan for a cluster that allows no faults.
const CALM_MS: u64 = 5000;

/// The plan has neither a scenario nor the text of its file.
pub fn plan_of_seed(cluster: &Arc<ClusterFile>, seed: u64, profile: Profile) -> Plan {
    let mut script = Episodes::new(cluster, seed);
    let episodes = EPISODES.into_iter().chain(DAMAGE_EPISODES);
    let allowed = Vec::from_iter(episodes.filter(|(class, _)| script.may(*class)));
    let mut plan = Plan {
        seed,
        ..Plan::default()
    };
    (plan.cluster.nodes, plan.disk.profile) = (cluster.nodes(), profile);
    // `posix-worst` has no such limits, and gets all the harshness of a written plan.
    if AgeLimits::of(&profile).is_some() {
        plan.external = ExternalSetup {
            write_back: true,
            synced_start: SimRng::new(seed, "plan/start").below(UNSYNCED_START_EVERY) != 0,
            clocks_heal: true,
            ..ExternalSetup::default()
        };
        // The version of the text that has this section has these nodes.
        plan.node = NodeSetup::server();
    }
    script.external = plan.external;
    if cluster.adapters.is_some() {
        let clients = cluster.machines.iter().filter(|role| role.is_client());
        plan.workload.clients = clients.count() as u32;
        // Few keys make operations conflict, and more keys keep more writes to lose.
        plan.workload.keys = *SimRng::new(seed, "plan/keys").pick(&[2, 3, 4, 4, 8]);
        // Each `dequeue` whose outcome a fault hides would excuse a loss.
        let is_queue = cluster.model == Some(DataModel::Collection(Collection::Queue));
        if is_queue && SimRng::new(seed, "plan/dequeues").below(2) == 0 {
            plan.workload.reads = Ratio::NEVER;
        }
    }
    if script.has_operations() && (allowed.is_empty() || script.one_in(6)) {
        script.operate_alone();
        (plan.cluster.duration_ms, plan.steps) = (script.at_ms + 1, script.into_steps());
        return plan;
    }
    if allowed.is_empty() {
        plan.cluster.duration_ms = CALM_MS;
        return plan;
    }
    let (class, main) = allowed[(seed % allowed.len() as u64) as usize];
    let mix = vec![
        (class, main),
        (class, main),
        *script.rng.pick(&allowed),
        *script.rng.pick(&allowed),
    ];
    // On a rotating disk, an answer that does not wait for its sync arrives well before the sync ends.
    if script.one_in(4) != (class == Fault::PowerCut) {
        (plan.disk.sync_us_min, plan.disk.sync_us_max) = (4000, 30_000);
    }
    script.hang = Slowdown::draw_hang(seed, plan.disk.sync_us_max);
    if script.may(Fault::Messages) && script.one_in(6) {
        (plan.net.reorder, plan.net.reorder_us_max) = (ratio(1, 20), 100_000);
    }
    // Between regions, a request can arrive within a round trip of the nodes.
    if script.may(Fault::Messages) && SimRng::new(seed, "plan/latency").below(4) == 0 {
        (plan.net.latency_us_min, plan.net.latency_us_max) = (2000, 12_000);
    }
    // Some clusters serve long before their replicas are ready to take over.
    let is_late =
        cluster.nodes() > 1 && script.one_in(if class == Fault::Partition { 3 } else { 10 });
    script.at_ms = if is_late {
        script.rng.between(5000, OUTAGE_MS_MAX)
    } else {
        script.spread(200, 2000)
    };
    script.add_episodes(seed, mix);
    script.perhaps_finish_upgrade();
    if script.external != plan.external {
        // A series needs that section under any profile.
        (plan.external, plan.node) = (script.external, NodeSetup::server());
    }
    (plan.cluster.duration_ms, plan.steps) = (script.at_ms + 1, script.into_steps());
    plan
}
