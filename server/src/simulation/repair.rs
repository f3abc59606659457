//! The faults of the seeds that damage disks. Each *episode* leaves enough for a repair, and the
//! next one begins when that is done. `cargo sim` also has those that leave too little.

use std::ops::Range;

use afterimage_madsim::{Crash, CrashPoint, Damage, DamageKind, FaultKind, NodeDisk, step};
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::time::{sleep, timeout};

use super::availability::fail;
use super::dice::{begin_episode, draw, pick, sleep_ms};
use super::divergence::diverge;
use super::health::Ailment;
use super::monitor::Seen;
use super::run::narrate;
use super::world::{ELECTION_TIMEOUT, World};
use crate::NodeId;

const REPAIR_TIMEOUTS_MAX: u32 = 40;
/// A pause of the scrub, and a pass.
const SCRUB_TIMEOUTS: u32 = 12;

pub async fn run(world: &World) {
    await_repair(world).await;
    for episode in 0..2 + u64::from(world.resources.compares) {
        begin_episode(episode);
        sleep_ms(200..800).await;
        let victim = pick(&founders(world));
        if !step("fault", "damage to the servers' files") {
            continue;
        }
        // Any leader may be deposed from here on.
        world
            .monitor
            .state()
            .health
            .afflict(victim, Ailment::Damaged);
        match draw(0..7) {
            _ if episode == 2 => diverge(world, victim, pick(&[false, true])).await,
            0 | 1 => harm(world, victim).await,
            2 => harm_during_the_repair(world, victim).await,
            3 | 4 => harm_the_only_other_copy(world).await,
            5 => empty_while_running(world, victim).await,
            _ => scatter(world),
        }
        await_repair(world).await;
        world.monitor.state().health.cure(victim, Ailment::Damaged);
    }
}

pub fn founders(world: &World) -> Vec<NodeId> {
    (1..=world.founders).map(NodeId).collect()
}

pub fn restart_all(world: &World) {
    for machine in founders(world).into_iter().map(|id| world.machine(id)) {
        if Handle::current().is_exit(machine) {
            Handle::current().restart(machine);
        }
    }
}

/// Until each member has applied two more writes, and is in no doubt.
async fn await_repair(world: &World) {
    let repaired = async {
        let mut client = world.patient_client();
        // In the first round, a member may not have met its witness yet.
        for _ in 0..2 {
            while client
                .propose(format!("work 0 r{} ", draw(0..u64::MAX)))
                .await
                .is_err()
            {
                restart_all(world);
            }
            let goal = world.monitor.state().health.commit_index();
            for id in founders(world) {
                loop {
                    restart_all(world);
                    let status = client.status(id).await;
                    if status.is_ok_and(|it| it.applied_index >= goal && it.repair.doubt.is_none())
                    {
                        break;
                    }
                    sleep(ELECTION_TIMEOUT / 4).await;
                }
            }
            sleep(ELECTION_TIMEOUT).await;
        }
    };
    if timeout(REPAIR_TIMEOUTS_MAX * ELECTION_TIMEOUT, repaired)
        .await
        .is_err()
    {
        fail("no repair", &world.monitor.state().health);
    }
}

/// The member is down on return, unless it has had the time to find the damage.
async fn harm(world: &World, id: NodeId) {
    let disk = NodeDisk::of(world.machine(id));
    let file = pick(&[
        "log-*",
        "log-*",
        "snapshot",
        "hardstate",
        "member",
        "identity",
    ]);
    let seen = pick(&[
        Seen::Rot,
        Seen::Rot,
        Seen::Unreadable,
        Seen::FileDeleted,
        Seen::Wiped,
        Seen::RolledBack,
        Seen::WriteLost,
    ]);
    narrate(format_args!("nemesis: {seen:?} at node {id}, {file}"));
    world.monitor.count(seen);
    match seen {
        Seen::Wiped => world.wipe(id),
        Seen::RolledBack => {
            let copy = disk.copy();
            sleep_ms(10..600).await;
            disk.roll_back(&copy);
        }
        Seen::FileDeleted => {
            let prefix = format!("raft/{}", file.trim_end_matches('*'));
            let is_wanted = |path: &String| path.starts_with(&prefix) && !path.ends_with(".copy");
            let paths = Vec::from_iter(disk.files().into_keys().filter(is_wanted));
            if !paths.is_empty() {
                disk.delete(&pick(&paths));
            }
        }
        Seen::WriteLost => {
            disk.fail(FaultKind::Lost, "sync:raft/log-*");
            sleep_ms(100..300).await;
        }
        _ => {
            let kinds = [DamageKind::Rot, DamageKind::Unreadable];
            disk.damage(&Damage {
                kind: kinds[usize::from(seen == Seen::Unreadable)],
                file: format!("raft/{file}"),
                sector: None,
                bit: None,
            });
            if file != "identity" && draw(0..2) == 0 {
                disk.evict();
                return sleep(SCRUB_TIMEOUTS * ELECTION_TIMEOUT).await;
            }
        }
    }
    disk.kill(Crash::PowerCut);
    sleep_ms(1..300).await;
}

