//! The faults of a run. Each seed uses some of the kinds, so that no kind hides the others' bugs.

use std::sync::Mutex;
use std::time::Duration;

use afterimage_madsim::{Crash, CrashPoint, DiskConfig, NodeDisk, step, stop_faults};
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::task::NodeId as Machine;
use madsim::time::{sleep, timeout};

use super::availability;
use super::dice::{draw, pick, sleep_ms};
use super::health::Ailment;
use super::machine_faults::MachineFault;
use super::monitor::Seen;
use super::world::{ELECTION_TIMEOUT, World};
use crate::NodeId;

/// A fault that is repaired within a few election timeouts.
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
    MachineStalls,
    MachinePanics,
}

const FAULTS: [Fault; 11] = [
    Fault::Partition,
    Fault::OneWayPartition,
    Fault::Pause,
    Fault::PowerCut,
    Fault::ProcessCrash,
    Fault::PowerCutOfAll,
    Fault::CrashInWrite,
    Fault::CrashBeforeRename,
    Fault::Shutdown,
    Fault::MachineStalls,
    Fault::MachinePanics,
];

/// A fault that is not repaired while availability is checked.
#[derive(Debug, Clone)]
enum Endless {
    DiskHangs,
    ReadsHang,
    MachineHangs,
    MachineLimps,
    DiskFull,
    /// The links, by sender and receiver.
    OneWay(Vec<(NodeId, NodeId)>),
    Dead,
}

/// Whom the passing faults strike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    /// Any server. They end before the run does, because they seldom leave a healthy majority.
    All,
    /// A minority, until the run ends.
    Minority,
    Nobody,
}

pub struct Nemesis<'a> {
    world: &'a World,
    /// Each disk without its random faults.
    disks: Vec<(NodeId, DiskConfig)>,
    endless: Mutex<Vec<(NodeId, Endless)>>,
}

impl<'a> Nemesis<'a> {
    /// Sets the latencies.
    pub fn new(world: &'a World) -> Self {
        let latency_max = Duration::from_millis(pick(&[1, 3, 12]));
        let loss = pick(&[0.0, 0.0, 0.02]);
        NetSim::current().update_config(|net| {
            net.send_latency = Duration::from_micros(100)..latency_max;
            // TCP sends it again, so a loss is a delay.
            net.packet_loss_rate = loss;
        });
        let disks = world.ids().into_iter().map(|id| {
            let sync_max = Duration::from_millis(pick(&[2, 8, 25]));
            (
                id,
                DiskConfig::new().sync_latency(Duration::from_micros(200)..=sync_max),
            )
        });
        let nemesis = Nemesis {
            world,
            disks: disks.collect(),
            endless: Mutex::default(),
        };
        nemesis.afflict_disks(&[]);
        nemesis
    }

    /// Makes faults strike at random operations of these disks, and of no others.
    fn afflict_disks(&self, victims: &[NodeId]) {
        let [cuts, crashes, syncs, errors, full] =
            [0.002, 0.001, 0.005, 0.001, 0.003].map(|rate| pick(&[0.0, rate]));
        for (id, disk) in &self.disks {
            let mut disk = disk.clone();
            if victims.contains(id) {
                disk = disk
                    .power_cuts(cuts)
                    .process_crashes(crashes)
                    .sync_errors(syncs);
                disk = disk.io_errors(errors).full_disk(full);
            }
            NodeDisk::of(self.world.machine(*id)).configure(disk);
        }
    }

    /// Brings new faults for this long, and returns once the healthy servers have done their duty.
    pub async fn run(&self, duration: Duration) {
        let target = pick(&[Target::All, Target::All, Target::Minority, Target::Nobody]);
        let passing = async {
            match target {
                Target::All => {
                    let storm = self.strike_forever(self.world.ids());
                    timeout(duration, storm).await.unwrap_err();
                    self.afflict_disks(&[]);
                    self.repair();
                }
                Target::Minority => {
                    sleep_ms(300..800).await;
                    let minority = (0..self.world.founders / 2).map(|_| self.victim());
                    self.strike_forever(minority.collect()).await;
                }
                Target::Nobody => {}
            }
            std::future::pending::<()>().await;
        };
        let endless = async {
            let count = pick(&[
                u64::from(target == Target::Nobody),
                0,
                1,
                self.world.founders / 2,
            ]);
            for _ in 0..count {
                let share = duration / count as u32;
                let pause = Duration::from_millis(draw(0..share.as_millis() as u64));
                sleep(pause).await;
                self.strike_for_good();
                sleep(share - pause).await;
            }
            sleep(if count == 0 { duration } else { Duration::ZERO } + 2 * ELECTION_TIMEOUT).await;
            availability::settle(self.world).await;
        };
        tokio::select! {
            biased;
            () = passing => {}
            () = endless => {}
        }
    }

