//! The crate's integration tests. They are one program, because each further one would compile and
//! link its own copy of what they share. A new file runs only once it is listed here.

mod decode;
mod golden;
mod host;
mod large_snapshot;
mod large_tail;
mod meter;
mod node;
mod operations;
mod promises;
mod raft;
mod reading;
mod recovery;
mod repair;
mod threads;
#[cfg(feature = "tracing")]
mod tracing;

/// For the tests that bound how much memory an operation takes.
#[global_allocator]
static ALLOCATOR: afterimage_testing::CountingAllocator = afterimage_testing::CountingAllocator;
