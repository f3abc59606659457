//! Test helpers for the engine, the simulator, the OpenRaft adapter and the fuzzers: sample entries
//! (`data`), fault injection (`hook`), disks (`memory`, `real`), a node's `peers`, and running a store's tasks to
//! completion (`store`). A helper that returns no `Result` panics on an error.

mod data;
mod heap;
mod hook;
mod inspect;
mod memory;
mod peers;
mod real;
mod store;
mod wait;

pub use data::{LAST_PIECE, MORE_PIECES, batch, entry, meta, seal, source, vote};
pub use heap::{CountingAllocator, HeapUse, heap_of};
pub use hook::{Call, Op, Switch, failing, hooked, hooked_writing_through};
pub use inspect::inspect;
pub use memory::Memory;
pub use peers::{Peers, wire_bytes};
pub use real::{files_in, host, open_on, open_seeded, segments};
pub use store::{StoreExt, finish};
pub use wait::wait_until;
