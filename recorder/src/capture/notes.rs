//! The notes of a recording that other code looks for, or that both back ends make.

pub const LATE_OUTPUT: &str =
    "the program collects what it prints, so its promises count too late: have it flush each line";
pub const LATE_MAP: &str = "a memory map is seen only when the kernel writes it back";
pub const UNKNOWN_RANGE: &str = "an msync may have been taken for a sync of the whole file";
pub const ORDERED_BATCH: &str =
    "writes with O_DSYNC that were submitted together count as durable in the order of their batch";

pub const LARGE_MAP: &str = "ptrace sees the stores to a memory map of over 16 MiB too late: after the writes that follow them";

/// The beginning of the note that each recording by ptrace has.
pub const PTRACE: &str = "recorded with ptrace";

pub const ONLY_LIBC_SYNCS: &str =
    "without seccomp, sync_file_range, syncfs and sync are not seen unless libc makes them";
pub const UNSEEN_SYNCS: &str = "sync_file_range, syncfs and sync are not seen on this machine";

pub const NAME_NOT_UTF8: &str = "refused: a name that is not UTF-8";
pub const TARGET_NOT_UTF8: &str = "refused: a symbolic link whose target is not UTF-8";
pub const DEVICE: &str = "refused: a device file";
pub const LINK_TO_SPECIAL: &str = "refused: a hard link to what is not a regular file";
pub const WHITEOUT: &str = "refused: a rename that leaves a whiteout";
pub const EXTENDED_ATTRIBUTE: &str = "refused: the extended attribute";
pub const OUTSIDE: &str = "refused: a change outside of the recorded directory";
pub const IO_URING: &str = "refused: io_uring, whose requests ptrace can't see";
pub const LIBAIO: &str = "refused: libaio (io_setup), whose requests ptrace can't see";

pub const ORIGINAL: &str = "refused: a change of your own files:";
pub const ELSEWHERE: &str = "not tested: the changes of files outside of the recorded directory:";
pub const CROSS_DEVICE: &str = "a rename failed with EXDEV, because the recorded directory is a \
    filesystem of its own. If the program then copies the file, a finding may not apply where both \
    directories are on one filesystem. The other directory:";

/// Whether this note of a recording means that no search of it can be complete: the program may
/// lose data in a way that the recording does not show.
pub fn leaves_out(note: &str) -> bool {
    let all = [
        LATE_OUTPUT,
        LATE_MAP,
        LARGE_MAP,
        UNKNOWN_RANGE,
        ORDERED_BATCH,
        ORIGINAL,
        CROSS_DEVICE,
    ];
    all.iter().any(|start| note.starts_with(start))
}
