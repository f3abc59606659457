//! libc's file functions. The linker prefers these definitions, also for shared libraries.
//!
//! Each has the safety contract of its namesake, and passes its arguments on unchanged or in the
//! places that the system call has for them. That is why the `unsafe` blocks here are sound. A
//! variadic function reads the most arguments that it can have. On both architectures they arrive in
//! registers, so one that the caller has left out is an arbitrary number, which nothing then uses.
//!
//! A function that takes only descriptors needs no hook, since `trap` gets its system call. The
//! frequent ones have one because a trap is slow, and those that write because of real files.

use std::ffi::CStr;
use std::mem::transmute;
use std::os::fd::AsRawFd;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};

use libc::*;

use super::call::{
    CREAT, CREATES_PATH, Call, DUPLICATES_MAP, FCHMODAT2, READS_FILE, READS_PATH, REOPENS_STREAM,
    RESOLVES_PATH, SENDFILE, SHARES_MUTEX, STARTS_PROCESS, WRITES_FILE,
};
use super::descriptors;
use super::node::{self, Inheritance};
use super::route::{get_errno, route, set_errno};
use super::{threads, turns};

type Text = *const c_char;
type Any = *mut c_void;
const CWD: c_int = AT_FDCWD;
const NOFOLLOW: c_int = AT_SYMLINK_NOFOLLOW;

/// Calls libc's own function. Its variadic arguments follow a `;`.
macro_rules! real {
    ($name:ident($($arg:ident: $type:ty),*) -> $result:ty) => {
        real!(@find $name, unsafe extern "C" fn($($type),*) -> $result)($($arg),*)
    };
    ($name:ident($($arg:ident: $type:ty),*; $($extra:ident),*) -> $result:ty) => {
        real!(@find $name, unsafe extern "C" fn($($type),*, ...) -> $result)($($arg),*, $($extra),*)
    };
    (@find $name:ident, $signature:ty) => {{
        static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
        let mut address = ADDRESS.load(Relaxed);
        if address.is_null() {
            address = dlsym(RTLD_NEXT, concat!(stringify!($name), "\0").as_ptr().cast());
            assert!(!address.is_null(), "afterimage-libc needs glibc 2.33 or later");
            ADDRESS.store(address, Relaxed);
        }
        transmute::<Any, $signature>(address)
    }};
}

/// `names(arguments) -> result = the system call that it amounts to`. After `=>`: what becomes of
/// a simulated call's result, which is -1 with errno set if it failed. A variadic argument follows a `;`.
macro_rules! hooks {
    ($($($name:ident)|+ : $args:tt -> $result:ty = $number:ident $lowered:tt $(=> $then:expr)?;)*) => {
        $(hooks!(@each [$($name)+] $args $result, $number $lowered [$($then)?]);)*
    };
    (@each [$($name:ident)+] $args:tt $result:ty, $number:ident $lowered:tt $then:tt) => {
        $(hooks!(@one $name $args $result, $number $lowered $then);)+
    };
    (@one $name:ident ($($arg:ident: $type:ty),*) $result:ty, $number:ident ($($lowered:expr),*)
        [$($then:expr)?]) => {
        #[unsafe(no_mangle)]
        #[allow(clippy::redundant_closure_call)]
        unsafe extern "C" fn $name($($arg: $type),*) -> $result {
            unsafe {
                let call = Call::new(stringify!($name), $number, &[$($lowered as usize),*]);
                match route(&call) {
                    Some(result) => $(($then))?(with_errno(result)) as $result,
                    None => real!($name($($arg: $type),*) -> $result),
                }
            }
        }
    };
    (@one $name:ident ($($arg:ident: $type:ty),*; $extra:ident: $extra_type:ty) $result:ty,
        $number:ident ($($lowered:expr),*) []) => {
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($arg: $type),*, mut rest: ...) -> $result {
            unsafe {
                let $extra: $extra_type = rest.next_arg();
                let call = Call::new(stringify!($name), $number, &[$($lowered as usize),*]);
                match route(&call) {
                    Some(result) => with_errno(result) as $result,
                    None => real!($name($($arg: $type),*; $extra) -> $result),
                }
            }
        }
    };
}

