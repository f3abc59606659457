//! The notes of a recording which say that it hides crash states of the program.

pub const LATE_OUTPUT: &str =
    "the program collects what it prints, so its promises count too late: have it flush each line";
pub const LATE_MAP: &str = "a memory map is seen only when the kernel writes it back";
pub const UNKNOWN_RANGE: &str = "an msync may have been taken for a sync of the whole file";
pub const ORDERED_BATCH: &str =
    "writes with O_DSYNC that were submitted together count as durable in the order of their batch";

/// Whether this note of a recording means that no search of it can be complete: the program may
/// lose data in a way that the recording does not show.
pub fn leaves_out(note: &str) -> bool {
    let all = [LATE_OUTPUT, LATE_MAP, UNKNOWN_RANGE, ORDERED_BATCH];
    all.iter().any(|start| note.starts_with(start))
}
