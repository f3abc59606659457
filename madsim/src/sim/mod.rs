//! The simulation. `runner` starts a madsim runtime for each seed, and plugs [`Disks`] into it.
//! Each node has a `machine`: its disk and the `process` that runs on it. `call` gives operations
//! their simulated time, `faults` injects failures, and `log` records what happened.
//! `shrink` reduces the `plan` of a failing seed, and `explain` describes what is left.
//! `regressions` saves that plan, and later runs it in each `variant` of its seed.

pub(crate) mod call;
mod config;
mod cut;
mod damage;
mod direct;
mod explain;
mod faults;
mod hangs;
mod log;
mod machine;
mod node_disk;
mod plan;
mod process;
mod progress;
mod quiet;
mod regressions;
mod replay;
mod report;
mod runner;
mod shrink;
mod variant;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use madsim::plugin::Simulator;
use madsim::rand::GlobalRng;
use madsim::task::NodeId;
use madsim::time::TimeHandle;

pub use call::{blocking, compute, disk, spend};
pub use config::{Crash, DiskConfig};
pub use damage::DiskCopy;
pub use hangs::{compute_on_disk, reads};
pub use node_disk::{NodeDisk, stop_faults};
pub use plan::step;
pub use quiet::quietly;
pub use report::{Error, FailedSeed, LostOperation, Report, Shrunk, Stats};
pub use runner::{Test, test};

use log::Log;
use machine::{End, Machine};
use variant::Variant;

thread_local! {
    /// madsim's own `simulator()` panics without saying what is missing, so the disks are here.
    static CURRENT: RefCell<Option<Arc<Disks>>> = const { RefCell::new(None) };
}

/// The disks of one run.
struct Disks {
    variant: Variant,
    /// What a new node starts with.
    config: Mutex<DiskConfig>,
    log: Arc<Mutex<Log>>,
    /// The first is the supervisor's: the node of the test's own future, which can't be killed.
    machines: Mutex<BTreeMap<NodeId, Arc<Machine>>>,
    quiet_panic: Mutex<quiet::QuietPanic>,
}

impl Disks {
    /// Makes empty disks the current ones of this thread.
    fn install(variant: Variant, config: DiskConfig, mut log: Log) -> Arc<Disks> {
        config.rates.expect(&mut log);
        let disks = Arc::new(Disks {
            variant,
            config: Mutex::new(config),
            log: Arc::new(Mutex::new(log)),
            machines: Mutex::default(),
            quiet_panic: Mutex::default(),
        });
        afterimage_disk::std_fs::raw::NODE_DISK.set(Some(direct::node_disk));
        CURRENT.set(Some(disks.clone()));
        disks
    }

    #[track_caller]
    fn current() -> Arc<Disks> {
        CURRENT.with_borrow(Clone::clone).expect(
            "no simulated disks: run this test with `afterimage_madsim::test` or `Test::run` \
             instead of `#[madsim::test]`",
        )
    }

    fn machine(&self, node: NodeId) -> Arc<Machine> {
        lock(&self.machines)[&node].clone()
    }

    fn excuse_panic(&self) -> bool {
        self.machines()
            .iter()
            .any(|machine| machine.excuses_panic())
    }

    fn machines(&self) -> Vec<Arc<Machine>> {
        lock(&self.machines).values().cloned().collect()
    }
}

/// Tells [`Disks`] about madsim's nodes. madsim holds spin locks during these calls, so they must
/// not call back into its `Handle`.
struct Plugin {
    disks: Arc<Disks>,
    time: TimeHandle,
}

impl Simulator for Plugin {
    fn new(_: &GlobalRng, time: &TimeHandle, _: &madsim::Config) -> Self {
        Plugin {
            disks: Disks::current(),
            time: time.clone(),
        }
    }

    fn create_node(&self, node: NodeId) {
        let disks = &self.disks;
        let mut machines = lock(&disks.machines);
        let supervisor = machines.keys().next().copied().unwrap_or(node);
        let machine = Machine::new(disks, node, supervisor, self.time.clone());
        machines.insert(node, Arc::new(machine));
    }

    /// madsim calls this in `kill`, but not in `restart`: see [`Machine::notice_restart`].
    fn reset_node(&self, node: NodeId) {
        // Outside a task, only the executor kills: for `restart_on_panic`.
        let end = current_node().map_or(End::Panic, |_| End::Kill);
        self.disks.machine(node).end_process(end);
    }
}

/// The node of the running task. madsim tells that there is none only by a panic.
fn current_node() -> Option<NodeId> {
    afterimage_disk::panics::caught(madsim::plugin::node).ok()
}

/// Ignores poisoning: the run that panicked still needs its report.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
