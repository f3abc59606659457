//! Makes the same random calls in a real directory and in the mount, and compares each result.
//!
//! SAFETY of all calls: they get C strings, and buffers of the length that they are told.
#![allow(unsafe_code, clippy::disallowed_methods)]

use std::collections::BTreeSet;
use std::ffi::CString;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::{fs, io, mem};

use afterimage_disk::disk::SimFs;
use afterimage_disk::rng::SimRng;
use libc::*;

struct Caller<'a> {
    root: &'a str,
    rng: SimRng,
    fds: [c_int; 4],
    log: Vec<String>,
}

impl Caller<'_> {
    fn name(&mut self) -> String {
        let dir = self
            .rng
            .pick(&["", "", "", "", "", "d/", "d/", "a/", "d/../", "./d//"]);
        let end = if self.rng.below(6) == 0 {
            *self.rng.pick(&["/", "/", "/."])
        } else {
            ""
        };
        format!("{dir}{}{end}", self.rng.pick(&["a", "a", "b", "d"]))
    }

    /// A directory, a path from there, and the two as text.
    fn path(&mut self) -> (c_int, CString, String) {
        let (name, slot) = (self.name(), self.rng.below(32) as usize);
        match self.fds.get(slot) {
            Some(&dir) => (dir, CString::new(&*name).unwrap(), format!("{slot}:{name}")),
            _ => (
                AT_FDCWD,
                CString::new(format!("{}/{name}", self.root)).unwrap(),
                name,
            ),
        }
    }

    fn note(&mut self, name: &str, result: i64, details: impl FnOnce() -> String) {
        let result = if result < 0 {
            io::Error::last_os_error().to_string()
        } else {
            format!("ok {result}")
        };
        self.log.push(format!("{name} {} = {result}", details()));
    }

    fn open(&mut self) {
        let ((dir, path, shown), slot) = (self.path(), self.rng.below(4) as usize);
        let flags = self.rng.pick(&[O_RDONLY, O_WRONLY, O_RDWR, O_RDWR])
            | self
                .rng
                .pick(&[0, O_CREAT, O_CREAT, O_CREAT | O_EXCL, O_DIRECTORY])
            | self
                .rng
                .pick(&[0, 0, 0, O_TRUNC, O_APPEND, O_TRUNC | O_APPEND]);
        let fd = unsafe { openat(dir, path.as_ptr(), flags, 0o644) };
        self.note("open", fd.min(0).into(), || {
            format!("{shown} {flags:o} as {slot}")
        });
        if fd >= 0 {
            unsafe { close(mem::replace(&mut self.fds[slot], fd)) };
        }
    }

    fn on_path(&mut self) {
        let ((dir, path, shown), other) = (self.path(), self.name());
        let to = CString::new(format!("{}/{other}", self.root)).unwrap();
        let (path, to, mut found) = (path.as_ptr(), to.as_ptr(), status(-1));
        let (name, result) = unsafe {
            match self.rng.below(9) {
                0 => ("mkdir", mkdirat(dir, path, 0o755)),
                1 => ("rmdir", unlinkat(dir, path, AT_REMOVEDIR)),
                2 => ("unlink", unlinkat(dir, path, 0)),
                3 if dir >= 0 || dir == AT_FDCWD => ("rename", renameat(dir, path, AT_FDCWD, to)),
                4 if dir >= 0 || dir == AT_FDCWD => ("link", linkat(dir, path, AT_FDCWD, to, 0)),
                5 => (
                    "access",
                    faccessat(dir, path, *self.rng.pick(&[F_OK, W_OK, X_OK]), 0),
                ),
                6 => ("truncate", truncate(to, self.rng.below(900) as i64 - 20)),
                7 => ("remove", remove(to)),
                _ => ("stat", fstatat(dir, path, &raw mut found, 0)),
            }
        };
        // `rename("d/file/", "d")` is wrong in two ways, and POSIX leaves open which is reported.
        let has_slash = shown.ends_with('/') || other.ends_with('/');
        if name == "rename"
            && has_slash
            && io::Error::last_os_error().raw_os_error() == Some(ENOTEMPTY)
        {
            unsafe { *__errno_location() = ENOTDIR };
        }
        let fds = self.fds;
        self.note(name, result.into(), || {
            format!("{shown} {other} {}", summary(&found, fds))
        });
    }

    fn on_file(&mut self) {
        let slot = self.rng.below(4) as usize;
        let (fd, fds) = (self.fds[slot], self.fds);
        let (at, len) = (
            self.rng.below(1500) as i64 - 50,
            *self.rng.pick(&[0, 1, 30, 700]),
        );
        let mut bytes = vec![self.rng.next_u64() as u8; len];
        let data: *mut c_void = bytes.as_mut_ptr().cast();
        let halves = [(0, len / 2), (len / 2, len - len / 2)].map(|(from, iov_len)| iovec {
            iov_base: data.wrapping_byte_add(from),
            iov_len,
        });
        let whence = *self.rng.pick(&[SEEK_SET, SEEK_CUR, SEEK_END]);
        let mode = self.rng.pick(&[LOCK_SH, LOCK_EX, LOCK_UN]) | LOCK_NB;
        // Positions in a directory differ between filesystems.
        let is_file = status(fd).st_mode & S_IFMT == S_IFREG;
        let (name, result) = unsafe {
            match self.rng.below(13) {
                0 => ("read", read(fd, data, len) as i64),
                1 => ("write", write(fd, data, len) as i64),
                2 => ("pread", pread(fd, data, len, at) as i64),
                3 => ("pwrite", pwrite(fd, data, len, at) as i64),
                4 if is_file => ("readv", readv(fd, halves.as_ptr(), 2) as i64),
                5 => ("pwritev", pwritev(fd, halves.as_ptr(), 2, at) as i64),
                6 if is_file => ("lseek", lseek(fd, at - 500, whence)),
                7 => ("ftruncate", ftruncate(fd, at).into()),
                8 => ("fallocate", fallocate(fd, 0, at, len as i64).into()),
                9 => ("flock", flock(fd, mode).into()),
                10 => (
                    "getfl",
                    (fcntl(fd, F_GETFL) & (c_int::MIN | O_ACCMODE | O_APPEND)).into(),
                ),
                11 if fd >= 0 => (
                    "dup",
                    close(mem::replace(&mut self.fds[(slot + 1) % 4], dup(fd))).into(),
                ),
                _ => ("writev", writev(fd, halves.as_ptr(), 2) as i64),
            }
        };
        let fds = if name == "dup" { self.fds } else { fds };
        let runs: Vec<_> = bytes
            .chunk_by(u8::eq)
            .map(|run| (run[0], run.len()))
            .collect();
        self.note(name, result, || {
            format!("{slot} @{at} {runs:?} {}", summary(&status(fd), fds))
        });
    }

    fn lock_range(&mut self) {
        let slot = self.rng.below(4) as usize;
        let command = *self
            .rng
            .pick(&[F_SETLK, F_OFD_SETLK, F_OFD_SETLK, F_GETLK, F_OFD_GETLK]);
        let kinds = [F_RDLCK, F_WRLCK, F_UNLCK];
        let kinds = if matches!(command, F_GETLK | F_OFD_GETLK) {
            &kinds[..2]
        } else {
            &kinds
        };
        let mut lock: flock = unsafe { mem::zeroed() };
        lock.l_type = *self.rng.pick(kinds) as c_short;
        (lock.l_start, lock.l_len) = (self.rng.below(8) as i64, self.rng.below(8) as i64 - 2);
        let asked = (slot, command, lock.l_type, lock.l_start, lock.l_len);
        let result = unsafe { fcntl(self.fds[slot], command, &raw mut lock) };
        self.note("lock", result.into(), || {
            format!("{asked:?} {}", lock.l_type == F_UNLCK as c_short)
        });
    }

    fn list(&mut self, dir: &str) {
        let entries = fs::read_dir(format!("{}{dir}", self.root)).unwrap();
        let mut entries: Vec<_> = entries.map(Result::unwrap).collect();
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let path = format!("{dir}/{}", entry.file_name().display());
            self.log.push(format!(
                "entry {path} {:?} = ok",
                fs::read(entry.path()).ok()
            ));
            if entry.file_type().unwrap().is_dir() {
                self.list(&path);
            } else {
                assert_eq!(entry.ino(), entry.metadata().unwrap().ino());
            }
        }
    }
}