    /// Ends the passing faults.
    pub fn stop(&self) {
        stop_faults();
        NetSim::current().update_config(|net| net.packet_loss_rate = 0.0);
        self.repair();
    }

    /// Ends the others too, unless the cluster is to recover in spite of them. Returns whether any
    /// are left. Call this once the members no longer change.
    pub fn relent(&self) -> bool {
        let state = self.world.monitor.state();
        let has_majority = state.health.majority(&state.members(), &[]).is_some();
        drop(state);
        if !has_majority || draw(0..2) == 0 {
            self.endless.lock().unwrap().clear();
            self.stop();
        }
        !self.endless.lock().unwrap().is_empty()
    }

    /// Mostly the leader.
    fn victim(&self) -> NodeId {
        let leader = self
            .world
            .monitor
            .state()
            .leaders
            .values()
            .next_back()
            .copied();
        let any = pick(&self.world.ids());
        pick(&[leader, leader, None]).unwrap_or(any)
    }

    fn strike_for_good(&self) {
        let victim = self.victim();
        let mut peers = self.world.ids();
        peers.retain(|id| *id != victim);
        let peers = pick(&[vec![pick(&peers)], peers]);
        let is_inbound = pick(&[true, false]);
        let link = |peer| {
            if is_inbound {
                (peer, victim)
            } else {
                (victim, peer)
            }
        };
        let (fault, seen) = pick(&[
            (Endless::DiskHangs, Seen::DiskHangsForGood),
            (Endless::ReadsHang, Seen::ReadsHangForGood),
            (Endless::MachineHangs, Seen::MachineHangsForGood),
            (Endless::MachineLimps, Seen::MachineLimpsForGood),
            (Endless::DiskFull, Seen::DiskFullForGood),
            (
                Endless::OneWay(peers.into_iter().map(link).collect()),
                Seen::OneWayLinkForGood,
            ),
            (Endless::Dead, Seen::DeadForGood),
        ]);
        if !step("lasting-fault", format_args!("{fault:?} at node {victim}")) {
            return;
        }
        self.world.monitor.count(seen);
        self.impose(victim, &fault);
        self.endless.lock().unwrap().push((victim, fault));
    }

    fn impose(&self, victim: NodeId, fault: &Endless) {
        let world = self.world;
        let disk = NodeDisk::of(world.machine(victim));
        let ailment = match fault {
            Endless::DiskHangs => {
                disk.hang();
                Ailment::DiskHangs
            }
            Endless::ReadsHang => {
                disk.hang_reads();
                Ailment::ReadsHang
            }
            Endless::MachineHangs => {
                world.monitor.state().health.member(victim).machine_fault =
                    Some(MachineFault::HangsForGood);
                Ailment::MachineHangs
            }
            Endless::MachineLimps => Ailment::MachineSlow,
            Endless::DiskFull => {
                disk.limit_space(Some(0));
                Ailment::DiskFull
            }
            Endless::Dead => {
                disk.kill(Crash::PowerCut);
                Ailment::Down
            }
            Endless::OneWay(links) => {
                for (from, to) in links {
                    self.set_link(world.machine(*from), world.machine(*to), true);
                }
                return;
            }
        };
        world.monitor.state().health.afflict(victim, ailment);
    }

    async fn strike_forever(&self, victims: Vec<NodeId>) {
        self.afflict_disks(&victims);
        let mut faults: Vec<Fault> = (0..4).map(|_| pick(&FAULTS)).collect();
        faults.extend(pick(&[None, Some(Fault::Partition)]));
        sleep_ms(0..500).await;
        loop {
            self.strike(pick(&faults), &victims).await;
            // Otherwise the next fault comes on top of this one.
            if draw(0..4) > 0 {
                self.repair();
                sleep_ms(20..400).await;
            }
        }
    }