hooks! {
    open | open64: (path: Text, flags: c_int; mode: mode_t) -> c_int = SYS_openat(CWD, path, flags);
    __open_2 | __open64_2: (path: Text, flags: c_int) -> c_int = SYS_openat(CWD, path, flags);
    openat | openat64: (dir: c_int, path: Text, flags: c_int; mode: mode_t) -> c_int
        = SYS_openat(dir, path, flags);
    __openat_2 | __openat64_2: (dir: c_int, path: Text, flags: c_int) -> c_int
        = SYS_openat(dir, path, flags);
    creat | creat64: (path: Text, mode: mode_t) -> c_int = SYS_openat(CWD, path, CREAT);
    opendir: (path: Text) -> *mut DIR = SYS_openat(CWD, path, O_DIRECTORY)
        => |fd| wrapped(fd, |fd| fdopendir(fd));
    fopen | fopen64: (path: Text, mode: Text) -> *mut FILE = SYS_openat(CWD, path, flags_of(mode))
        => |fd| wrapped(fd, |fd| stream(fd, mode));

    stat | stat64: (path: Text, out: Any) -> c_int = SYS_newfstatat(CWD, path, out);
    lstat | lstat64: (path: Text, out: Any) -> c_int
        = SYS_newfstatat(CWD, path, out, NOFOLLOW);
    fstatat | fstatat64: (dir: c_int, path: Text, out: Any, flags: c_int) -> c_int
        = SYS_newfstatat(dir, path, out, flags);
    statx: (dir: c_int, path: Text, flags: c_int, mask: c_uint, out: Any) -> c_int
        = SYS_statx(dir, path, flags, mask, out);
    statfs | statfs64: (path: Text, out: Any) -> c_int = SYS_statfs(path, out);
    statvfs | statvfs64: (path: Text, out: Any) -> c_int = SYS_openat(CWD, path, O_PATH)
        => |fd| closing(fd, |fd| fstatvfs(fd, out.cast()).into());
    pathconf: (path: Text, name: c_int) -> c_long = SYS_openat(CWD, path, O_PATH)
        => |fd| closing(fd, |fd| fpathconf(fd, name));
    access | eaccess | euidaccess: (path: Text, mode: c_int) -> c_int = SYS_faccessat(CWD, path, mode);
    faccessat: (dir: c_int, path: Text, mode: c_int, flags: c_int) -> c_int
        = SYS_faccessat2(dir, path, mode, flags);
    readlink: (path: Text, out: Any, len: usize) -> isize = SYS_readlinkat(CWD, path, out, len);
    readlinkat: (dir: c_int, path: Text, out: Any, len: usize) -> isize
        = SYS_readlinkat(dir, path, out, len);
    __readlink_chk: (path: Text, out: Any, len: usize, room: usize) -> isize
        = SYS_readlinkat(CWD, path, out, len.min(room));
    __readlinkat_chk: (dir: c_int, path: Text, out: Any, len: usize, room: usize) -> isize
        = SYS_readlinkat(dir, path, out, len.min(room));

    mkdir: (path: Text, mode: mode_t) -> c_int = SYS_mkdirat(CWD, path);
    mkdirat: (dir: c_int, path: Text, mode: mode_t) -> c_int = SYS_mkdirat(dir, path);
    rmdir: (path: Text) -> c_int = SYS_unlinkat(CWD, path, AT_REMOVEDIR);
    unlink: (path: Text) -> c_int = SYS_unlinkat(CWD, path);
    unlinkat: (dir: c_int, path: Text, flags: c_int) -> c_int = SYS_unlinkat(dir, path, flags);
    remove: (path: Text) -> c_int = SYS_unlinkat(CWD, path)
        => |result| if result < 0 && get_errno() == EISDIR { rmdir(path) } else { result as c_int };
    rename: (from: Text, to: Text) -> c_int = SYS_renameat2(CWD, from, CWD, to);
    renameat: (a: c_int, from: Text, b: c_int, to: Text) -> c_int = SYS_renameat2(a, from, b, to);
    renameat2: (a: c_int, from: Text, b: c_int, to: Text, flags: c_uint) -> c_int
        = SYS_renameat2(a, from, b, to, flags);
    link: (from: Text, to: Text) -> c_int = SYS_linkat(CWD, from, CWD, to);
    linkat: (a: c_int, from: Text, b: c_int, to: Text, flags: c_int) -> c_int
        = SYS_linkat(a, from, b, to, flags);
    symlink: (target: Text, path: Text) -> c_int = SYS_symlinkat(target, CWD, path);
    symlinkat: (target: Text, dir: c_int, path: Text) -> c_int = SYS_symlinkat(target, dir, path);
    truncate | truncate64: (path: Text, len: i64) -> c_int = SYS_truncate(path, len);
    chmod: (path: Text, mode: mode_t) -> c_int = SYS_fchmodat(CWD, path);
    lchmod: (path: Text, mode: mode_t) -> c_int = FCHMODAT2(CWD, path, mode, NOFOLLOW);
    fchmodat: (dir: c_int, path: Text, mode: mode_t, flags: c_int) -> c_int
        = FCHMODAT2(dir, path, mode, flags);
    chown: (path: Text, user: uid_t, group: gid_t) -> c_int = SYS_fchownat(CWD, path);
    lchown: (path: Text, user: uid_t, group: gid_t) -> c_int
        = SYS_fchownat(CWD, path, user, group, NOFOLLOW);
    fchownat: (dir: c_int, path: Text, user: uid_t, group: gid_t, flags: c_int) -> c_int
        = SYS_fchownat(dir, path, user, group, flags);
    utime | utimes: (path: Text, times: Any) -> c_int = SYS_utimensat(CWD, path);
    lutimes: (path: Text, times: Any) -> c_int = SYS_utimensat(CWD, path, 0, NOFOLLOW);
    futimesat: (dir: c_int, path: Text, times: Any) -> c_int = SYS_utimensat(dir, path);
    utimensat: (dir: c_int, path: Text, times: Any, flags: c_int) -> c_int
        = SYS_utimensat(dir, path, times, flags);

    close: (fd: c_int) -> c_int = SYS_close(fd);
    read: (fd: c_int, to: Any, len: usize) -> isize = SYS_read(fd, to, len);
    write: (fd: c_int, from: *const c_void, len: usize) -> isize = SYS_write(fd, from, len);
    writev: (fd: c_int, from: Any, count: c_int) -> isize = SYS_writev(fd, from, count);
    pread | pread64: (fd: c_int, to: Any, len: usize, at: i64) -> isize = SYS_pread64(fd, to, len, at);
    pwrite | pwrite64: (fd: c_int, from: Any, len: usize, at: i64) -> isize
        = SYS_pwrite64(fd, from, len, at);
    pwritev | pwritev64: (fd: c_int, from: Any, count: c_int, at: i64) -> isize
        = SYS_pwritev(fd, from, count, at);
    pwritev2 | pwritev64v2: (fd: c_int, from: Any, count: c_int, at: i64, flags: c_int) -> isize
        = SYS_pwritev2(fd, from, count, at, 0, flags);
    fallocate | fallocate64: (fd: c_int, mode: c_int, at: i64, len: i64) -> c_int
        = SYS_fallocate(fd, mode, at, len);
    posix_fallocate | posix_fallocate64: (fd: c_int, at: i64, len: i64) -> c_int
        = SYS_fallocate(fd, 0, at, len) => |result| if result < 0 { get_errno() } else { 0 };
    copy_file_range: (from: c_int, a: Any, to: c_int, b: Any, len: usize, flags: c_uint) -> isize
        = SYS_copy_file_range(from, a, to);
    splice: (from: c_int, a: Any, to: c_int, b: Any, len: usize, flags: c_uint) -> isize
        = SYS_splice(from, a, to);
    sendfile | sendfile64: (to: c_int, from: c_int, at: Any, len: usize) -> isize = SENDFILE(to, from);
    ioctl: (fd: c_int, request: c_ulong; arg: usize) -> c_int = SYS_ioctl(fd, request);
    lseek | lseek64: (fd: c_int, by: i64, whence: c_int) -> i64 = SYS_lseek(fd, by, whence);
    fsync: (fd: c_int) -> c_int = SYS_fsync(fd);
    fdatasync: (fd: c_int) -> c_int = SYS_fdatasync(fd);
    ftruncate | ftruncate64: (fd: c_int, len: i64) -> c_int = SYS_ftruncate(fd, len);
    fstat | fstat64: (fd: c_int, out: Any) -> c_int = SYS_fstat(fd, out);
    fcntl | fcntl64: (fd: c_int, command: c_int; arg: usize) -> c_int = SYS_fcntl(fd, command, arg);
    mmap | mmap64: (at: Any, len: usize, access: c_int, flags: c_int, fd: c_int, offset: i64) -> Any
        = SYS_mmap(at, len, access, flags, fd, offset);
    msync: (at: Any, len: usize, flags: c_int) -> c_int = SYS_msync(at, len, flags);
    madvise: (at: Any, len: usize, advice: c_int) -> c_int = SYS_madvise(at, len, advice);

    // Not simulated. They have hooks in order to be reported.
    sync: () -> () = SYS_sync() => |_| ();
    chdir: (path: Text) -> c_int = SYS_chdir(path);
    mkfifo: (path: Text, mode: mode_t) -> c_int = CREATES_PATH(path);
    mkfifoat: (dir: c_int, path: Text, mode: mode_t) -> c_int = SYS_mknodat(dir, path);
    mknod: (path: Text, mode: mode_t, device: dev_t) -> c_int = CREATES_PATH(path);
    mknodat: (dir: c_int, path: Text, mode: mode_t, device: dev_t) -> c_int = SYS_mknodat(dir, path);
    freopen | freopen64: (path: Text, mode: Text, stream: Any) -> Any
        = REOPENS_STREAM(CWD, path, flags_of(mode)) => |_| null_mut::<c_void>();
    mkostemps | mkostemps64: (path: Text, len: c_int, flags: c_int) -> c_int = CREATES_PATH(path);
    mkstemp | mkstemp64: (path: Text) -> c_int = CREATES_PATH(path);
    mkostemp | mkostemp64 | mkstemps | mkstemps64: (path: Text, arg: c_int) -> c_int
        = CREATES_PATH(path);
    mkdtemp: (path: Text) -> Any = CREATES_PATH(path) => |_| null_mut::<c_void>();
    scandir | scandir64: (path: Text, out: Any, filter: Any, order: Any) -> c_int = READS_PATH(path);
    getxattr | lgetxattr: (path: Text, name: Text, out: Any, len: usize) -> isize = READS_PATH(path);
    setxattr | lsetxattr: (path: Text, name: Text, from: Any, len: usize, flags: c_int) -> c_int
        = CREATES_PATH(path);
    listxattr | llistxattr: (path: Text, out: Any, len: usize) -> isize = READS_PATH(path);
    removexattr | lremovexattr: (path: Text, name: Text) -> c_int = CREATES_PATH(path);
    scandirat | scandirat64: (dir: c_int, path: Text, out: Any, filter: Any, order: Any) -> c_int
        = READS_PATH(path);
    name_to_handle_at: (dir: c_int, path: Text, out: Any, id: Any, flags: c_int) -> c_int
        = SYS_name_to_handle_at(dir, path);
    // glibc's threads for these block `SIGSYS`, so a trap there would end the process.
    aio_read | aio_read64: (request: *mut aiocb) -> c_int = READS_FILE((*request).aio_fildes);
    aio_write | aio_write64: (request: *mut aiocb) -> c_int = WRITES_FILE((*request).aio_fildes);
    aio_fsync | aio_fsync64: (mode: c_int, request: *mut aiocb) -> c_int
        = WRITES_FILE((*request).aio_fildes);
    lio_listio | lio_listio64: (mode: c_int, list: Any, len: c_int, event: Any) -> c_int
        = SYS_io_setup();
    inotify_add_watch: (fd: c_int, path: Text, mask: u32) -> c_int = READS_PATH(path);
    glob | glob64: (path: Text, flags: c_int, on_error: Any, out: Any) -> c_int = READS_PATH(path)
        => |_| GLOB_ABORTED;
    ftw | ftw64: (path: Text, visit: Any, fds: c_int) -> c_int = READS_PATH(path);
    nftw | nftw64: (path: Text, visit: Any, fds: c_int, flags: c_int) -> c_int = READS_PATH(path);
    fork: () -> pid_t = STARTS_PROCESS();
    system: (command: Text) -> c_int = STARTS_PROCESS();
    popen: (command: Text, mode: Text) -> Any = STARTS_PROCESS() => |_| null_mut::<c_void>();
    posix_spawn | posix_spawnp: (pid: Any, path: Text, files: Any, options: Any, args: Any, env: Any)
        -> c_int = STARTS_PROCESS() => |_| get_errno();
}

