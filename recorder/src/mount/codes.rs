//! The `ioctl` request codes by which the `LD_PRELOAD` library reports calls that FUSE does not
//! see. It issues them on files of the mount. Library and recorder both compile this file.

/// Linux's `_IOW(0xaf, number, [u64; words])`, or `_IO` if there is no argument. From the top, its
/// fields are: "the caller passes data", the size in bytes, our type of `ioctl`, and the number.
const fn code(number: u32, words: u32) -> u32 {
    (if words > 0 { 1 << 30 } else { 0 }) | (words * 8) << 16 | 0xaf << 8 | number
}

/// Asks whether stdout is recorded, to make it line-buffered then: 0 means yes, an error no.
pub const IS_OUTPUT: u32 = code(0xe0, 0);
/// The file is about to be mapped, shared and writable.
pub const MAPPED: u32 = code(0xe1, 0);
/// `sync_file_range` has returned; offset and length.
pub const SYNC_RANGE: u32 = code(0xe2, 2);
/// `sync` or `syncfs` has returned.
pub const SYNC_ALL: u32 = code(0xe3, 0);
/// `fallocate` in a mode that FUSE refuses; mode, offset and length.
pub const ALLOCATE: u32 = code(0xe4, 3);
/// Reports nothing. The recorder itself makes this call to know that all earlier requests are
/// recorded.
pub const BARRIER: u32 = code(0xe5, 0);

/// The library puts this into the upper half of a sync's first argument, which the kernel ignores.
/// `raw_syncs.rs` lets such calls pass.
pub const REPORTED: u32 = 0x6166_7465;

/// How the recorder's `PYTHONUNBUFFERED` and `PERL5OPT` end, apart from a last digit. That is 1 to
/// turn buffering off. The library sets it to 0 in a process whose output goes to a file.
pub const PYTHON_SWITCH: &str = "000";
/// `-M` lets us pass code after the name of any module.
pub const PERL_SWITCH: &str = "-Mvars;$|=";

/// The size of the library's buffer for the path of the mount.
pub const PATH_LEN: usize = 256;
/// The placeholder in that buffer. The recorder finds it in the binary, and patches the path in.
pub const NO_PATH: &[u8] = b"afterimage: the directory of the mount";
