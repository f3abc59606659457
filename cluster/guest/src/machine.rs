//! One machine: time and packets go in, packets and printed lines come out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::path::{Path, PathBuf};

use afterimage_disk::disk::{Fates, Profile, SimFs};
use afterimage_disk::recording::Frame;
use afterimage_disk::rng::SimRng;

use crate::boot::Boot;
use crate::call_sites::CallSites;
use crate::data_dir::FileAttributes;
use crate::harshness::Harshness;
use crate::interface::{
    Activity, Conditions, Core, Event, GuestError, LayerLosses, Program, Setup, Site, Stream,
};
use crate::kernel::{Cores, Kernel, System, Turns};
use crate::memory::SECOND_NS;
use crate::objects::{Objects, Packet};
use crate::sandbox::{AssertionFiles, Changes};

/// The time at which a simulation begins. It leaves room for each machine's earlier boot.
pub const START_NS: u64 = 1_000_000 * SECOND_NS;
/// The date then: the beginning of 2030.
pub const START_DATE_NS: u64 = 1_893_456_000 * SECOND_NS;

/// What outlasts the machine's processes.
pub struct Hardware {
    pub setup: Setup,
    pub now_ns: u64,
    /// How far the wall clock is ahead of `now_ns`.
    pub wall_offset_ns: u64,
    pub boot: Boot,
    pub harshness: Harshness,
    pub rng: SimRng,
    pub objects: Objects,
    pub attributes: FileAttributes,
    pub changes: Changes,
    pub assertion_files: AssertionFiles,
    pub events: Vec<Event>,
    pub refused: BTreeSet<String>,
    pub has_had_large_maps: bool,
    pub digest: u64,
    pub turns: Turns,
    /// The threads that a stall has delayed, until the simulator asks for them.
    pub stalled: VecDeque<String>,
    pub cores: Option<Cores>,
    pub sites: Option<CallSites>,
    pub is_interrupted: fn() -> bool,
}

/// Only the thread that has created a machine can trace its programs.
pub struct Machine {
    hardware: Hardware,
    system: Option<System>,
    has_power: bool,
    may_have_lost_assertions: bool,
}

impl Machine {
    /// A machine that has power, and no process.
    pub fn new(setup: Setup) -> Machine {
        let mut rng = SimRng::new(setup.seed, &setup.host_name);
        let harshness = Harshness::of(&setup);
        let hardware = Hardware {
            objects: Objects::new(setup.address, rng.next_u64(), harshness),
            wall_offset_ns: START_DATE_NS - START_NS,
            boot: Boot::first(START_NS, &mut rng),
            harshness,
            changes: Changes::new(setup.seed, Profile::default()),
            setup,
            now_ns: START_NS,
            rng,
            attributes: FileAttributes::default(),
            assertion_files: AssertionFiles::default(),
            events: Vec::new(),
            refused: BTreeSet::new(),
            has_had_large_maps: false,
            digest: 0,
            turns: Turns::default(),
            stalled: VecDeque::new(),
            cores: None,
            sites: None,
            is_interrupted: || false,
        };
        Machine {
            hardware,
            system: None,
            has_power: true,
            may_have_lost_assertions: false,
        }
    }

    /// The machine's own time may be a little ahead, because a system call takes time.
    fn advance(&mut self, now_us: u64) -> u64 {
        self.hardware.now_ns = self.hardware.now_ns.max(START_NS + now_us * 1000);
        self.hardware.now_ns
    }

    /// Starts the program on the files of `disk`. Its other files are as the latest stop has left them.
    pub fn start(
        &mut self,
        now_us: u64,
        program: &Program,
        disk: &SimFs,
    ) -> Result<(), GuestError> {
        self.kill(now_us)?;
        if !mem::replace(&mut self.has_power, true) {
            let hardware = &mut self.hardware;
            hardware.boot = hardware.boot.next(hardware.now_ns, &mut hardware.rng);
        }
        if let Some(cores) = &mut self.hardware.cores {
            cores.forget_crashes();
        }
        self.system = Some(System::start(&mut self.hardware, program, disk)?);
        Ok(())
    }