    async fn strike(&self, fault: Fault, victims: &[NodeId]) {
        let world = self.world;
        let victim = Some(self.victim()).filter(|id| victims.contains(id));
        let victim = victim.unwrap_or(pick(victims));
        let machine = world.machine(victim);
        let disk = NodeDisk::of(machine);
        // Before the step, so that leaving it out changes no later fault.
        let sides = self.sides(victim, victims);
        let one_way = pick::<Cut>(&[|a, b| vec![(a, b)], |a, b| vec![(b, a)]]);
        let duration = Duration::from_millis(match fault {
            Fault::Shutdown => 0,
            Fault::PowerCutOfAll => draw(1..50),
            _ => draw(10..600),
        });
        match fault {
            _ if !step("fault", format_args!("{fault:?} at node {victim}")) => {}
            Fault::Partition => self.partition(sides, |a, b| vec![(a, b), (b, a)]),
            Fault::OneWayPartition => self.partition(sides, one_way),
            Fault::Pause => {
                Handle::current().pause(machine);
                world
                    .monitor
                    .state()
                    .health
                    .afflict(victim, Ailment::Paused);
                world.monitor.count(Seen::Pause);
            }
            Fault::MachineStalls => self.arm(victim, MachineFault::Stalls(2 * duration)),
            Fault::MachinePanics => self.arm(victim, MachineFault::PanicsOnce),
            Fault::PowerCut => disk.kill(Crash::PowerCut),
            Fault::ProcessCrash => disk.kill(Crash::Process),
            Fault::PowerCutOfAll => {
                for id in victims {
                    NodeDisk::of(world.machine(*id)).kill(Crash::PowerCut);
                }
                if victims == world.ids() {
                    world.monitor.count(Seen::PowerCutOfAll);
                }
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
                    world.monitor.state().health.trouble(victim);
                    // The server's own program checks the result. A paused one gives none.
                    drop(timeout(ELECTION_TIMEOUT, server.shutdown()).await);
                }
            }
        }
        sleep(duration).await;
    }

    fn arm(&self, victim: NodeId, fault: MachineFault) {
        self.world
            .monitor
            .state()
            .health
            .member(victim)
            .machine_fault
            .get_or_insert(fault);
    }

    /// Only a restart ends a call that hangs for good.
    fn free_machine(&self, id: NodeId) {
        let mut state = self.world.monitor.state();
        state.health.cure(id, Ailment::MachineHangs);
        let member = state.health.member(id);
        member.machine_fault = None;
        if member.process.hung_at.take().is_some() {
            drop(state);
            NodeDisk::of(self.world.machine(id)).kill(Crash::Process);
        }
    }

    /// Separates the victim, and some other victims and clients, from the rest.
    fn sides(&self, victim: NodeId, victims: &[NodeId]) -> (Vec<Machine>, Vec<Machine>) {
        self.machines().into_iter().partition(|machine| {
            let id = self.server_on(*machine);
            id == Some(victim) || (id.is_none_or(|id| victims.contains(&id)) && draw(0..5) == 0)
        })
    }

    fn partition(&self, (near, far): (Vec<Machine>, Vec<Machine>), cut: Cut) {
        for &a in &near {
            for (from, to) in far.iter().flat_map(|&b| cut(a, b)) {
                self.set_link(from, to, true);
            }
        }
        self.world.monitor.count(Seen::Partition);
    }

    fn set_link(&self, from: Machine, to: Machine, is_cut: bool) {
        if is_cut {
            NetSim::current().clog_link(from, to);
        } else {
            NetSim::current().unclog_link(from, to);
        }
        if let (Some(from), Some(to)) = (self.server_on(from), self.server_on(to)) {
            self.world.monitor.state().health.set_link(from, to, is_cut);
        }
    }

    /// Repairs all but the endless faults.
    fn repair(&self) {
        let (handle, machines) = (Handle::current(), self.machines());
        let endless = self.endless.lock().unwrap().clone();
        for &from in &machines {
            for &to in &machines {
                self.set_link(from, to, false);
            }
            handle.resume(from);
            let Some(id) = self.server_on(from) else {
                continue;
            };
            let cure = |ailment| self.world.monitor.state().health.cure(id, ailment);
            cure(Ailment::Paused);
            if endless.is_empty() {
                cure(Ailment::DiskHangs);
                cure(Ailment::DiskFull);
                cure(Ailment::ReadsHang);
                cure(Ailment::MachineSlow);
                self.free_machine(id);
            }
            let is_dead = |(victim, fault): &(NodeId, Endless)| {
                *victim == id && matches!(fault, Endless::Dead)
            };
            if handle.is_exit(from) && !endless.iter().any(is_dead) {
                handle.restart(from);
            }
        }
        for (victim, fault) in &endless {
            self.impose(*victim, fault);
        }
    }

    fn server_on(&self, machine: Machine) -> Option<NodeId> {
        let servers = self.world.servers.lock().unwrap();
        servers
            .iter()
            .find_map(|(id, at)| (*at == machine).then_some(*id))
    }

    fn machines(&self) -> Vec<Machine> {
        let servers = self
            .world
            .ids()
            .into_iter()
            .map(|id| self.world.machine(id));
        servers
            .chain(self.world.clients.lock().unwrap().clone())
            .collect()
    }
}

async fn await_crash(world: &World, disk: &NodeDisk, seen: Seen) {
    if timeout(2 * ELECTION_TIMEOUT, disk.crashed()).await.is_ok() {
        world.monitor.count(seen);
    }
}

type Cut = fn(Machine, Machine) -> Vec<(Machine, Machine)>;
