//! Decides whether a disk whose space is limited excuses its member from serving. It does not if it
//! is large enough for the plan, and only the member's own log fills it.

use afterimage_sim::disk::SimFs;
use afterimage_sim::plan::Plan;

/// More than what the engine adds to a value in a record, or to a key or client in a snapshot.
const OVERHEAD_BYTES: u64 = 128;
const RESERVE: &str = "/reserve.tmp";

/// What the engine's documentation asks for, with a plan's workload.
pub(crate) struct Needs {
    /// The least reserve for the plan's largest batch.
    pub reserve_bytes: u64,
    /// The plan's reserve.
    configured_bytes: u64,
    /// The largest snapshot.
    state_bytes: u64,
    /// The largest entry.
    entry_bytes: u64,
}

impl Needs {
    pub fn of(plan: &Plan) -> Self {
        let workload = &plan.workload;
        let entry_bytes = u64::from(workload.value_bytes_max) + OVERHEAD_BYTES;
        let sessions_bytes = u64::from(workload.clients) * OVERHEAD_BYTES;
        Needs {
            reserve_bytes: 32 * entry_bytes.max(plan.cluster.append_bytes_max),
            configured_bytes: plan.cluster.reserve_bytes,
            state_bytes: u64::from(workload.keys) * entry_bytes + sessions_bytes,
            entry_bytes,
        }
    }

    /// The least disk. The engine holds back at most a quarter of it.
    pub fn disk_bytes(&self) -> u64 {
        (4 * self.configured_bytes).max(self.for_state())
    }

    /// How many entries a full log is sure to take before a commit. It may use a quarter of the
    /// reserve, and half of that is left for the headers of segments and the first entries of terms.
    pub fn entries_from_reserve(&self) -> u64 {
        self.configured_bytes / 8 / self.entry_bytes
    }

    fn for_state(&self) -> u64 {
        self.state_bytes * 5 / 2 + self.configured_bytes
    }

    /// Whether the member must keep serving if only `free_bytes` are left beside its files.
    pub fn are_met(&self, disk: &SimFs, free_bytes: u64) -> bool {
        if self.configured_bytes < self.reserve_bytes {
            return false;
        }
        let (mut capacity, mut unused) = (free_bytes, free_bytes);
        for (path, content) in disk.cached_files() {
            capacity += content.len() as u64;
            if path.ends_with(RESERVE) {
                unused += content.len() as u64;
            }
        }
        // A member that had no warning has only its reserve for the next snapshot.
        let snapshot_fits =
            2 * self.state_bytes <= self.configured_bytes || free_bytes >= self.for_state();
        capacity >= self.disk_bytes() && unused >= self.configured_bytes && snapshot_fits
    }
}