    /// Starts the job at `index` of the setup beside the program, which must run. The caller chooses a
    /// new `number` for it.
    pub fn start_job(&mut self, now_us: u64, index: usize, number: u64) -> Result<(), GuestError> {
        self.advance(now_us);
        let system = self.system.as_mut().expect("the program runs");
        system.start_job(&mut self.hardware, index, number)
    }

    pub fn kill_job(&mut self, now_us: u64, number: u64) {
        self.advance(now_us);
        if let Some(system) = &mut self.system {
            system.kill_job(&mut self.hardware, number);
            self.collect_events();
        }
    }

    /// Whether a program waits for connections or datagrams of other machines.
    pub fn has_open_port(&self) -> bool {
        self.hardware.objects.has_open_port()
    }

    /// The directories of a container, outside the disk, in which programs had files at some stop.
    pub fn written_dirs(&self) -> &BTreeSet<PathBuf> {
        &self.hardware.changes.dirs
    }

    /// The directories of a container, outside the disk, in which files that programs had synced were
    /// left at some stop.
    pub fn synced_dirs(&self) -> &BTreeSet<PathBuf> {
        &self.hardware.changes.layers.synced_dirs
    }

    /// Only later syncs count for [`Machine::synced_dirs`].
    pub fn forget_synced_dirs(&mut self) {
        self.hardware.changes.layers.forget_syncs();
    }

    /// The next start gets a new container, on an empty disk with this profile, or an empty `/tmp`.
    pub fn renew_container(&mut self, profile: Profile) {
        let new = Changes::new(self.hardware.setup.seed, profile);
        let old = mem::replace(&mut self.hardware.changes, new);
        self.hardware.changes.dirs = old.dirs;
        self.hardware.changes.layers.synced_dirs = old.layers.synced_dirs;
    }

    /// The disk that has the files of containers, outside their volumes.
    pub fn container_disk(&self) -> &SimFs {
        &self.hardware.changes.layers.disk
    }

    /// Call this after [`Machine::cut_power`].
    pub fn cut_power_of_containers(&mut self, fates: &Fates) -> LayerLosses {
        self.hardware.changes.layers.cut_power(fates)
    }

    /// The lines of assertions that a stop has left, for a machine that will not run again.
    pub fn take_last_assertions(&mut self) -> Vec<(Stream, String)> {
        let of_assertions = |event| match event {
            Event::Line(stream @ (Stream::Assertions | Stream::AssertionFile), line) => {
                Some((stream, line))
            }
            _ => None,
        };
        self.hardware
            .events
            .drain(..)
            .filter_map(of_assertions)
            .collect()
    }

    /// Moves the waits for a date. The jump counts as having come right after the machine last ran.
    fn set_wall_clock(&mut self, ahead_ms: i64) {
        let hardware = &mut self.hardware;
        let ahead_ns = ahead_ms.saturating_mul(1_000_000);
        let new_ns = (START_DATE_NS - START_NS).saturating_add_signed(ahead_ns);
        let old_ns = mem::replace(&mut hardware.wall_offset_ns, new_ns);
        if new_ns != old_ns {
            hardware.objects.advance(hardware.now_ns);
            hardware
                .objects
                .follow_wall_clock(new_ns.wrapping_sub(old_ns).cast_signed());
            if let Some(system) = &mut self.system {
                system.follow_wall_clock(hardware.now_ns, new_ns);
            }
        }
    }

    /// Runs what is due, up to the first call that gives an event or uses the disk. Call this also
    /// when the wall clock has jumped, because that may end a wait.
    pub fn run(
        &mut self,
        now_us: u64,
        conditions: &mut Conditions,
    ) -> Result<Vec<Event>, GuestError> {
        self.set_wall_clock(conditions.clock_ahead_ms);
        if let Some(sites) = &mut self.hardware.sites {
            sites.latest = None;
        }
        let now_ns = self.advance(now_us);
        self.hardware.objects.advance(now_ns);
        let mut exit = None;
        if let Some(system) = self.system.as_mut().filter(|_| !conditions.is_paused) {
            let mut kernel = Kernel {
                hardware: &mut self.hardware,
                system,
                disk_us: &mut *conditions.disk_us,
            };
            exit = kernel.run()?;
            self.container_disk().date_operations(now_us);
        }
        if exit.is_some() {
            self.kill(now_us)?;
        }
        self.collect_events();
        self.hardware.events.extend(exit.map(Event::Exited));
        Ok(mem::take(&mut self.hardware.events))
    }

