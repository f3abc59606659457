//! The faults of a run. Each seed uses some of the kinds, so that no kind hides the others' bugs.

use std::time::Duration;

use afterimage_madsim::{Crash, CrashPoint, DiskConfig, NodeDisk, stop_faults};
use afterimage_server::NodeId;
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::task::NodeId as Machine;
use madsim::time::timeout;

use crate::monitor::Seen;
use crate::world::{ELECTION_TIMEOUT, World, draw, pick, sleep_ms};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Partition,
    OneWayPartition,
    Pause,
    PowerCut,
    ProcessCrash,
    PowerCutOfAll,
    CrashInWrite,
    CrashBeforeRename,
    Shutdown,
}

const FAULTS: [Fault; 9] = [
    Fault::Partition,
    Fault::OneWayPartition,
    Fault::Pause,
    Fault::PowerCut,
    Fault::ProcessCrash,
    Fault::PowerCutOfAll,
    Fault::CrashInWrite,
    Fault::CrashBeforeRename,
    Fault::Shutdown,
];

/// Sets the latencies, and the faults that strike at random operations of the disks.
pub fn configure(world: &World) {
    let latency_max = Duration::from_millis(pick(&[1, 3, 12]));
    let loss = pick(&[0.0, 0.0, 0.02]);
    NetSim::current().update_config(|net| {
        net.send_latency = Duration::from_micros(100)..latency_max;
        // TCP sends it again, so a loss is a delay.
        net.packet_loss_rate = loss;
    });
    let rate = |rate| pick(&[0.0, rate]);
    let disk = DiskConfig::new()
        .power_cuts(rate(0.002))
        .process_crashes(rate(0.001))
        .sync_errors(rate(0.005))
        .io_errors(rate(0.001))
        .full_disk(rate(0.003));
    for id in world.ids() {
        let sync_max = Duration::from_millis(pick(&[2, 8, 25]));
        let disk = disk
            .clone()
            .sync_latency(Duration::from_micros(200)..=sync_max);
        NodeDisk::of(world.machine(id)).configure(disk);
    }
}

/// Strikes for this long, then repairs everything.
pub async fn run(world: &World, duration: Duration) {
    let mut faults: Vec<Fault> = (0..4).map(|_| pick(&FAULTS)).collect();
    faults.extend(pick(&[None, Some(Fault::Partition)]));
    let strike_forever = async {
        sleep_ms(0..500).await;
        loop {
            strike(world, pick(&faults)).await;
            // Otherwise the next fault comes on top of this one.
            if draw(0..4) > 0 {
                repair(world);
                sleep_ms(20..400).await;
            }
        }
    };
    timeout(duration, strike_forever).await.unwrap_err();
    stop_faults();
    NetSim::current().update_config(|net| net.packet_loss_rate = 0.0);
    repair(world);
}

async fn strike(world: &World, fault: Fault) {
    let leader = world.monitor.state().leaders.values().next_back().copied();
    let victim = pick(&[leader, leader, None]).unwrap_or_else(|| pick(&world.ids()));
    let machine = world.machine(victim);
    let disk = NodeDisk::of(machine);
    crate::run::narrate(format_args!("nemesis: {fault:?} at node {victim}"));
    match fault {
        Fault::Partition => partition(world, victim, |a, b| vec![(a, b), (b, a)]),
        Fault::OneWayPartition => {
            let cuts: [Cut; 2] = [|a, b| vec![(a, b)], |a, b| vec![(b, a)]];
            partition(world, victim, pick(&cuts));
        }
        Fault::Pause => {
            Handle::current().pause(machine);
            world.monitor.count(Seen::Pause);
        }
        Fault::PowerCut => disk.kill(Crash::PowerCut),
        Fault::ProcessCrash => disk.kill(Crash::Process),
        Fault::PowerCutOfAll => {
            for id in world.ids() {
                NodeDisk::of(world.machine(id)).kill(Crash::PowerCut);
            }
            world.monitor.count(Seen::PowerCutOfAll);
            return sleep_ms(1..50).await;
        }
        Fault::CrashInWrite => {
            disk.crash_at(CrashPoint::Mid, "write");
            await_crash(world, &disk, Seen::CrashInWrite).await;
        }
        Fault::CrashBeforeRename => {
            disk.crash_at(CrashPoint::Before, "rename");
            await_crash(world, &disk, Seen::CrashBeforeRename).await;
        }
        Fault::Shutdown => {
            let server = world.handles.lock().unwrap().get(&victim).cloned();
            if let Some(server) = server {
                // The server's own program checks the result. A paused one gives none.
                drop(timeout(ELECTION_TIMEOUT, server.shutdown()).await);
            }
            return;
        }
    }
    sleep_ms(10..600).await;
}

async fn await_crash(world: &World, disk: &NodeDisk, seen: Seen) {
    if timeout(2 * ELECTION_TIMEOUT, disk.crashed()).await.is_ok() {
        world.monitor.count(seen);
    }
}

type Cut = fn(Machine, Machine) -> Vec<(Machine, Machine)>;

/// Separates the victim, and some other servers and clients, from the rest.
fn partition(world: &World, victim: NodeId, cut: Cut) {
    let victim = world.machine(victim);
    let (near, far): (Vec<_>, Vec<_>) = machines(world)
        .into_iter()
        .partition(|machine| *machine == victim || draw(0..5) == 0);
    for &a in &near {
        for (from, to) in far.iter().flat_map(|&b| cut(a, b)) {
            NetSim::current().clog_link(from, to);
        }
    }
    world.monitor.count(Seen::Partition);
}

fn repair(world: &World) {
    let (net, handle, machines) = (NetSim::current(), Handle::current(), machines(world));
    for &from in &machines {
        for &to in &machines {
            net.unclog_link(from, to);
        }
        handle.resume(from);
        if handle.is_exit(from) {
            handle.restart(from);
        }
    }
}

fn machines(world: &World) -> Vec<Machine> {
    let servers = world.ids().into_iter().map(|id| world.machine(id));
    servers
        .chain(world.clients.lock().unwrap().clone())
        .collect()
}
