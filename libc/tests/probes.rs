//! Single calls on which the tools may differ from Linux, and what Linux answers.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use libc::*;

use crate::pages::{Map, PAGE, RW, open};

pub struct Probe {
    /// In Markdown.
    pub name: &'static str,
    /// The error of Linux on ext4, or 0.
    pub errno: c_int,
    /// Whether other filesystems may answer otherwise.
    pub needs_ext4: bool,
    /// It gets a file that `create` has made.
    pub call: fn(&Path) -> io::Result<()>,
}

const fn probe(name: &'static str, errno: c_int, call: fn(&Path) -> io::Result<()>) -> Probe {
    Probe {
        name,
        errno,
        needs_ext4: false,
        call,
    }
}

const fn on_ext4(name: &'static str, errno: c_int, call: fn(&Path) -> io::Result<()>) -> Probe {
    Probe {
        needs_ext4: true,
        ..probe(name, errno, call)
    }
}

/// Calls a function of libc.
macro_rules! call {
    ($call:expr) => {
        // SAFETY: each probe passes pointers that are valid for the lengths which it gives.
        match unsafe { $call } {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        }
    };
}

/// The name of the probe that the recorders refuse on every filesystem.
pub const SETS_ATTRIBUTE: &str = "`setxattr`";
const CLOSED: c_int = 999;
const F_SET_RW_HINT: c_int = 1036;
const BLOCK: off_t = PAGE as off_t;

#[rustfmt::skip]
pub const PROBES: &[Probe] = &[
    probe("`mprotect` makes a shared map writable", 0, make_writable),
    probe("`msync` of a read-only map", 0, |f| sync_map(f, 0, MS_SYNC)),
    probe("`syncfs`", 0, |f| call!(syncfs(writable(f).as_raw_fd()))),
    probe("`sync_file_range`", 0, |f| call!(sync_file_range(writable(f).as_raw_fd(), 0, 0, SYNC_FILE_RANGE_WRITE))),
    probe("`RWF_APPEND`", 0, |f| write_with(f, RWF_APPEND)),
    probe("`RWF_HIPRI`", 0, |f| write_with(f, RWF_HIPRI)),
    on_ext4("`O_DIRECT`", 0, |f| direct(f, 0, true)),
    probe("`F_SET_RW_HINT`", 0, |f| call!(fcntl(writable(f).as_raw_fd(), F_SET_RW_HINT, &2_u64))),
    probe("`fallocate`", 0, |f| allocate(f, 0)),
    probe("`FALLOC_FL_KEEP_SIZE`", 0, |f| allocate(f, FALLOC_FL_KEEP_SIZE)),
    probe("`FALLOC_FL_PUNCH_HOLE`", 0, |f| allocate(f, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE)),
    on_ext4("`FALLOC_FL_ZERO_RANGE`", 0, |f| allocate(f, FALLOC_FL_ZERO_RANGE)),
    on_ext4("`FALLOC_FL_COLLAPSE_RANGE`", 0, |f| allocate(f, FALLOC_FL_COLLAPSE_RANGE)),
    probe("`copy_file_range`", 0, |f| copy(f, |from, to| call!(copy_file_range(from, &mut 0, to, &mut 0, PAGE, 0)))),
    probe("`sendfile` to a file", 0, |f| copy(f, |from, to| call!(sendfile(to, from, &mut 0, PAGE)))),
    probe("`splice` to a file", 0, splice_from_pipe),
    probe("`O_TMPFILE`", 0, |f| File::options().write(true).custom_flags(O_TMPFILE).open(f.parent().unwrap()).map(drop)),
    probe("`RENAME_EXCHANGE`", 0, exchange),
    probe("`openat2`", 0, |f| open_resolving(f, 0)),
    probe("`openat2` with `RESOLVE_` flags", 0, |f| open_resolving(f, RESOLVE_NO_MAGICLINKS)),
    probe("`utimes` as a raw call", 0, |f| call!(syscall(SYS_utimes, text(f).as_ptr(), &[1_i64, 0, 1, 0]))),
    probe("`mkfifo`", 0, |f| call!(mkfifo(text(&f.with_extension("pipe")).as_ptr(), 0o600))),
    on_ext4(SETS_ATTRIBUTE, 0, |f| call!(setxattr(text(f).as_ptr(), c"user.a".as_ptr(), c"b".as_ptr().cast(), 1, 0))),
    probe("Linux AIO", 0, write_asynchronously),
    probe("`msync` of an unaligned address", EINVAL, |f| sync_map(f, 4, MS_SYNC)),
    probe("`msync` with `MS_SYNC` and `MS_ASYNC`", EINVAL, |f| sync_map(f, 0, MS_SYNC | MS_ASYNC)),
    on_ext4("An unaligned write with `O_DIRECT`", EINVAL, |f| direct(f, 100, true)),
    on_ext4("An unaligned read with `O_DIRECT`", EINVAL, |f| direct(f, 100, false)),
    probe("`fsync` of an `O_PATH` descriptor", EBADF, |f| open(f, O_PATH).sync_all()),
    probe("`syncfs` of an `O_PATH` descriptor", EBADF, |f| call!(syncfs(open(f, O_PATH).as_raw_fd()))),
    probe("`sync_file_range` of a closed descriptor", EBADF, |_| call!(sync_file_range(CLOSED, 0, 0, 0))),
    probe("`sync_file_range` with an unknown flag", EINVAL, |f| call!(sync_file_range(writable(f).as_raw_fd(), 0, 0, 8))),
    probe("`pwritev2` with an unknown flag", EOPNOTSUPP, |f| write_with(f, 1 << 30)),
    probe("`ftruncate` of a read-only descriptor", EINVAL, |f| open(f, O_RDONLY).set_len(0)),
    probe("`fallocate` of a read-only descriptor", EBADF, |f| call!(fallocate(open(f, O_RDONLY).as_raw_fd(), 0, 0, 1))),
    probe("`rename` of a file to a name with a final slash", ENOTDIR, |f| fs::rename(f, f.with_extension("new").join(""))),
];