    /// Passes the stores into shared maps of any size on to the disk, where they are still unsynced.
    pub fn flush_maps(&mut self) -> Result<(), GuestError> {
        self.hardware.changes.layers.write_back_maps(None)?;
        let system = self.system.as_mut();
        Ok(system.map_or(Ok(()), System::flush_maps)?)
    }

    fn collect_events(&mut self) {
        self.hardware
            .events
            .extend(self.hardware.objects.take_events());
    }

    /// When `run` has something to do. The time may be in the past.
    pub fn next_wake_us(&self, is_paused: bool) -> Option<u64> {
        let Hardware {
            objects,
            events,
            now_ns,
            ..
        } = &self.hardware;
        let running = self.system.as_ref().filter(|_| !is_paused);
        let times = [
            (!events.is_empty()).then_some(0),
            objects.next_timer_ns(),
            running.and_then(|system| system.next_due_ns(objects.changes())),
        ];
        let due_ns = times.into_iter().flatten().min()?;
        Some((due_ns.max(*now_ns) - START_NS).div_ceil(1000))
    }

    pub fn receive(&mut self, now_us: u64, packet: Packet) {
        let now_ns = self.advance(now_us);
        if self.has_power {
            self.hardware.objects.receive(packet, now_ns);
            self.collect_events();
        }
    }

    /// Adds to the standard input of the program that runs.
    pub fn write_input(&mut self, now_us: u64, text: &str) {
        self.advance(now_us);
        if let Some(input) = self.system.as_ref().and_then(|it| it.input) {
            self.hardware.objects.write_input(input, text);
        }
    }

    /// Breaks the connections to other machines. Returns whether there were any.
    pub fn reset_connections(&mut self, now_us: u64) -> bool {
        let now_ns = self.advance(now_us);
        let had_any = self.hardware.objects.reset_connections(now_ns);
        self.collect_events();
        had_any
    }

    /// For a disk that has become faster. `end_us` gets the time at which a sync or an asynchronous
    /// request would end, and returns an earlier one.
    pub fn move_syncs(&mut self, end_us: &dyn Fn(u64) -> u64) {
        if let Some(system) = &mut self.system {
            system.move_syncs(|ns| {
                ns.min(START_NS + end_us(ns.saturating_sub(START_NS) / 1000) * 1000)
            });
        }
    }

    /// Kills all processes, which closes their sockets. Call this before the disk's `kill`.
    pub fn kill(&mut self, now_us: u64) -> Result<(), GuestError> {
        self.advance(now_us);
        self.may_have_lost_assertions |= self.hardware.objects.has_unflushed_assertions();
        let stopped = self
            .system
            .take()
            .map_or(Ok(()), |it| it.stop(&mut self.hardware));
        self.collect_events();
        stopped
    }

    /// Like `kill`, but no peer is told, and no packet is answered until the next start.
    pub fn cut_power(&mut self, now_us: u64) -> Result<(), GuestError> {
        let stopped = self.kill(now_us);
        let hardware = &mut self.hardware;
        hardware
            .events
            .retain(|event| !matches!(event, Event::Sent(_)));
        hardware.objects = Objects::new(
            hardware.setup.address,
            hardware.rng.next_u64(),
            hardware.harshness,
        );
        self.has_power = false;
        hardware.changes.clear_memory();
        hardware.attributes.unwatched.clear();
        stopped
    }

    /// Holds one thread of any process for `for_us`, while the others go on. `choice` selects it
    /// among those that have run lately, or else among all. The stall ends with its thread.
    pub fn stall_thread(&mut self, now_us: u64, choice: u64, for_us: u64) {
        let now_ns = self.advance(now_us);
        if let Some(system) = &mut self.system {
            system.stall_thread(now_ns, choice, for_us.saturating_mul(1000));
        }
    }

    /// Holds a thread for `for_us`, when `place` places have passed. Each atomic instruction has one place
    /// before it and one after it. They count in any thread, while [`Machine::count_atomics`] is on.
    pub fn arm_preemption(&mut self, place: u64, for_us: u64) {
        if let Some(system) = &mut self.system {
            system.arm_preemption(place, for_us.saturating_mul(1000));
        }
    }