/// As `rm` in the wrong directory does. The server goes on with its open files until it notices.
async fn empty_while_running(world: &World, id: NodeId) {
    let machine = world.machine(id);
    let mut paths = Vec::from_iter(NodeDisk::of(machine).files().into_keys());
    paths.retain(|path| path.starts_with("raft/"));
    // A server whose identity outlasts its log could start again.
    paths.sort_by_key(|path| !path.contains("identity"));
    narrate(format_args!("nemesis: the files of node {id} are deleted"));
    world.monitor.count(Seen::EmptiedWhileRunning);
    let Some(node) = Handle::current().get_node(machine) else {
        panic!("node {id} has no machine");
    };
    node.spawn(async move {
        for path in paths {
            match afterimage_madsim::fs::remove_file(path).await {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                removed => removed.unwrap(),
            }
        }
    });
    sleep(SCRUB_TIMEOUTS * ELECTION_TIMEOUT).await;
}

async fn harm_during_the_repair(world: &World, id: NodeId) {
    let disk = NodeDisk::of(world.machine(id));
    for _ in 0..draw(2..4) {
        harm(world, id).await;
        disk.crash_at_nth(pick(&CrashPoint::ALL), "*", draw(1..40));
        restart_all(world);
        timeout(2 * ELECTION_TIMEOUT, disk.crashed()).await.ok();
        restart_all(world);
        sleep_ms(50..200).await;
    }
}

/// A bare majority has the last entries. One of it loses them, and the others go away for a while.
async fn harm_the_only_other_copy(world: &World) {
    let mut ids = founders(world);
    ids.rotate_left(draw(0..world.founders) as usize);
    let (majority, behind) = ids.split_at(ids.len() / 2 + 1);
    let kill = |id: &NodeId| NodeDisk::of(world.machine(*id)).kill(Crash::PowerCut);
    behind.iter().for_each(kill);
    sleep_ms(600..1200).await;
    let clog = |id: &NodeId| NetSim::current().clog_node(world.machine(*id));
    majority[1..].iter().for_each(clog);
    let disk = NodeDisk::of(world.machine(majority[0]));
    if draw(0..2) == 0 {
        world.wipe(majority[0]);
    } else {
        kill(&majority[0]);
        let last = last_index(&disk);
        rot_entries(&disk, |index| index == last);
    }
    narrate(format_args!(
        "nemesis: only {:?} have it all",
        &majority[1..]
    ));
    world.monitor.count(Seen::OnlyOtherCopyLost);
    restart_all(world);
    sleep(6 * ELECTION_TIMEOUT).await;
    for id in &majority[1..] {
        NetSim::current().unclog_node(world.machine(*id));
    }
}

/// Every member loses some of the entries that all of them have, but none is lost everywhere.
fn scatter(world: &World) {
    let disks = Vec::from_iter(
        founders(world)
            .iter()
            .map(|id| NodeDisk::of(world.machine(*id))),
    );
    for disk in &disks {
        disk.kill(Crash::PowerCut);
    }
    let committed = world.monitor.state().health.commit_index().0;
    let common = disks.iter().map(last_index).fold(committed, u64::min);
    for (at, disk) in (0..).zip(&disks) {
        rot_entries(disk, |index| {
            index <= common
                && index + 12 > common
                && index % world.founders != at
                && draw(0..2) == 0
        });
    }
    narrate(format_args!("nemesis: damage in all logs, up to {common}"));
    world.monitor.count(Seen::DamageScattered);
}

/// The file, the bytes and the index of each record, by `docs/internals/format.md`.
fn records(disk: &NodeDisk) -> Vec<(String, Range<u64>, u64)> {
    let mut records = Vec::new();
    for (path, bytes) in disk.durable_files() {
        let number = |at: u64| {
            Some(u64::from_le_bytes(
                *bytes.get(at as usize..)?.first_chunk()?,
            ))
        };
        let (Some(mut index), mut at) = (number(24).filter(|_| path.starts_with("raft/log-")), 512)
        else {
            continue;
        };
        while number(at + 8) == Some(index) {
            let end = at + (number(at).unwrap() & 0xffff_ffff).next_multiple_of(8);
            if number(end - 8).is_none_or(|crc| crc == 0) {
                break;
            }
            records.push((path.clone(), at..end, index));
            (at, index) = (end, index + 1);
        }
    }
    records
}

fn last_index(disk: &NodeDisk) -> u64 {
    records(disk)
        .iter()
        .map(|record| record.2)
        .max()
        .unwrap_or(0)
}

fn rot_entries(disk: &NodeDisk, is_hit: impl Fn(u64) -> bool) {
    for (file, bytes, _) in records(disk).into_iter().filter(|record| is_hit(record.2)) {
        let bit = draw(8 * bytes.start..8 * bytes.end) as u32;
        disk.damage(&Damage {
            kind: DamageKind::Rot,
            file,
            sector: Some(bit / 4096),
            bit: Some(bit % 4096),
        });
    }
}