fn status(fd: c_int) -> stat {
    let mut status = unsafe { mem::zeroed() };
    unsafe { fstat(fd, &raw mut status) };
    status
}

/// What does not depend on the filesystem. The inode shows in which descriptors have the same.
fn summary(of: &stat, fds: [c_int; 4]) -> String {
    let same = fds.map(|fd| status(fd).st_ino == of.st_ino);
    match of.st_mode & S_IFMT {
        S_IFREG => format!("{} bytes, {} links, {same:?}", of.st_size, of.st_nlink),
        kind => format!("{kind:o}"),
    }
}

fn calls(root: &str, seed: u64) -> Vec<String> {
    let (rng, fds, log) = (SimRng::new(seed, "calls"), [-1; 4], Vec::new());
    let mut caller = Caller {
        root,
        rng,
        fds,
        log,
    };
    for _ in 0..300 {
        match caller.rng.below(10) {
            0..2 => caller.open(),
            2..5 => caller.on_path(),
            5..8 => caller.on_file(),
            _ => caller.lock_range(),
        }
    }
    caller.list("");
    for fd in caller.fds {
        unsafe { close(fd) };
    }
    caller.log
}

#[test]
fn every_call_has_the_result_that_the_kernel_gives() {
    let _mount = afterimage_libc::mount("/sim");
    let seeds = std::env::var("AFTERIMAGE_LIBC_SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    let (mut succeeded, mut errors) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..seeds {
        let dir = tempfile::tempdir().unwrap();
        let real = calls(dir.path().to_str().unwrap(), seed);
        let simulated =
            afterimage_disk::std_fs::on(SimFs::new(seed).boot(), || calls("/sim", seed));
        for (index, line) in real.iter().enumerate() {
            assert_eq!(
                simulated.get(index),
                Some(line),
                "seed {seed}, after {:#?}",
                &real[..index]
            );
            match line.rsplit_once(" = ").unwrap() {
                (call, ok) if ok.starts_with("ok") => {
                    succeeded.extend(call.split(' ').next().map(String::from));
                }
                (_, error) => _ = errors.insert(error.to_owned()),
            }
        }
        assert_eq!(simulated.len(), real.len());
    }
    assert_eq!(succeeded.len(), 25, "{succeeded:?}");
    assert!(errors.len() >= 10, "{errors:?}");
}
