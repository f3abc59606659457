//! A file call in the form of a system call, and the table of what each call's arguments are.
#![allow(non_upper_case_globals, reason = "libc's names")]

use std::ffi::CStr;
use std::slice;

use libc::*;

use super::escape::{Answer, errno};

/// Stands for a function of libc that is not simulated, and reads the path in its first argument.
pub(super) const READS_PATH: c_long = -1;
/// The same for one that creates something there.
pub(super) const CREATES_PATH: c_long = -2;
/// Stands for the functions that start a process, whose file calls would be real.
pub(super) const STARTS_PROCESS: c_long = -3;
/// Stands for `realpath`, with room for `PATH_MAX` bytes in its second argument.
pub(super) const RESOLVES_PATH: c_long = -4;
/// Follows a `pthread_mutex_init` for several processes, with the mutex and a length of 1.
pub(super) const SHARES_MUTEX: c_long = -5;
/// Stands for an `mremap` that leaves the old map in place, so that nobody would watch the new one.
pub(super) const DUPLICATES_MAP: c_long = -6;
/// Stands for a function of libc that is not simulated, and reads the descriptor in its first argument.
pub(super) const READS_FILE: c_long = -7;
/// The same for one that writes to the descriptor.
pub(super) const WRITES_FILE: c_long = -8;
/// Stands for `freopen`, which is not simulated, with the arguments of `openat`.
pub(super) const REOPENS_STREAM: c_long = -9;
pub(super) const FCHMODAT2: c_long = 452;
/// Not in the `libc` crate for every architecture.
pub(super) const FADVISE: c_long = if cfg!(target_arch = "x86_64") {
    221
} else {
    223
};
pub(super) const SENDFILE: c_long = if cfg!(target_arch = "x86_64") { 40 } else { 71 };
const RENAMEAT: c_long = if cfg!(target_arch = "x86_64") {
    264
} else {
    38
};
pub(super) const SYNC_FILE_RANGE: c_long = if cfg!(target_arch = "x86_64") {
    277
} else {
    84
};

#[derive(Clone, Copy)]
pub(super) struct Call {
    /// The function, or else the system call.
    pub name: &'static str,
    /// Private, because it says which of the arguments are pointers.
    number: c_long,
    args: [usize; 6],
}

