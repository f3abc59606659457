//! The table in which the preloaded library notes the stacks that have allocated tokio's tasks. The library and the
//! recorder both compile this file.
//!
//! The table is an array of words. The first is 1 once a slot is in use, and the slots follow. A slot has the address
//! of a task, and then the return addresses of the stack, innermost first, up to a zero or to the slot's end.

/// The name under which the library exports the table.
pub const SYMBOL: &str = "AFTERIMAGE_TASKS";
/// tokio aligns each task to two cache lines. Little else has this alignment.
pub const TASK_ALIGNMENT: usize = 128;
pub const SLOTS: usize = 1024;
pub const SLOT_WORDS: usize = 64;

/// The index of the first word of the slot for a task at this address. Tasks can displace each other.
pub fn slot_of(task: usize) -> usize {
    1 + task / TASK_ALIGNMENT % SLOTS * SLOT_WORDS
}
