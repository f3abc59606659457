//! The program's allocator: mimalloc for most blocks, and the system's for large ones.
//!
//! Disks are forked and dropped by the million. Half of an exploration's time would go into the
//! system's allocator. But the system maps a large block on its own. Such a block grows without a
//! copy, and its pages cost nothing until they are used. A recording needs both: its bytes grow in
//! one block, and each thread of the mount has a buffer of 16 MiB that it hardly touches.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};

use mimalloc::MiMalloc;

/// A block of at least this many bytes is large.
const LARGE: usize = 64 << 10;

pub struct Allocator;

// SAFETY: the size of a block decides which allocator has it, in all four functions. The callers'
// promises are passed on.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.size() {
            ..LARGE => unsafe { MiMalloc.alloc(layout) },
            _ => unsafe { System.alloc(layout) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match layout.size() {
            ..LARGE => unsafe { MiMalloc.alloc_zeroed(layout) },
            _ => unsafe { System.alloc_zeroed(layout) },
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match layout.size() {
            ..LARGE => unsafe { MiMalloc.dealloc(block, layout) },
            _ => unsafe { System.dealloc(block, layout) },
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match (layout.size(), size) {
            (..LARGE, ..LARGE) => unsafe { MiMalloc.realloc(block, layout, size) },
            (LARGE.., LARGE..) => unsafe { System.realloc(block, layout, size) },
            (old_size, _) => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, old_size.min(size));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}
