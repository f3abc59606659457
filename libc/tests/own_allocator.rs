//! The scheduler allocates too, so it must not preempt a thread that holds the allocator's lock.
#![cfg(target_arch = "x86_64")]
#![allow(unsafe_code, clippy::disallowed_methods)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::{fs, thread};

use afterimage_disk::explore::Explore;

struct Locking(AtomicBool);

#[global_allocator]
static ALLOCATOR: Locking = Locking(AtomicBool::new(false));

// SAFETY: it passes each call on.
unsafe impl GlobalAlloc for Locking {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let mut tries = 0..100_000;
        while self.0.swap(true, SeqCst) {
            // The test is to fail, and not to hang.
            tries.next().unwrap_or_else(|| std::process::abort());
            thread::yield_now();
        }
        (unsafe { System.alloc(layout) }, self.0.store(false, SeqCst)).0
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        unsafe { System.dealloc(memory, layout) };
    }
}

#[test]
fn an_allocator_with_a_spin_lock_works() {
    let write = |name: u8| fs::write(format!("/sim/{name}"), "").unwrap();
    let mount = afterimage_libc::mount("/sim");
    let explore = Explore::new().integrity(true);
    let explored = mount.schedule_threads(explore).run::<(), _, _>(
        |_, _| {
            thread::scope(|scope| (scope.spawn(|| write(1)), write(2)).1);
            Ok(())
        },
        |_, _| Ok(fs::read_dir("/sim").map(drop)?),
    );
    explored.assert();
}