fn writable(path: &Path) -> File {
    open(path, O_RDWR)
}

fn text(path: &Path) -> CString {
    CString::new(path.as_os_str().as_bytes()).unwrap()
}

fn make_writable(path: &Path) -> io::Result<()> {
    let map = Map::new(&writable(path), PROT_READ, MAP_SHARED);
    call!(mprotect(map.start, map.len, RW))?;
    map.store(0, 7);
    assert_eq!(fs::read(path)?[0], 7);
    Ok(())
}

fn sync_map(path: &Path, offset: usize, flags: c_int) -> io::Result<()> {
    let map = Map::new(&writable(path), PROT_READ, MAP_SHARED);
    call!(msync(map.start.wrapping_byte_add(offset), 1, flags))
}

fn write_with(path: &Path, flags: c_int) -> io::Result<()> {
    let mut byte = 7_u8;
    let buffer = iovec {
        iov_base: (&raw mut byte).cast(),
        iov_len: 1,
    };
    call!(pwritev2(writable(path).as_raw_fd(), &buffer, 1, 0, flags))
}

fn direct(path: &Path, offset: off_t, is_write: bool) -> io::Result<()> {
    #[repr(align(4096))]
    struct Page([u8; PAGE]);
    let mut page = Page([7; PAGE]);
    let file = File::options()
        .read(true)
        .write(true)
        .custom_flags(O_DIRECT)
        .open(path)?;
    if is_write {
        call!(pwrite(
            file.as_raw_fd(),
            page.0.as_ptr().cast(),
            PAGE,
            offset
        ))
    } else {
        call!(pread(
            file.as_raw_fd(),
            page.0.as_mut_ptr().cast(),
            PAGE,
            offset
        ))
    }
}

fn allocate(path: &Path, mode: c_int) -> io::Result<()> {
    call!(fallocate(writable(path).as_raw_fd(), mode, BLOCK, BLOCK))
}

fn copy(path: &Path, call: fn(c_int, c_int) -> io::Result<()>) -> io::Result<()> {
    let target = File::create(path.with_extension("copy"))?;
    call(writable(path).as_raw_fd(), target.as_raw_fd())?;
    assert_eq!(target.metadata()?.len(), PAGE as u64);
    Ok(())
}

fn splice_from_pipe(path: &Path) -> io::Result<()> {
    let (reader, mut writer) = io::pipe()?;
    io::Write::write_all(&mut writer, &[7])?;
    call!(splice(
        reader.as_raw_fd(),
        std::ptr::null_mut(),
        writable(path).as_raw_fd(),
        &mut 0,
        1,
        0
    ))
}

fn exchange(path: &Path) -> io::Result<()> {
    let other = path.with_extension("other");
    File::create(&other)?;
    call!(renameat2(
        AT_FDCWD,
        text(path).as_ptr(),
        AT_FDCWD,
        text(&other).as_ptr(),
        RENAME_EXCHANGE
    ))?;
    assert_eq!(path.metadata()?.len(), 0);
    Ok(())
}

/// The descriptor stays open until the process ends.
fn open_resolving(path: &Path, resolve: u64) -> io::Result<()> {
    let how = [O_RDWR as u64, 0, resolve];
    call!(syscall(
        SYS_openat2,
        AT_FDCWD,
        text(path).as_ptr(),
        &how,
        size_of_val(&how)
    ))
}

/// The context stays until the process ends.
fn write_asynchronously(path: &Path) -> io::Result<()> {
    const WRITE: u64 = 1;
    let (file, byte) = (writable(path), [7_u8]);
    let (mut context, mut completion) = (0_u64, [0_i64; 4]);
    call!(syscall(SYS_io_setup, 1, &mut context))?;
    let command = WRITE | (file.as_raw_fd() as u64) << 32;
    let request = [0, 0, command, byte.as_ptr() as u64, 1, 0, 0, 0];
    call!(syscall(SYS_io_submit, context, 1_u64, &[request.as_ptr()]))?;
    call!(syscall(
        SYS_io_getevents,
        context,
        1_u64,
        1_u64,
        &mut completion,
        0_u64
    ))?;
    match completion[2] {
        1 => Ok(()),
        error => Err(io::Error::from_raw_os_error(-error as c_int)),
    }
}
