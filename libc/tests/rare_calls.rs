//! Rare functions of libc give the kernel's result, or else fail the test.
//!
//! SAFETY of all calls: they get C strings, and buffers of the length that they are told.

use std::ffi::CString;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::ptr::{null, null_mut};
use std::{fs, io, mem};

use afterimage_disk::disk::SimFs;
use afterimage_libc::mount;
use libc::*;

use crate::maps::assert_as_kernel;
use crate::on;
use crate::pages::{Map, PAGE, create};

unsafe extern "C" {
    fn __xstat(version: c_int, path: *const c_char, out: *mut stat) -> c_int;
    fn __lxstat64(version: c_int, path: *const c_char, out: *mut stat) -> c_int;
    fn __fxstatat(
        version: c_int,
        dir: c_int,
        path: *const c_char,
        out: *mut stat,
        flags: c_int,
    ) -> c_int;
    fn __readlink_chk(path: *const c_char, out: *mut u8, len: usize, room: usize) -> isize;
}

fn text(path: &Path) -> CString {
    CString::new(path.to_str().unwrap()).unwrap()
}

/// The text of each call, with its value or its error.
macro_rules! results {
    ($($call:expr;)*) => {
        [$(match unsafe { $call } as i128 {
            -1 => format!("{}: {}", stringify!($call), io::Error::last_os_error()),
            value => format!("{}: {value}", stringify!($call)),
        }),*]
    };
}

#[test]
fn paths_with_links_and_slashes_give_the_kernels_results() {
    const NAMES: [&str; 9] = [
        "f", "f/", "f/x", "none/x", "link", "link/", "loop", "loop/x", "slash",
    ];
    assert_as_kernel(|dir| {
        create(&dir.join("f"));
        for (target, name) in [("none/x", "link"), ("loop", "loop"), ("loop/", "slash")] {
            std::os::unix::fs::symlink(target, dir.join(name)).unwrap();
        }
        let (paths, mut seen) = (NAMES.map(|name| text(&dir.join(name))), Vec::new());
        let (cwd, nofollow) = (AT_FDCWD, AT_SYMLINK_NOFOLLOW);
        let closed = |fd| if fd < 0 { fd } else { unsafe { close(fd) } };
        for path in paths.iter().map(|it| it.as_ptr()) {
            seen.extend(results! {
                __xstat(0, path, &mut mem::zeroed());
                __lxstat64(0, path, &mut mem::zeroed());
                __fxstatat(0, cwd, path, &mut mem::zeroed(), nofollow);
                __readlink_chk(path, [0; 9].as_mut_ptr(), 9, 9);
                pathconf(path, _PC_NAME_MAX);
                lchown(path, !0, !0);
                fchownat(cwd, path, !0, !0, 0);
                fchmodat(cwd, path, 0o644, nofollow);
                faccessat(cwd, path, F_OK, nofollow);
                utimensat(cwd, path, null(), nofollow);
                lutimes(path, null());
                closed(open(path, O_CREAT, 0));
                closed(open(path, O_CREAT | O_NOFOLLOW, 0));
                closed(open(path, O_CREAT | O_DIRECTORY, 0));
                closed(open(path, O_CREAT | O_EXCL | O_PATH, 0));
            });
            for to in &paths {
                seen.extend(results! {
                    link(path, to.as_ptr());
                    renameat2(cwd, path, cwd, to.as_ptr(), RENAME_NOREPLACE);
                });
            }
        }
        seen
    });
}

#[test]
fn a_descriptor_can_be_polled_and_opened_again() {
    assert_as_kernel(|dir| {
        let (file, parent) = (create(&dir.join("f")), fs::File::open(dir).unwrap());
        let (fd, mut byte) = (file.as_raw_fd(), 0_u8);
        let own = format!("/proc/self/fd/{fd}");
        fs::write(&own, "new").unwrap();
        assert_eq!(fs::read_link(own).unwrap(), dir.join("f"));
        assert_eq!(
            fs::read(format!("/dev/fd/{}/f", parent.as_raw_fd())).unwrap(),
            b"new"
        );
        let mut wanted = [fd, -1].map(|fd| pollfd {
            fd,
            events: !0,
            revents: 0,
        });
        let buffer = iovec {
            iov_base: (&raw mut byte).cast(),
            iov_len: 1,
        };
        Vec::from(results! {
            poll(wanted.as_mut_ptr(), 2, 0) * c_int::from(wanted[0].revents);
            epoll_ctl(epoll_create1(EPOLL_CLOEXEC), EPOLL_CTL_ADD, fd, &mut mem::zeroed());
            preadv2(fd, &buffer, 1, 1, 0) * isize::from(byte);
            preadv2(fd, &buffer, 1, -1, 0);
            fchownat(fd, c"".as_ptr(), !0, !0, AT_EMPTY_PATH);
            posix_fallocate(fd, 0, 0);
        })
    });
}

macro_rules! assert_reported {
    ($mount:ident: $($call:expr;)*) => {$(
        unsafe { $call };
        assert_eq!($mount.take_escapes().len(), 1, stringify!($call));
    )*};
}

#[test]
fn no_function_writes_to_a_real_file_unnoticed() {
    let (mount, real) = (mount("/sim"), tempfile::NamedTempFile::new().unwrap());
    let (mut source, path) = (fs::File::open("Cargo.toml").unwrap(), text(real.path()));
    let (from, to) = (source.as_raw_fd(), real.as_raw_fd());
    on(&SimFs::new(1), || {
        let mut request: aiocb = unsafe { mem::zeroed() };
        request.aio_fildes = to;
        assert_reported! { mount:
            pwritev2(to, null(), 0, 0, 0);
            fallocate(to, 0, 0, 1);
            posix_fallocate(to, 0, 1);
            copy_file_range(from, null_mut(), to, null_mut(), 1, 0);
            splice(from, null_mut(), to, null_mut(), 1, 0);
            sendfile(to, from, null_mut(), 1);
            ioctl(to, FICLONE, from);
            aio_write(&mut request);
            freopen(path.as_ptr(), c"w".as_ptr(), fopen(path.as_ptr(), c"r".as_ptr()));
        }
        io::copy(&mut source, &mut real.as_file()).unwrap_err();
    });
    assert!(!mount.take_escapes().is_empty());
    assert_eq!(fs::read(real.path()).unwrap(), b"");
}

#[test]
fn what_is_not_simulated_is_refused() {
    let (mount, path) = (mount("/sim"), Path::new("/sim/f"));
    on(&SimFs::new(1), || {
        let (file, map) = (create(path), Map::shared(path));
        let mut request: aiocb = unsafe { mem::zeroed() };
        request.aio_fildes = file.as_raw_fd();
        assert_reported! { mount:
            aio_read(&mut request);
            aio_fsync(O_SYNC, &mut request);
            lio_listio(LIO_WAIT, &(&raw mut request), 1, null_mut());
            pwritev2(file.as_raw_fd(), null(), 0, 0, RWF_APPEND);
            mremap(map.start, 0, PAGE, MREMAP_MAYMOVE);
            mknod(c"/sim/g".as_ptr(), S_IFREG, 0);
            listxattr(c"/sim/f".as_ptr(), null_mut(), 0);
        }
    });
}