/// A library that was built against glibc 2.32 or older calls these, with a version in front. They
/// go to the hooks above, because `dlsym` does not find a symbol that is kept only for old programs.
macro_rules! versioned {
    ($($name:ident($($arg:ident: $type:ty),*) = $call:expr;)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name(_version: c_int, $($arg: $type),*) -> c_int {
            unsafe { $call }
        }
    )*};
}

versioned! {
    __xstat(path: Text, out: Any) = stat(path, out);
    __xstat64(path: Text, out: Any) = stat(path, out);
    __lxstat(path: Text, out: Any) = lstat(path, out);
    __lxstat64(path: Text, out: Any) = lstat(path, out);
    __fxstatat(dir: c_int, path: Text, out: Any, flags: c_int) = fstatat(dir, path, out, flags);
    __fxstatat64(dir: c_int, path: Text, out: Any, flags: c_int) = fstatat(dir, path, out, flags);
    __xmknod(path: Text, mode: mode_t, dev: &dev_t) = mknod(path, mode, *dev);
    __xmknodat(dir: c_int, path: Text, mode: mode_t, dev: &dev_t) = mknodat(dir, path, mode, *dev);
}

fn with_errno(result: isize) -> isize {
    if result < 0 {
        set_errno(-result as c_int);
    }
    result.max(-1)
}

