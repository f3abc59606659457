//! One run: the workload under faults, the recovery, and the checks at the end.

use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{env, fmt};

use afterimage_madsim::{NodeDisk, quietly, step};
use madsim::task::{JoinHandle, spawn};
use madsim::time::{sleep, timeout};

use super::availability::{self, Duty, fail};
use super::history::{self, Kind};
use super::monitor::{Coverage, Seen};
use super::nemesis::Nemesis;
use super::resources::Resources;
use super::service::Service;
use super::world::{ELECTION_TIMEOUT, World, now, pick};
use super::{dice, late, load, machine_faults, operator, overload, probes, repair, workload};
use crate::{Index, Membership, NodeId};

pub type Wanted<'a> = &'a (dyn Fn(&Resources) -> bool + Sync);

/// New faults and changes of the members come for this long.
const FAULTS_LAST: Duration = Duration::from_secs(3);
const RECOVERY_MAX: Duration = Duration::from_secs(6);

/// Does nothing unless the resources that the seed draws are wanted.
pub async fn run(service: Service, is_wanted: Wanted<'_>) -> Coverage {
    dice::seed();
    let (founders, size) = pick(&[(3, Seen::ThreeServers), (5, Seen::FiveServers)]);
    let mut resources = Resources::draw(founders);
    // Nothing says how much space its files need.
    resources.disk_bytes.take_if(|_| service.is_durable);
    if !is_wanted(&resources) {
        return Coverage::default();
    }
    let world = World::start_with(service, founders, resources);
    narrate(format_args!("{:?}", world.resources));
    world.monitor.count(size);
    let founders = Membership::of((1..=founders).map(NodeId));
    world.monitor.state().memberships.insert(Index(0), founders);

    let nemesis = Nemesis::new(&world);
    let tasks = start_clients(&world);
    if world.resources.has_damage {
        let in_world = world.clone();
        let episodes = async move { repair::run(&in_world).await };
        world.add_client_machine().spawn(episodes).await.unwrap();
    } else {
        let watch = spawn(quietly(availability::watch(world.clone())));
        nemesis.run(FAULTS_LAST).await;
        watch.abort();
    }
    world.calm_down();
    nemesis.stop();
    narrate(format_args!("the passing faults have stopped"));

    let recovery = async {
        for task in tasks {
            task.await.unwrap();
        }
        let is_degraded = nemesis.relent();
        let recover = recover(world.clone(), is_degraded);
        world.add_client_machine().spawn(recover).await.unwrap();
    };
    let limit = RECOVERY_MAX + world.resources.catch_up_time();
    let recovered = timeout(limit, recovery).await;
    history::check(&world).await;
    if recovered.is_err() {
        fail(
            &format!("no recovery in {limit:?}"),
            &world.monitor.state().health,
        );
    }
    world.handles.lock().unwrap().clear();
    let coverage = coverage(&world);
    late::check(world.clone()).await;
    coverage
}

fn start_clients(world: &Arc<World>) -> Vec<JoinHandle<()>> {
    let mut tasks = Vec::new();
    for number in 0..3 {
        let client = workload::call_remotely(world.clone(), number);
        tasks.push(world.add_client_machine().spawn(quietly(client)));
    }
    let machine = world.add_probe_machine();
    if pick(&[true, true, false])
        && !world.resources.has_damage
        && step("operator", "changes the members and the leader")
    {
        tasks.push(machine.spawn(operator::run(world.clone(), FAULTS_LAST)));
    }
    let is_overloaded = !world.resources.crowds.is_empty();
    if (pick(&[true, false, false]) || is_overloaded) && step("backups", "and snapshots on demand")
    {
        tasks.push(machine.spawn(operator::back_up(world.clone())));
    }
    for duty in [Duty::Write, Duty::Read] {
        tasks.push(machine.spawn(probes::call(world.clone(), duty)));
    }
    // Each request is a new connection, which would slow down every run.
    if world.resources.slow.is_some() || pick(&[true, false, false, false]) {
        for id in world.ids() {
            tasks.push(machine.spawn(probes::ask_for_status(world.clone(), id)));
        }
    }
    for number in 0..world.resources.writers {
        tasks.push(machine.spawn(load::write(world.clone(), number)));
    }
    for crowd in world.resources.crowds {
        tasks.push(machine.spawn(overload::press(world.clone(), *crowd)));
    }
    if pick(&[true, false, false]) && step("fault", "a query that panics") {
        tasks.push(machine.spawn(machine_faults::ask_for_poison(world.clone())));
    }
    tasks.push(machine.spawn(load::slow_down(world.clone())));
    tasks
}

