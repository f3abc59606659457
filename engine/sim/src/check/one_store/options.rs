//! Compares what a single store uses with what its options allow.

use afterimage_engine::Index;
use afterimage_engine::store::{Options, Status};
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

/// Besides the pool and the tasks: the hard state, the hint, the reserve, `member`, the last and the next
/// segment, the snapshot, and two files of the audit's readers.
const OTHER_FILES: usize = 9;

/// A task that has nothing left to do, and what the host has measured then.
pub(crate) enum IdleTask {
    Writer {
        /// Of the entries after the durable index.
        unsynced_bytes: u64,
        /// A batch is written and not persisted, although no I/O error has come.
        has_put_off_sync: bool,
    },
    Cleaner {
        /// Where the log began at the open, or after the last install.
        log_start: Index,
        /// A member shortens its trail on a full disk.
        is_member: bool,
        open_files: u64,
        tasks_with_a_file: usize,
    },
    /// On an undamaged disk.
    HintWriter { stored: Index, told: Index },
}

fn exceeded(problem: String) -> Option<Finding> {
    Some(Finding::new(RuleId::OptionsKept, problem))
}

/// A batch's entries begin at this offset of their segment.
pub(crate) fn check_roll(offset: u64, segment_bytes: u64) -> Option<Finding> {
    if offset < segment_bytes {
        return None;
    }
    exceeded(format!(
        "a full segment gets further entries, at offset {offset}"
    ))
}

pub(crate) fn check_idle(
    task: &IdleTask,
    status: &Status,
    is_stalled: bool,
    options: &Options,
) -> Option<Finding> {
    let is_drained = status.durable_index == status.last_index && !is_stalled;
    let trail = Index((status.snapshot_index.0 + 1).saturating_sub(options.trailing_entries));
    exceeded(match *task {
        IdleTask::Writer {
            unsynced_bytes,
            has_put_off_sync: true,
        } if unsynced_bytes > options.unsynced_bytes => {
            format!("{unsynced_bytes} bytes stay unsynced")
        }
        IdleTask::Writer { .. } if is_drained && status.cached_bytes > options.cache_bytes => {
            format!("the cache keeps {} bytes", status.cached_bytes)
        }
        IdleTask::Cleaner {
            log_start,
            is_member: false,
            ..
        } if status.first_index > trail.max(log_start) => format!(
            "the log begins at {}, and should trail from {trail}",
            status.first_index
        ),
        IdleTask::Cleaner {
            open_files,
            tasks_with_a_file,
            ..
        } if is_drained
            && open_files
                > (options.open_files.max(1) + OTHER_FILES + tasks_with_a_file) as u64 =>
        {
            format!("{open_files} files are open")
        }
        IdleTask::HintWriter { stored, told }
            if stored + options.commit_hint_every <= told.min(status.durable_index) =>
        {
            "the commit hint that is due is not written".to_owned()
        }
        _ => return None,
    })
}
