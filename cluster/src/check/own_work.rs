//! Tells a program that drives itself from one that only starts.
//!
//! Both may evaluate their assertions only at each start, as a check of what they have recovered. The
//! difference is whether the process then goes on to do anything that a fault could spoil.

/// What comes sooner after a sign of work belongs to that sign.
const PAUSE_US: u64 = 1_000_000;
/// The assertion, and two later signs. One of those may be the end of a slow start.
const SIGNS: u32 = 3;

/// A *sign of work* is an evaluated `always`, or a write to the disk after one.
#[derive(Default)]
pub(crate) struct OwnWork {
    /// Those of the present process.
    signs: u32,
    last_sign_us: u64,
    has_gone_on: bool,
}

impl OwnWork {
    pub fn note_start(&mut self) {
        self.signs = 0;
    }

    pub fn note_always(&mut self, now_us: u64) {
        if self.signs == 0 || now_us >= self.last_sign_us + PAUSE_US {
            self.signs += 1;
            self.last_sign_us = now_us;
            self.has_gone_on |= self.signs >= SIGNS;
        }
    }

    pub fn note_write(&mut self, now_us: u64) {
        if self.signs > 0 {
            self.note_always(now_us);
        }
    }

    /// Whether any process of the machine has worked beyond its start.
    pub fn has_gone_on(&self) -> bool {
        self.has_gone_on
    }
}
