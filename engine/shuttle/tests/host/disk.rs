//! The simulated disk for tests under `shuttle`, which explores thread interleavings. Each open of
//! a file and each change of the disk first yields to other threads. One such operation fails.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use afterimage_disk::disk::{FailTrigger, FaultKind, SimFs};
use afterimage_engine_shuttle::fs::Fs;
use afterimage_testing::{Op, hooked};

/// Starts a process on `disk`. The first `countdown` opens and changes succeed. The next one fails:
/// with `ENOSPC` if `is_full`, or else with an I/O error.
pub fn boot(disk: &SimFs, countdown: Arc<AtomicU64>, is_full: bool) -> Arc<dyn Fs> {
    let disk = disk.clone();
    let (fault, kind) = if is_full {
        (FaultKind::Enospc, ErrorKind::StorageFull)
    } else {
        (FaultKind::Eio, ErrorKind::Other)
    };
    Arc::new(hooked(disk.boot(), move |call| {
        if !call.changes_disk() && call.op != Op::Open {
            return Ok(());
        }
        shuttle::thread::yield_now();
        if countdown.fetch_sub(1, Ordering::SeqCst) != 0 {
            return Ok(());
        }
        if call.op != Op::Sync {
            return Err(kind.into());
        }
        // The disk itself must fail a sync, so that it loses the data.
        disk.arm_fail(FailTrigger {
            pattern: "sync:*".parse().unwrap(),
            nth: 1,
            fault,
        });
        Ok(())
    }))
}
