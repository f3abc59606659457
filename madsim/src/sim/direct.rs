//! Finds the disk for a call that a task makes directly, through `afterimage-libc`.

use std::time::Duration;

use afterimage_disk::disk::SimFs;
use afterimage_disk::std_fs::Disk;
use madsim::runtime::Handle;

use super::{CURRENT, current_node};

/// madsim drops the tasks of a killed process among the first polls of the next, and their
/// destructors must not reach its files. A poll takes at most 100 ns, so this is 100,000 of them.
const OVERLAP: Duration = Duration::from_millis(10);

/// `None` outside the tasks of a node. The test's own node does not count: it never crashes, and
/// madsim runs the closure of a node's `init` on it.
pub(super) fn node_disk() -> Option<Disk> {
    let Ok(Some(disks)) = CURRENT.try_with(|disks| disks.borrow().clone()) else {
        return Some(fenced());
    };
    let machine = disks.machine(current_node()?);
    if machine.is_supervisor() {
        return None;
    }
    machine.notice_restart();
    let may_overlap = machine.uptime().is_none_or(|uptime| uptime < OVERLAP);
    if Handle::current().is_exit(machine.node) || may_overlap && is_of_earlier_process() {
        return Some(fenced());
    }
    Some(machine.process().std)
}

/// madsim has no call for this, but it counts a new task only in the latest run of its node.
fn is_of_earlier_process() -> bool {
    let metrics = Handle::current().metrics();
    let before = metrics.num_tasks();
    madsim::task::spawn(async {});
    metrics.num_tasks() == before
}

fn fenced() -> Disk {
    let disk = SimFs::new(0);
    let process = disk.boot();
    disk.kill();
    process.into()
}