/// Which arguments name files.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    /// A call that writes does so to the first of these.
    Descriptors(&'static [usize]),
    /// Each path, after the descriptor of its directory if it has one.
    Paths(&'static [(Option<usize>, usize)]),
    /// None: the call can affect any file.
    Global,
}

const FD: Shape = Shape::Descriptors(&[0]);
const PATH: Shape = Shape::Paths(&[(None, 0)]);
const AT: Shape = Shape::Paths(&[(Some(0), 1)]);

macro_rules! table {
    ($($shape:expr => $(#[$only:meta])? $($number:ident)*;)*) => {
        /// The name and the shape of a system call that concerns files.
        #[inline(always)]
        pub(super) fn describe(number: c_long) -> Option<(&'static str, Shape)> {
            $($(#[$only])? match number {
                $($number => return Some((stringify!($number), $shape)),)*
                _ => {}
            };)*
            None
        }
    };
}

table! {
    FD => SYS_close SYS_read SYS_write SYS_pread64 SYS_pwrite64 SYS_readv SYS_writev SYS_preadv
        SYS_pwritev SYS_preadv2 SYS_pwritev2 SYS_lseek SYS_fsync SYS_fdatasync SYS_syncfs
        SYNC_FILE_RANGE SYS_ftruncate SYS_fallocate FADVISE SYS_readahead SYS_fstat SYS_fstatfs
        SYS_fchmod SYS_fchown SYS_fchdir SYS_flock SYS_fcntl SYS_ioctl SYS_dup SYS_getdents64
        SYS_fgetxattr SYS_fsetxattr SYS_flistxattr SYS_fremovexattr READS_FILE WRITES_FILE;
    Shape::Descriptors(&[2]) => SYS_epoll_ctl;
    Shape::Descriptors(&[0, 1]) => SYS_dup3 SENDFILE;
    Shape::Descriptors(&[2, 0]) => SYS_copy_file_range SYS_splice;
    Shape::Descriptors(&[4]) => SYS_mmap;
    AT => SYS_openat SYS_openat2 SYS_mkdirat SYS_mknodat SYS_unlinkat SYS_newfstatat SYS_statx
        SYS_faccessat SYS_faccessat2 SYS_readlinkat SYS_fchmodat FCHMODAT2 SYS_fchownat
        SYS_utimensat SYS_name_to_handle_at REOPENS_STREAM;
    PATH => SYS_truncate SYS_statfs SYS_chdir SYS_getxattr SYS_setxattr READS_PATH CREATES_PATH
        RESOLVES_PATH SYS_lgetxattr SYS_lsetxattr SYS_listxattr SYS_llistxattr SYS_removexattr
        SYS_lremovexattr;
    Shape::Paths(&[(None, 1)]) => SYS_inotify_add_watch;
    Shape::Paths(&[(Some(0), 1), (Some(2), 3)]) => RENAMEAT SYS_renameat2 SYS_linkat;
    Shape::Paths(&[(Some(1), 2)]) => SYS_symlinkat;
    Shape::Global => SYS_sync SYS_msync SYS_madvise SYS_io_uring_setup SYS_io_setup STARTS_PROCESS
        SHARES_MUTEX DUPLICATES_MAP;
    Shape::Descriptors(&[0, 1]) => #[cfg(target_arch = "x86_64")]
        SYS_dup2;
    // `Call::of_system` turns these into the ones above.
    PATH => #[cfg(target_arch = "x86_64")]
        SYS_open SYS_creat SYS_stat SYS_lstat SYS_access SYS_readlink SYS_mkdir SYS_rmdir
        SYS_unlink SYS_rename SYS_link SYS_symlink SYS_chmod SYS_chown SYS_lchown SYS_utime
        SYS_utimes SYS_mknod;
}

impl Call {
    /// # Safety
    ///
    /// The pointers among the arguments must be null or valid for this system call, for as long as
    /// the result is used.
    #[inline(always)]
    pub unsafe fn new(name: &'static str, number: c_long, given: &[usize]) -> Self {
        let mut args = [0; 6];
        args[..given.len()].copy_from_slice(given);
        Call { name, number, args }
    }

    /// A system call in its most general form. `None` if it does not concern files.
    ///
    /// # Safety
    ///
    /// As for [`Call::new`].
    #[inline]
    pub unsafe fn of_system(number: c_long, args: [usize; 6]) -> Option<Self> {
        let name = describe(number)
            .filter(|_| number >= 0)?
            .0
            .trim_start_matches("SYS_");
        // SAFETY: each form has the same pointers, with the same meaning.
        let call = |number, args: &[usize]| Some(unsafe { Call::new(name, number, args) });
        #[cfg(target_arch = "x86_64")]
        {
            let (cwd, [a, b, c, ..]) = (AT_FDCWD as usize, args);
            match number {
                SYS_open => return call(SYS_openat, &[cwd, a, b]),
                SYS_creat => return call(SYS_openat, &[cwd, a, CREAT as usize]),
                SYS_stat => return call(SYS_newfstatat, &[cwd, a, b]),
                SYS_lstat => {
                    return call(SYS_newfstatat, &[cwd, a, b, AT_SYMLINK_NOFOLLOW as usize]);
                }
                SYS_access => return call(SYS_faccessat, &[cwd, a, b]),
                SYS_readlink => return call(SYS_readlinkat, &[cwd, a, b, c]),
                SYS_mkdir => return call(SYS_mkdirat, &[cwd, a]),
                SYS_rmdir => return call(SYS_unlinkat, &[cwd, a, AT_REMOVEDIR as usize]),
                SYS_unlink => return call(SYS_unlinkat, &[cwd, a]),
                SYS_rename => return call(SYS_renameat2, &[cwd, a, cwd, b]),
                SYS_link => return call(SYS_linkat, &[cwd, a, cwd, b]),
                SYS_symlink => return call(SYS_symlinkat, &[a, cwd, b]),
                SYS_chmod => return call(SYS_fchmodat, &[cwd, a]),
                SYS_chown => return call(SYS_fchownat, &[cwd, a]),
                SYS_lchown => {
                    return call(SYS_fchownat, &[cwd, a, b, c, AT_SYMLINK_NOFOLLOW as usize]);
                }
                SYS_utime | SYS_utimes => return call(SYS_utimensat, &[cwd, a]),
                SYS_mknod => return call(SYS_mknodat, &[cwd, a]),
                _ => {}
            }
        }
        match number {
            RENAMEAT => call(SYS_renameat2, &args[..4]),
            _ => call(number, &args),
        }
    }

    #[inline(always)]
    pub fn number(&self) -> c_long {
        self.number
    }

    #[inline(always)]
    pub fn is_sync(&self) -> bool {
        matches!(self.number, SYS_fsync | SYS_fdatasync | SYS_msync)
    }

    /// Whether it can change a file or a directory entry.
    #[inline(always)]
    pub fn writes(&self) -> bool {
        match self.number {
            SYS_openat | REOPENS_STREAM => self.int(2) & (O_ACCMODE | O_CREAT | O_TRUNC) != 0,
            // SAFETY: `open_how` begins with the flags.
            SYS_openat2 => unsafe { self.get::<c_int>(2) }
                .is_ok_and(|flags| flags & (O_ACCMODE | O_CREAT | O_TRUNC) != 0),
            SYS_mmap => self.int(2) & PROT_WRITE != 0 && self.int(3) & MAP_SHARED != 0,
            SYS_write | SYS_pwrite64 | SYS_writev | SYS_pwritev | SYS_ftruncate | SYS_truncate
            | SYS_fallocate | SYS_mkdirat | SYS_mknodat | SYS_unlinkat | SYS_renameat2
            | SYS_linkat | SYS_symlinkat | CREATES_PATH => true,
            SYS_pwritev2 | SYS_copy_file_range | SYS_splice | SENDFILE | WRITES_FILE => true,
            SYS_ioctl => matches!(self.int(1) as Ioctl, FICLONE | FICLONERANGE),
            // It gives away a write that had no hook, such as that of a C stream.
            SYS_fsync | SYS_fdatasync => true,
            _ => false,
        }
    }

    /// The flags with `AT_SYMLINK_NOFOLLOW` and `AT_EMPTY_PATH`, or 0 if the call has none.
    pub fn lookup_flags(&self) -> c_int {
        match self.number {
            SYS_statx => self.int(2),
            SYS_newfstatat | SYS_utimensat | SYS_faccessat2 | FCHMODAT2 => self.int(3),
            SYS_fchownat => self.int(4),
            _ => 0,
        }
    }

    /// The flags of `openat`, without those that `O_PATH` turns off.
    pub fn open_flags(&self) -> c_int {
        match self.int(2) {
            flags if flags & O_PATH != 0 => flags & (O_PATH | O_DIRECTORY | O_NOFOLLOW),
            flags => flags,
        }
    }

    #[inline(always)]
    pub fn int(&self, index: usize) -> c_int {
        self.args[index] as c_int
    }

    pub fn size(&self, index: usize) -> usize {
        self.args[index]
    }

    /// An offset or a length, which must not be negative.
    pub fn offset(&self, index: usize) -> Answer<u64> {
        u64::try_from(self.args[index] as i64).or(errno(EINVAL))
    }

    /// Each path that the call names, after the descriptor of its directory.
    pub fn paths(&self) -> impl ExactSizeIterator<Item = (c_int, &[u8])> + Clone {
        let indexes = match describe(self.number) {
            Some((_, Shape::Paths(indexes))) => indexes,
            _ => &[],
        };
        indexes.iter().map(|(dir, path)| {
            // SAFETY: the table lists this argument as a path.
            (dir.map_or(AT_FDCWD, |dir| self.int(dir)), unsafe {
                self.text(*path)
            })
        })
    }

    /// Null is empty.
    ///
    /// # Safety
    ///
    /// The system call reads a C string at this argument.
    pub unsafe fn text(&self, index: usize) -> &[u8] {
        match self.args[index] {
            0 => &[],
            // SAFETY: the caller's promise, and that of `new`.
            text => unsafe { CStr::from_ptr(text as *const c_char) }.to_bytes(),
        }
    }

    /// # Safety
    ///
    /// The system call may write this many bytes at this argument.
    pub unsafe fn put_bytes(&self, index: usize, bytes: &[u8]) -> Answer {
        match self.args[index] {
            0 => return errno(EFAULT),
            // SAFETY: the caller's promise, and that of `new`.
            to => unsafe { (to as *mut u8).copy_from(bytes.as_ptr(), bytes.len()) },
        }
        Ok(bytes.len())
    }

    /// # Safety
    ///
    /// The system call reads a `T` at this argument.
    pub unsafe fn get<T>(&self, index: usize) -> Answer<T> {
        match self.args[index] {
            0 => errno(EFAULT),
            // SAFETY: the caller's promise, and that of `new`.
            from => Ok(unsafe { (from as *const T).read_unaligned() }),
        }
    }

    /// # Safety
    ///
    /// The system call writes a `T` at this argument.
    pub unsafe fn put<T>(&self, index: usize, value: T) -> Answer {
        match self.args[index] {
            0 => return errno(EFAULT),
            // SAFETY: the caller's promise, and that of `new`.
            to => unsafe { (to as *mut T).write_unaligned(value) },
        }
        Ok(0)
    }

    /// The buffers of a read or a write, without the empty ones.
    pub fn buffers(&self) -> Answer<Vec<iovec>> {
        const VECTORED: [c_long; 6] = [
            SYS_readv,
            SYS_writev,
            SYS_preadv,
            SYS_pwritev,
            SYS_preadv2,
            SYS_pwritev2,
        ];
        let (iov_base, iov_len) = (self.args[1] as *mut c_void, self.args[2]);
        let mut buffers = match self.number {
            SYS_read | SYS_write | SYS_pread64 | SYS_pwrite64 => vec![iovec { iov_base, iov_len }],
            number if !VECTORED.contains(&number) => {
                unreachable!("{} has no buffers", self.name)
            }
            _ if !(0..=UIO_MAXIOV).contains(&self.int(2)) => return errno(EINVAL),
            _ if self.int(2) == 0 => Vec::new(),
            _ if iov_base.is_null() => return errno(EFAULT),
            // SAFETY: the vectored calls take an array and its length here.
            _ => unsafe { slice::from_raw_parts(iov_base.cast(), self.int(2) as usize) }.to_vec(),
        };
        buffers.retain(|buffer| buffer.iov_len > 0);
        if buffers.iter().any(|buffer| buffer.iov_base.is_null()) {
            return errno(EFAULT);
        }
        Ok(buffers)
    }
}

/// The flags that `creat` stands for.
pub(super) const CREAT: c_int = O_CREAT | O_WRONLY | O_TRUNC;
