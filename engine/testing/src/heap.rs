//! Measures how much memory some code allocates. Each thread is counted by itself, so tests that
//! run at the same time do not disturb each other.

#![allow(unsafe_code, reason = "an allocator needs it")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// A test that calls [`heap_of`] must have this as its `#[global_allocator]`.
pub struct CountingAllocator;

/// What was allocated, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct HeapUse {
    /// The most at any moment, above what was allocated before.
    pub peak: usize,
    /// The largest single allocation.
    pub largest: usize,
}

thread_local! {
    static LIVE: Cell<usize> = const { Cell::new(0) };
    static PEAK: Cell<usize> = const { Cell::new(0) };
    static LARGEST: Cell<usize> = const { Cell::new(0) };
}

/// Runs `work`. Returns its result, and what it allocated on this thread.
pub fn heap_of<T>(work: impl FnOnce() -> T) -> (T, HeapUse) {
    for counter in [&LIVE, &PEAK, &LARGEST] {
        counter.set(0);
    }
    let result = work();
    let (peak, largest) = (PEAK.get(), LARGEST.get());
    (result, HeapUse { peak, largest })
}

// SAFETY: all memory is the system allocator's; counting allocates nothing. The trait's own
// `realloc` and `alloc_zeroed` call these two.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE.set(LIVE.get() + layout.size());
        PEAK.set(PEAK.get().max(LIVE.get()));
        LARGEST.set(LARGEST.get().max(layout.size()));
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        LIVE.set(LIVE.get().saturating_sub(layout.size()));
        unsafe { System.dealloc(memory, layout) }
    }
}
