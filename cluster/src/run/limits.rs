//! Ends a run of programs that would take too long, or too much memory. Both limits are counts, so
//! that such a run ends at the same point each time.

use afterimage_disk::disk::{OpRecord, SimFs};
use afterimage_disk::numbers::grouped;
use afterimage_history::LiveHistory;

use super::guest::GuestState;
use super::guests::Guests;
use super::surroundings::ProgramWorld;
use crate::model::excerpt;

/// A machine regains its whole limit of calls in this much simulated time.
const REFILL_US: u64 = 50_000_000;
/// A byte of a node's files is on the simulated disk, and in the real file that the program reads.
const COPIES: u64 = 2;
/// Until its sync, each write takes this many times its size besides.
const UNSYNCED_COPIES: u64 = 3;
/// The memory is checked again after this many bytes of writes, whatever the time.
const UNCHECKED_BYTES_MAX: u64 = 1 << 20;
const LOOP_CHARS_MAX: usize = 200;

/// A token bucket. Simulated time is limited too, so it bounds the calls of a whole run.
#[derive(Default)]
pub(super) struct CallBudget {
    /// In calls, times [`REFILL_US`].
    spent: u128,
    at_us: u64,
    /// The machine's own count at that time.
    calls: u64,
}

impl CallBudget {
    /// The start of a program is a burst of its own, however soon it follows the last one.
    pub fn refill(&mut self) {
        self.spent = 0;
    }

    /// Returns whether the machine is within its `limit`. One call can print many lines, and each
    /// costs the simulator about as much as a call.
    fn spend(&mut self, now_us: u64, calls: u64, lines: u64, limit: u64) -> bool {
        let regained = u128::from(now_us - self.at_us) * u128::from(limit);
        let more = u128::from(calls - self.calls + lines) * u128::from(REFILL_US);
        self.spent = self.spent.saturating_sub(regained) + more;
        (self.at_us, self.calls) = (now_us, calls);
        self.spent <= u128::from(limit) * u128::from(REFILL_US)
    }
}

/// Each error is the reason to give the run up.
pub(super) struct Limits {
    call_limit: u64,
    /// The bytes that were written since the memory was last checked.
    unchecked_bytes: u64,
    /// A run may take minutes, so a signal does not wait for its end.
    pub is_interrupted: fn() -> bool,
}

impl Limits {
    pub fn new(call_limit: u64, is_interrupted: fn() -> bool) -> Self {
        Limits {
            call_limit,
            unchecked_bytes: 0,
            is_interrupted,
        }
    }

    /// The machine has just run, and has printed so many lines.
    pub fn check_calls(
        &self,
        guest: &mut GuestState,
        lines: u64,
        now_us: u64,
    ) -> Result<(), String> {
        let calls = guest.machine.calls();
        let is_printing = lines > calls - guest.calls.calls;
        if guest.calls.spend(now_us, calls, lines, self.call_limit) {
            return Ok(());
        }
        let what = if is_printing {
            "it prints without a pause".to_owned()
        } else {
            excerpt(&guest.machine.describe_loop(), LOOP_CHARS_MAX)
        };
        Err(format!(
            "{} seems to be in an endless loop: {what}. It has used up its {} system calls and \
             printed lines; if it needs more, raise `call_limit`",
            guest.role,
            grouped(self.call_limit),
        ))
    }

    /// Returns whether the memory must be checked after these operations.
    pub fn count_operations(&mut self, ops: &[OpRecord]) -> bool {
        self.unchecked_bytes += ops.iter().map(|op| op.len).sum::<u64>();
        self.unchecked_bytes > UNCHECKED_BYTES_MAX
    }

    pub fn check_memory(
        &mut self,
        world: &ProgramWorld,
        guests: &Guests,
        history: &LiveHistory,
    ) -> Result<(), String> {
        self.unchecked_bytes = 0;
        let sizes = (world.machines.iter()).map(|node| (node.disk.allocated_bytes(), node.id));
        let disk_bytes: u64 = sizes.clone().map(|(bytes, _)| bytes).sum();
        let (largest_bytes, largest) = sizes.max().expect("a cluster has a node");
        let containers = guests.iter().map(|guest| guest.machine.container_disk());
        let disks = world
            .machines
            .iter()
            .map(|node| &node.disk)
            .chain(containers);
        let unsynced: u64 = disks.map(SimFs::unsynced_bytes).sum();
        let operations = history.lines as u64 / 2;
        let bytes = history.text.len() as u64 + COPIES * disk_bytes + UNSYNCED_COPIES * unsynced;
        if (world
            .memory
            .check(operations, bytes, world.now_us, world.now_us))
        .is_ok()
        {
            return Ok(());
        }
        Err(format!(
            "the history and the nodes' files take too much memory ({} operations, and {} MiB on \
             n{largest}): let the clients pause between operations, or raise \
             AFTERIMAGE_RUN_MEMORY_MIB",
            grouped(operations),
            largest_bytes >> 20,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_may_keep_up_the_rate_at_which_it_regains_calls() {
        let lasts_s = |calls_per_s: u64| {
            let mut budget = CallBudget::default();
            (1..10_000).find(|s| !budget.spend(s * 1_000_000, s * calls_per_s, 0, 1000))
        };
        assert_eq!([20, 30, 1001].map(lasts_s), [None, Some(99), Some(1)]);
    }
}