/// Asks a question about a new descriptor, and closes it.
unsafe fn closing(fd: isize, ask: impl FnOnce(c_int) -> c_long) -> c_long {
    if fd < 0 {
        return -1;
    }
    let answer = ask(fd as c_int);
    unsafe { close(fd as c_int) };
    answer
}

/// Hands a new descriptor to one of glibc's streams.
unsafe fn wrapped<T>(fd: isize, wrap: impl FnOnce(c_int) -> *mut T) -> *mut T {
    if fd < 0 {
        return null_mut();
    }
    let stream = wrap(fd as c_int);
    if stream.is_null() {
        unsafe { close(fd as c_int) };
    }
    stream
}

unsafe fn stream(fd: c_int, mode: Text) -> *mut FILE {
    unsafe {
        // `fopen` does this, and `fdopen` does not.
        let only_appends = flags_of(mode) & (O_APPEND | O_ACCMODE) == O_APPEND | O_WRONLY;
        if only_appends && lseek(fd, 0, SEEK_END) < 0 {
            return null_mut();
        }
        fdopen(fd, mode)
    }
}

unsafe fn flags_of(mode: Text) -> c_int {
    let letters = unsafe { CStr::from_ptr(mode) }.to_bytes().iter();
    letters
        .take_while(|letter| **letter != b',')
        .fold(O_RDONLY, |flags, letter| match letter {
            b'w' => CREAT,
            b'a' => O_CREAT | O_WRONLY | O_APPEND,
            b'+' => flags & !O_ACCMODE | O_RDWR,
            b'x' => flags | O_EXCL,
            _ => flags,
        })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __realpath_chk(path: Text, out: *mut c_char, len: usize) -> *mut c_char {
    let mut found = [0 as c_char; PATH_MAX as usize];
    let args = [path as usize, found.as_mut_ptr() as usize];
    unsafe {
        match route(&Call::new("realpath", RESOLVES_PATH, &args)).map(with_errno) {
            Some(-1) => null_mut(),
            Some(_) if out.is_null() => strdup(found.as_ptr()),
            Some(_) => strcpy(out, found.as_ptr()),
            None => real!(__realpath_chk(path: Text, out: *mut c_char, len: usize) -> *mut c_char),
        }
    }
}

/// Not by `dlsym`, which may find an old version of it that refuses null.
#[unsafe(no_mangle)]
unsafe extern "C" fn realpath(path: Text, out: *mut c_char) -> *mut c_char {
    unsafe { __realpath_chk(path, out, PATH_MAX as usize) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn mremap(at: Any, old: usize, new: usize, flags: c_int, mut rest: ...) -> Any {
    unsafe {
        let to: Any = rest.next_arg();
        if (old == 0 || flags & MREMAP_DONTUNMAP != 0)
            && let Some(result) = route(&Call::new("mremap", DUPLICATES_MAP, &[at as usize, 1]))
        {
            return with_errno(result) as Any;
        }
        real!(mremap(at: Any, old: usize, new: usize, flags: c_int; to) -> Any)
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_mutex_init(mutex: Any, options: Any) -> c_int {
    let mut sharing = PTHREAD_PROCESS_PRIVATE;
    unsafe {
        let error = real!(pthread_mutex_init(mutex: Any, options: Any) -> c_int);
        if error == 0 && !options.is_null() {
            pthread_mutexattr_getpshared(options.cast(), &raw mut sharing);
        }
        if sharing == PTHREAD_PROCESS_SHARED {
            route(&Call::new(
                "pthread_mutex_init",
                SHARES_MUTEX,
                &[mutex as usize, 1],
            ));
        }
        error
    }
}

/// A file is always ready, and so is `/dev/null`, which the kernel gets in place of a simulated one.
#[allow(clippy::disallowed_methods, reason = "it is a real device")]
unsafe fn polling(fds: *mut pollfd, len: usize, poll: impl Fn(*mut pollfd) -> c_int) -> c_int {
    let is_file = |it: &pollfd| descriptors::get(it.fd).is_some();
    if fds.is_null() || !(0..len).any(|index| is_file(unsafe { &*fds.add(index) })) {
        return poll(fds);
    }
    let Ok(null) = std::fs::File::open("/dev/null") else {
        return -1;
    };
    let given = unsafe { std::slice::from_raw_parts_mut(fds, len) };
    let mut real = given.to_vec();
    for file in real.iter_mut().filter(|it| is_file(it)) {
        file.fd = null.as_raw_fd();
    }
    let ready = poll(real.as_mut_ptr());
    for (given, real) in given.iter_mut().zip(real) {
        given.revents = real.revents;
    }
    ready
}

macro_rules! polls {
    ($($name:ident($($arg:ident: $type:ty),*);)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name(fds: *mut pollfd, len: usize, $($arg: $type),*) -> c_int {
            unsafe {
                polling(fds, len, |fds| {
                    real!($name(fds: *mut pollfd, len: usize, $($arg: $type),*) -> c_int)
                })
            }
        }
    )*};
}

polls! {
    poll(ms: c_int);
    __poll_chk(ms: c_int, room: usize);
    ppoll(time: Any, mask: Any);
    __ppoll_chk(time: Any, mask: Any, room: usize);
}

/// redb takes its locks this way. std's futexes pass through here too.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(number: c_long, mut rest: ...) -> c_long {
    // SAFETY: glibc's own `syscall` reads all six too, the last one from its caller's stack.
    let args: [usize; 6] = std::array::from_fn(|_| unsafe { rest.next_arg() });
    if number == SYS_futex && args[1] as c_int & FUTEX_CMD_MASK == FUTEX_WAKE {
        turns::note_wake_up();
    }
    match unsafe { Call::of_system(number, args) }.and_then(|call| route(&call)) {
        Some(result) => with_errno(result) as c_long,
        None => unsafe { real_syscall(number, args) },
    }
}

pub(super) unsafe fn real_syscall(number: c_long, [a, b, c, d, e, f]: [usize; 6]) -> c_long {
    unsafe { real!(syscall(number: c_long; a, b, c, d, e, f) -> c_long) }
}

/// A copy of a node's options for a new thread, if its stack is too small for our hooks and handlers.
unsafe fn with_room_for_hooks(options: *const pthread_attr_t) -> Option<pthread_attr_t> {
    const ROOM: usize = 256 << 10;
    unsafe {
        let (mut copy, mut start, mut len) = (*options.as_ref()?, null_mut(), 0);
        pthread_attr_getstack(options, &raw mut start, &raw mut len);
        let has_own_stack = start.addr().wrapping_add(len) != 0;
        let is_small = (1..2 * ROOM).contains(&len) && !has_own_stack && node::is_running();
        (is_small && pthread_attr_setstacksize(&raw mut copy, len + ROOM) == 0).then_some(copy)
    }
}

/// `pthread_exit` unwinds through it.
pub(super) type Start = unsafe extern "C-unwind" fn(Any) -> Any;

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(thread: Any, options: Any, start: Start, arg: Any) -> c_int {
    unsafe extern "C-unwind" fn inherit(boxed: Any) -> Any {
        // SAFETY: it is the box from below, which only this thread has.
        let (inheritance, start, arg) =
            *unsafe { Box::<(Inheritance, Start, Any)>::from_raw(boxed.cast()) };
        inheritance.accept();
        unsafe { start(arg) }
    }
    turns::note_wake_up();
    let mut roomier = unsafe { with_room_for_hooks(options.cast()) };
    let options = roomier
        .as_mut()
        .map_or(options, |it| std::ptr::from_mut(it).cast());
    let create = |start: Start, arg: Any| unsafe {
        real!(pthread_create(thread: Any, options: Any, start: Start, arg: Any) -> c_int)
    };
    if let Some(error) = unsafe { threads::create(start, arg, &create) } {
        return error;
    }
    let Some(inheritance) = Inheritance::of_this_thread() else {
        return create(start, arg);
    };
    let boxed = Box::into_raw(Box::new((inheritance, start, arg)));
    let error = create(inherit, boxed.cast());
    if error != 0 {
        // SAFETY: no thread has got it.
        drop(unsafe { Box::from_raw(boxed) });
    }
    error
}

/// glibc's own bypasses the symbol `pthread_create`. `thrd_join` keeps only the low half of the
/// result, and both architectures return an `int` in the low half of a pointer's register.
#[unsafe(no_mangle)]
unsafe extern "C" fn thrd_create(thread: Any, start: Start, arg: Any) -> c_int {
    const THRD_ERROR: c_int = 2;
    const THRD_NOMEM: c_int = 3;
    match unsafe { pthread_create(thread, null_mut(), start, arg) } {
        0 => 0,
        ENOMEM => THRD_NOMEM,
        _ => THRD_ERROR,
    }
}
