//! What a test can do to the disk of a node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use afterimage_disk::disk::{
    CrashPoint, CrashReport, CrashTrigger, FailTrigger, FaultKind, OpKind, Pattern, Profile,
};
use madsim::runtime::Handle;
use madsim::task::ToNodeId;

use super::faults::Rates;
use super::machine::Machine;
use super::{Crash, DiskConfig, Disks, Stats, lock};

/// The disk of one node, as the test sees it. It stays valid across restarts, and so do the faults
/// that are armed on it.
///
/// A *pattern* selects operations by kind and file name: `rename`, `sync_dir`, `write:*.tmp`,
/// `*:wal/*` or `*`. A rename is matched by its new name. An invalid pattern panics.
#[derive(Clone)]
pub struct NodeDisk(Arc<Machine>);

impl NodeDisk {
    /// The disk of the node with this ID or name.
    ///
    /// # Panics
    ///
    /// If there is no such node, or outside a [`Test`](super::Test).
    #[track_caller]
    pub fn of(node: impl ToNodeId) -> Self {
        let disks = Disks::current();
        let Some(node) = Handle::current().get_node(&node) else {
            panic!("there is no node {node}");
        };
        NodeDisk(disks.machine(node.id()))
    }

    /// Replaces the settings, at any time.
    ///
    /// # Panics
    ///
    /// If the profile changes after the disk was used or a fault was armed.
    #[track_caller]
    pub fn configure(&self, config: DiskConfig) {
        if config.rates.power_cuts > 0.0 || config.rates.process_crashes > 0.0 {
            self.assert_killable();
        }
        self.machine().configure(config);
    }

    /// Kills the node in this way, whatever [`DiskConfig::on_kill`] says. It stays down until
    /// madsim's `restart`.
    #[track_caller]
    pub fn kill(&self, crash: Crash) {
        self.assert_killable();
        self.machine().kill(crash);
    }

    /// Kills the node at the next matching operation that changes or syncs something. It stays
    /// down until madsim's `restart`. This replaces an earlier crash point, and suspends random
    /// crashes until it fires.
    #[track_caller]
    pub fn crash_at(&self, point: CrashPoint, pattern: &str) {
        self.crash_at_nth(point, pattern, 1);
    }

    /// Like [`NodeDisk::crash_at`], at the `nth` match from now on, counted from 1.
    #[track_caller]
    pub fn crash_at_nth(&self, point: CrashPoint, pattern: &str, nth: u64) {
        self.assert_killable();
        let pattern = parse(pattern);
        assert!(
            pattern.kind.is_none_or(OpKind::mutates),
            "`{pattern}` changes nothing on the disk, so it has no crash point"
        );
        let trigger = CrashTrigger {
            pattern,
            nth,
            point,
        };
        self.0
            .arm(|faults, fs, log| faults.arm_crash(fs, trigger, log));
    }

    /// Waits until the crash point has fired and the node is down. Returns at once if none is armed.
    pub async fn crashed(&self) {
        while self.0.state().faults.armed_crash().is_some() {
            self.0.crash_disarmed.notified().await;
        }
    }

    /// Injects a fault into the next matching operation, in addition to those already armed.
    #[track_caller]
    pub fn fail(&self, fault: FaultKind, pattern: &str) {
        self.fail_nth(fault, pattern, 1);
    }

    /// Like [`NodeDisk::fail`], at the `nth` match from now on, counted from 1.
    #[track_caller]
    pub fn fail_nth(&self, fault: FaultKind, pattern: &str, nth: u64) {
        let trigger = FailTrigger {
            pattern: parse(pattern),
            nth,
            fault,
        };
        self.0
            .arm(|faults, fs, log| faults.arm_failure(fs, trigger, log));
    }

    /// Leaves this many free bytes, counted in sectors of 512. `None` removes the limit.
    pub fn limit_space(&self, bytes: Option<u64>) {
        self.machine()
            .arm(|faults, fs, log| faults.limit_space(fs, bytes, log));
    }

    /// From now on no operation returns, also after a restart, until [`NodeDisk::thaw`]. One that
    /// hangs may have taken effect. Work in [`blocking`](super::blocking) hangs at its end.
    pub fn hang(&self) {
        self.0.state().faults.is_hung = true;
        self.0.note("the disk hangs");
    }

    /// Ends a [hang](NodeDisk::hang), also for the operations that wait.
    pub fn thaw(&self) {
        self.0.state().faults.is_hung = false;
        self.0.note("the disk thaws");
        self.0.thawed.notify_waiters();
    }

    /// The content of each file as the node would read it now, by path without a leading slash.
    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let mut state = self.machine().state();
        state.note_read();
        state.fs.cached_files()
    }

    /// What would be left if all unsynced changes were lost.
    pub fn durable_files(&self) -> BTreeMap<String, Vec<u8>> {
        let mut state = self.machine().state();
        // Even before a crash, these files show what one would lose.
        state.is_read_after_crash = true;
        state.fs.durable_files()
    }

    /// What each power cut so far kept and lost.
    pub fn power_cuts(&self) -> Vec<CrashReport> {
        self.machine().state().power_cuts.clone()
    }

    /// The profile that was set or drawn.
    pub fn profile(&self) -> Profile {
        self.0.state().profile
    }

    /// The operations and faults of this disk so far.
    pub fn stats(&self) -> Stats {
        self.machine().state().stats
    }

    pub(super) fn machine(&self) -> &Machine {
        self.0.notice_restart();
        &self.0
    }

    #[track_caller]
    fn assert_killable(&self) {
        assert!(
            !self.0.is_supervisor(),
            "the test's own node can't crash: run the service on a node from `create_node`"
        );
    }
}

impl fmt::Debug for NodeDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeDisk").field(&self.0.node).finish()
    }
}

/// Stops the random faults of all nodes, disarms the others, ends hangs and removes space limits,
/// so that the test can check that the service recovers. A node that is down after a random crash still
/// restarts when its outage ends. A kill is still a power cut.
#[track_caller]
pub fn stop_faults() {
    let disks = Disks::current();
    lock(&disks.config).rates = Rates::default();
    for machine in disks.machines() {
        machine.stop_faults();
    }
}

#[track_caller]
fn parse(pattern: &str) -> Pattern {
    match pattern.parse() {
        Ok(pattern) => pattern,
        Err(error) => panic!("invalid pattern {pattern:?}: {error}"),
    }
}
