//! Ends a run of programs that would take too long, or too much memory. Both limits are counts, so
//! that such a run ends at the same point each time.

use afterimage_disk::__private::{allocated_bytes, unsynced_bytes};
use afterimage_disk::disk::OpRecord;
use afterimage_disk::numbers::grouped;
use afterimage_engine::NodeId;
use afterimage_sim::__private::external::report_progress;

use super::ProgramRun;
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

impl ProgramRun {
    /// The machine has just run, and has printed so many lines and made these file operations.
    pub(super) fn review_limits(&mut self, id: NodeId, lines: u64, ops: &[OpRecord]) {
        let (now_us, limit) = (self.world.now_us, self.cluster.call_limit);
        let guest = self.guest(id);
        let calls = guest.machine.calls();
        let is_printing = lines > calls - guest.calls.calls;
        if !guest.calls.spend(now_us, calls, lines, limit) {
            let what = if is_printing {
                "it prints without a pause".to_owned()
            } else {
                excerpt(&guest.machine.describe_loop(), LOOP_CHARS_MAX)
            };
            let why = format!(
                "{} seems to be in an endless loop: {what}. It has used up its {} system calls and \
                 printed lines; if it needs more, raise `call_limit`",
                guest.role,
                grouped(limit),
            );
            self.give_up(why, &[id]);
        }
        self.world
            .recorder
            .trim_trace_with(|bytes_max| self.trace.trim(bytes_max));
        report_progress(now_us);
        self.unchecked_bytes += ops.iter().map(|op| op.len).sum::<u64>();
        if (self.is_interrupted)() {
            self.interrupt();
        } else if self.unchecked_bytes > UNCHECKED_BYTES_MAX {
            self.review_memory();
        }
    }

    pub(super) fn review_memory(&mut self) {
        let sizes = self
            .world
            .machines
            .iter()
            .map(|it| (allocated_bytes(&it.disk), it.id));
        let disk_bytes: u64 = sizes.clone().map(|(bytes, _)| bytes).sum();
        let (largest_bytes, largest) = sizes.max().expect("a cluster has a node");
        let unsynced: u64 = (self.world.machines.iter().map(|machine| &machine.disk))
            .chain(
                self.guests
                    .iter()
                    .map(|guest| guest.machine.container_disk()),
            )
            .map(unsynced_bytes)
            .sum();
        self.unchecked_bytes = 0;
        let operations = self.history.lines as u64 / 2;
        let bytes =
            self.history.text.len() as u64 + COPIES * disk_bytes + UNSYNCED_COPIES * unsynced;
        if (self
            .world
            .memory
            .check(operations, bytes, self.world.now_us, self.world.now_us))
        .is_err()
        {
            let why = format!(
                "the history and the nodes' files take too much memory ({} operations, and {} MiB on \
                 n{largest}): let the clients pause between operations, or raise \
                 AFTERIMAGE_RUN_MEMORY_MIB",
                grouped(operations),
                largest_bytes >> 20,
            );
            self.give_up(why, &[]);
        }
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