    /// Begins or ends a span in which atomic instructions are counted. The end of a span reduces a large
    /// place, so that the preemption comes within a few more spans.
    pub fn count_atomics(&mut self, is_counting: bool) {
        if let Some(system) = &mut self.system {
            system.count_atomics(is_counting);
        }
    }

    /// Also cancels a preemption.
    pub fn end_stalls(&mut self) {
        if let Some(system) = &mut self.system {
            system.end_stalls();
        }
    }

    /// Describes a thread that a stall has delayed during `run`, once for each such stall.
    pub fn take_stalled(&mut self) -> Option<String> {
        self.hardware.stalled.pop_front()
    }

    /// The number of turns of all threads so far, over all starts. A turn is a simulated system
    /// call, a preempted spin, a trapped instruction or an alarm.
    pub fn calls(&self) -> u64 {
        self.hardware.turns.count
    }

    /// Names the thread that has had most of the recent turns, and what it does in them.
    pub fn describe_loop(&self) -> String {
        self.hardware.turns.describe_loop(self.system.as_ref())
    }

    /// Once this returns true, `run` fails within moments, however long a thread computes.
    pub fn stop_when(&mut self, is_interrupted: fn() -> bool) {
        self.hardware.is_interrupted = is_interrupted;
    }

    /// Whether a killed process had the file for assertions open, and seemed to buffer its writes.
    pub fn may_have_lost_assertions(&self) -> bool {
        self.may_have_lost_assertions
    }

    /// From now on, a process that crashes leaves a core file, whose path begins with `prefix`.
    pub fn keep_cores(&mut self, prefix: PathBuf) {
        let crashes = Vec::new();
        self.hardware.cores = Some(Cores { prefix, crashes });
    }

    /// The cores of the crashes since the latest start, and new ones of the processes that run.
    pub fn cores(&self) -> Vec<Core> {
        let Some(cores) = &self.hardware.cores else {
            return Vec::new();
        };
        let running = self.system.iter().flat_map(|it| it.write_cores(cores));
        cores.crashes.iter().cloned().chain(running).collect()
    }

    /// From now on, [`Machine::site_of`] has answers, and so has [`Machine::take_activity`] if it is wanted.
    pub fn find_sites(&mut self, notes_activity: bool) {
        self.hardware.sites = Some(CallSites::new(self.data_dir(), notes_activity));
    }

    /// The site of the call that has made this operation of the disk, in the latest `run`.
    /// A store into a map and a request of AIO have none.
    pub fn site_of(&self, operation: u64) -> Option<Site> {
        let (number, site) = self.hardware.sites.as_ref()?.latest?;
        (number == operation).then_some(site)
    }

    /// The syncs, and the transfers over TCP, since this was last called.
    pub fn take_activity(&mut self) -> Vec<Activity> {
        let sites = self.hardware.sites.as_mut();
        let activity = sites.and_then(|sites| sites.activity.as_mut());
        activity.map(mem::take).unwrap_or_default()
    }

    /// The frames of each [`Site::own`].
    pub fn stacks(&self) -> BTreeMap<u64, Vec<Frame>> {
        let sites = self.hardware.sites.as_ref();
        sites.map(CallSites::stacks).unwrap_or_default()
    }

    /// The frames of each [`Site::requester`].
    pub fn requester_stacks(&self) -> BTreeMap<u64, Vec<Frame>> {
        let sites = self.hardware.sites.as_ref();
        sites.map(CallSites::requester_stacks).unwrap_or_default()
    }

    pub fn data_dir(&self) -> &Path {
        &self.hardware.setup.data_dir
    }

    /// The permission bits of the file with this number on the disk, as of the latest stop.
    pub fn file_mode(&self, file: u64) -> u32 {
        self.hardware.attributes.mode(file)
    }

    /// For a file that is put on the disk while no program runs.
    pub fn set_file_mode(&mut self, file: u64, mode: u32) {
        self.hardware.attributes.set_mode(file, mode);
    }

    /// A hash of the time, thread, place and result of each call so far, and of the written data.
    pub fn digest(&self) -> u64 {
        self.hardware.digest
    }
}