fn coverage(world: &World) -> Coverage {
    let mut coverage = world.monitor.state().coverage.clone();
    let is_load = |name: &&String| name.contains('.');
    let commands = world.monitor.state().writes.keys().filter(is_load).count();
    let is_exceeded = |bytes| (commands * world.resources.command_bytes[0]) as u64 > bytes;
    if world.resources.disk_bytes.is_some_and(is_exceeded) {
        coverage.insert(Seen::DiskWrittenOver, 1);
    }
    if let Some((id, _)) = world
        .resources
        .distant
        .filter(|_| world.resources.is_thin())
    {
        let installs = world.monitor.state().health.member(id).process.installs;
        coverage.insert(Seen::InstallOverAThinLink, installs);
    }
    for id in world.ids() {
        let stats = NodeDisk::of(world.machine(id)).stats();
        for (seen, count) in [
            (Seen::PowerCut, stats.power_cuts),
            (Seen::LostChange, stats.lost_changes),
            (Seen::TornFile, stats.torn_files),
            (Seen::ProcessCrash, stats.process_crashes),
            (Seen::FailedSync, stats.sync_errors),
            (Seen::IoError, stats.io_errors),
            (Seen::FullDisk, stats.full_disk_errors),
        ] {
            *coverage.entry(seen).or_default() += count;
        }
    }
    coverage
}

/// Writes, reads, and waits until every member has applied the write. If endless
/// faults are left, those that they keep from the leader need not.
async fn recover(world: Arc<World>, is_degraded: bool) {
    let mut client = world.client_with(world.founders + 1, 10 * RECOVERY_MAX, 2 * ELECTION_TIMEOUT);
    for kind in [Kind::Command, Kind::Read, Kind::Read, Kind::Read] {
        let begun = history::begin(&world, "last client", kind);
        let answer = workload::send(&mut client, &begun).await.unwrap();
        history::end(&world, &begun, Ok(answer));
    }
    let goal = *world.monitor.state().writes.values().max().unwrap();
    'all: loop {
        let (_, members) = world.monitor.state().members();
        for id in members.voters.into_iter().chain(members.learners) {
            let is_duty = availability::group(&world.monitor.state(), Duty::CatchUp(id)).is_some();
            if is_degraded && !is_duty {
                continue;
            }
            let status = client.status(id).await;
            let status = status.inspect(|status| machine_faults::check_alarms(&world, status));
            if !status.is_ok_and(|status| status.applied_index >= goal) {
                sleep(ELECTION_TIMEOUT / 4).await;
                continue 'all;
            }
        }
        if is_degraded {
            world.monitor.count(Seen::RecoveredWithoutRepair);
        }
        return;
    }
}

pub fn is_replay() -> bool {
    static IS_REPLAY: LazyLock<bool> = LazyLock::new(|| {
        env::var_os("MADSIM_TEST_SEED").is_some() && env::var_os("MADSIM_TEST_NUM").is_none()
    });
    *IS_REPLAY
}

/// Prints a line with the simulated time, if one seed is being replayed.
pub fn narrate(line: fmt::Arguments<'_>) {
    if is_replay() {
        eprintln!("{:>12.6?} {line}", now());
    }
}
