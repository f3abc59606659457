//! What a member needs from its *host*, the program or the simulator that runs it: a filesystem,
//! a clock, entropy and an observer.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::event::Event;
use crate::fs::Fs;

/// A member's only access to the outside. Production passes the real clock and the operating
/// system's entropy; the simulator passes its own.
#[derive(Clone)]
pub struct Host {
    pub fs: Arc<dyn Fs>,
    pub env: Arc<dyn Env>,
}

/// Clock, entropy and observer.
pub trait Env: Send + Sync {
    /// Milliseconds since the epoch. Only recorded, never compared.
    fn now_ms(&self) -> i64;
    /// Entropy: segment nonces, names of temporary files, election timeouts.
    fn random(&self) -> u64;
    /// Sees every decision of the store and the node, in order.
    fn observe(&self, event: Event);
    /// Whether to emit [`Event::Appended`]. It costs a checksum of each entry, so a host that does
    /// not use it should return `false`.
    fn wants_entries(&self) -> bool {
        true
    }
}

/// An environment for tests. Its entropy comes from a counter, so that every run is the same, and
/// it ignores all events.
#[derive(Debug, Default)]
pub struct CountingEnv(AtomicU64);

impl CountingEnv {
    /// An environment that continues as if this many numbers had been drawn.
    pub fn after(numbers: u64) -> Self {
        CountingEnv(AtomicU64::new(numbers))
    }

    /// How many numbers were drawn.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Env for CountingEnv {
    fn now_ms(&self) -> i64 {
        0
    }
    fn random(&self) -> u64 {
        // Spread over all bits, because timeouts are drawn from the low ones.
        let n = self.0.fetch_add(1, Ordering::Relaxed);
        n.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
    fn observe(&self, _: Event) {}
    fn wants_entries(&self) -> bool {
        false
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("fs", &self.fs).finish()
    }
}
