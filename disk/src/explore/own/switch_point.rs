//! A place in a run at which the scheduler could have chosen another thread.

use serde::{Deserialize, Serialize};

use super::schedule::Switch;

/// What the thread is about to do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub enum Access {
    #[default]
    Calls,
    /// It begins or ends a sync.
    Syncs,
    Reads,
    Writes,
    /// A compare-and-swap, which is how locks are taken.
    Locks,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct SwitchPoint {
    /// These three are as in a [`Switch`].
    pub thread: u32,
    pub step: u64,
    pub atomic: u32,
    pub access: Access,
    pub address: u64,
    /// Stands for the place in the code and its callers.
    pub context: u64,
    /// The threads that could run next in place of the plain schedule's, with a bit for each: without a
    /// preemption, and with one. A stall and a spurious wake-up count as preemptions.
    pub free: u64,
    pub preempting: u64,
    /// Whether the thread can be held back here, and whether it begins a wait with a timeout that can
    /// end spuriously. Each is a preemption.
    pub may_hold: bool,
    pub may_wake: bool,
}

impl SwitchPoint {
    pub const THREADS_MAX: usize = 64;
    /// These share a word with the access.
    const MAY_HOLD: u64 = 1 << 8;
    const MAY_WAKE: u64 = 1 << 9;

    pub(super) fn is_call(&self) -> bool {
        matches!(self.access, Access::Calls | Access::Syncs)
    }

    pub(super) fn thread_bit(&self) -> u64 {
        1_u64.rotate_left(self.thread - 1)
    }

    pub(super) fn switch_to(&self, to: u32) -> Switch {
        Switch {
            from: self.thread,
            step: self.step,
            atomic: self.atomic,
            to,
        }
    }

    /// The `to` of each switch other than a hold, and whether that is a preemption.
    pub(super) fn alternatives(&self) -> impl Iterator<Item = (u32, bool)> {
        let all = self.free | self.preempting;
        let bits = (0..u64::BITS - all.leading_zeros()).filter(move |bit| all >> bit & 1 == 1);
        let threads = bits.map(|bit| (bit + 1, self.preempting >> bit & 1 == 1));
        threads.chain(self.may_wake.then_some((Switch::WAKE, true)))
    }

    /// A run has too many of them for JSON.
    pub fn to_words(self) -> [u64; 8] {
        [
            self.thread.into(),
            self.step,
            self.atomic.into(),
            self.access as u64
                | (u64::from(self.may_hold) * Self::MAY_HOLD)
                | (u64::from(self.may_wake) * Self::MAY_WAKE),
            self.address,
            self.context,
            self.free,
            self.preempting,
        ]
    }

    pub fn from_words(
        [
            thread,
            step,
            atomic,
            flags,
            address,
            context,
            free,
            preempting,
        ]: [u64; 8],
    ) -> Self {
        let access = [
            Access::Calls,
            Access::Syncs,
            Access::Reads,
            Access::Writes,
            Access::Locks,
        ][usize::from(flags as u8)];
        SwitchPoint {
            thread: thread as u32,
            step,
            atomic: atomic as u32,
            access,
            address,
            context,
            free,
            preempting,
            may_hold: flags & Self::MAY_HOLD != 0,
            may_wake: flags & Self::MAY_WAKE != 0,
        }
    }
}
