//! Holds one thread back while the others go on, as a busy host or a page fault does.
//!
//! A stall changes only when its thread gets a turn. The thread's wait still ends as it would have,
//! and a signal for its process goes to another thread.

use super::{Kernel, State, System, Thread};
use crate::memory::SECOND_NS;

/// A thread that has had no turn for this long is idle. Holding it would rarely change anything.
const IDLE_NS: u64 = 2 * SECOND_NS;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Stall {
    pub until_ns: u64,
    /// Whether the thread has yet to miss a turn.
    pub is_unnoticed: bool,
    /// The address of the instruction at which the thread was preempted.
    pub place: Option<u64>,
}

impl System {
    pub fn stall_thread(&mut self, now_ns: u64, choice: u64, for_ns: u64) {
        // The best candidates are not held already, and have run lately.
        let rank = |thread: &Thread| {
            let is_alive = thread.state != State::Parked;
            let is_free = thread.stall.until_ns <= now_ns;
            (is_alive, is_free, thread.ran_ns + IDLE_NS >= now_ns)
        };
        let best = self.threads.iter().map(rank).max();
        let threads = self.threads.iter_mut();
        let mut candidates = Vec::from_iter(threads.filter(|thread| Some(rank(thread)) == best));
        if let Some(index) = choice.checked_rem(candidates.len() as u64) {
            let stall = &mut candidates[index as usize].stall;
            stall.until_ns = stall.until_ns.max(now_ns.saturating_add(for_ns));
            stall.is_unnoticed = true;
        }
    }

    pub fn end_stalls(&mut self) {
        self.preemption = None;
        for thread in &mut self.threads {
            thread.stall = Stall::default();
        }
    }
}

impl Kernel<'_> {
    /// Reports each held thread that would run now for the first time since its stall began.
    pub(super) fn notice_stalls(&mut self) {
        let changes = self.hardware.objects.changes();
        let now_ns = self.now_ns();
        for thread in &mut self.system.threads {
            if thread.stall.is_unnoticed && thread.wanted_ns(changes) <= now_ns {
                thread.stall.is_unnoticed = false;
                if now_ns < thread.stall.until_ns {
                    let place = thread.stall.place.map(|at| format!(" at {at:#x}"));
                    let text = thread.describe() + &place.unwrap_or_default();
                    self.hardware.stalled.push_back(text);
                }
            }
        }
    }
}
