//! Implements `Fs::lock` for the real disk with `flock`. A refusal names the holder's process.
//!
//! The holder is listed in `/proc/locks`, unless it runs on another machine or in another PID
//! namespace. The fallback is the process ID in the lock file. It is used only if that process is
//! alive, because a killed process leaves its ID in the file.

use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{FlockOperation, flock, major, minor};
use rustix::io::{Errno, retry_on_intr};

use crate::{Held, Lock};

/// The lock is released on drop, and when the process ends.
#[derive(Debug)]
pub(super) struct OsLock {
    file: fs::File,
}

impl Lock for OsLock {}

impl Drop for OsLock {
    /// Closing the file is not enough: if another thread starts a child process, the child has
    /// the descriptor too, until it executes another program.
    fn drop(&mut self) {
        // If this fails, closing the file usually releases the lock.
        let _ = flock(&self.file, FlockOperation::Unlock);
    }
}

impl OsLock {
    /// The lock of a writer. The process ID is written into the file.
    pub fn exclusive(file: fs::File) -> io::Result<Self> {
        take(&file, FlockOperation::NonBlockingLockExclusive)?;
        let lock = OsLock { file };
        lock.file.set_len(0)?;
        let id = std::process::id().to_string();
        lock.file.write_all_at(id.as_bytes(), 0)?;
        Ok(lock)
    }

    /// An exclusive lock on a directory, in case its lock file is removed. Writes no process ID.
    pub fn of_dir(dir: fs::File) -> io::Result<Self> {
        take(&dir, FlockOperation::NonBlockingLockExclusive)?;
        Ok(OsLock { file: dir })
    }

    /// The lock of a reader. Many readers may hold it while there is no writer. Leaves the file
    /// as it is.
    pub fn shared(file: fs::File) -> io::Result<Self> {
        take(&file, FlockOperation::NonBlockingLockShared)?;
        Ok(OsLock { file })
    }
}

fn take(file: &fs::File, how: FlockOperation) -> io::Result<()> {
    match retry_on_intr(|| flock(file, how)) {
        Err(Errno::WOULDBLOCK) => {
            let by = holder(file).unwrap_or_else(|| "another process".to_owned());
            Err(Held { by }.into())
        }
        result => Ok(result?),
    }
}

fn holder(file: &fs::File) -> Option<String> {
    let pid = holder_in_kernel_table(file).or_else(|| pid_in_file(file))?;
    if pid == std::process::id() {
        return Some(format!("this process ({pid})"));
    }
    // A lock outlives its process in a child that inherited the descriptor.
    is_alive(pid).then(|| format!("process {pid}"))
}

#[allow(clippy::disallowed_methods, reason = "not a file of a disk")]
fn holder_in_kernel_table(file: &fs::File) -> Option<u32> {
    let metadata = file.metadata().ok()?;
    let (dev, inode) = (metadata.dev(), metadata.ino());
    let id = format!("{:02x}:{:02x}:{inode}", major(dev), minor(dev));
    let table = fs::read("/proc/locks").ok()?;
    String::from_utf8_lossy(&table)
        .lines()
        .find_map(|line| flock_of(line, &id))
}

/// The process in a line of `/proc/locks`, if that is a held flock of the file `id`. A process
/// that waits for a lock has an arrow in its line.
fn flock_of(line: &str, id: &str) -> Option<u32> {
    let fields: Vec<_> = line.split_whitespace().collect();
    match fields[..] {
        [_, "FLOCK", _, _, pid, file, ..] if file == id => {
            // 0 and -1 stand for a process that has no ID here.
            pid.parse().ok().filter(|&pid| pid > 0)
        }
        _ => None,
    }
}

fn pid_in_file(file: &fs::File) -> Option<u32> {
    let mut buf = [0; 16];
    let n = file.read_at(&mut buf, 0).ok()?;
    std::str::from_utf8(&buf[..n]).ok()?.parse().ok()
}

fn is_alive(pid: u32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}

#[cfg(test)]
mod tests {
    use super::super::{OsFs, OsReadOnly};
    use super::*;
    use crate::Fs;

    fn refusal<T>(result: io::Result<T>) -> String {
        match result {
            Ok(_) => panic!("should have been refused"),
            Err(e) => {
                assert_eq!(e.kind(), io::ErrorKind::WouldBlock);
                e.to_string()
            }
        }
    }

    #[test]
    fn a_lock_names_its_holder_until_it_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("LOCK");
        let me = format!("held by this process ({})", std::process::id());
        let held = OsFs.lock(&path).unwrap();
        assert_eq!(refusal(OsFs.lock(&path)), me);
        assert_eq!(refusal(OsReadOnly.lock(&path)), me);
        drop(held);
        let one = OsReadOnly.lock(&path).unwrap();
        let other = OsReadOnly.lock(&path).unwrap();
        drop(one);
        assert_eq!(refusal(OsFs.lock(&path)), me);
        drop(other);
        OsFs.lock(&path).unwrap();
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test's own files are real")]
    fn a_stale_process_id_in_the_file_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("LOCK");
        // A process that was killed. No process has an ID this high.
        fs::write(&path, "4294967294").unwrap();
        let held = OsReadOnly.lock(&path).unwrap();
        // The holder has written nothing into the file, but is still named.
        let me = format!("held by this process ({})", std::process::id());
        assert_eq!(refusal(OsFs.lock(&path)), me);
        drop(held);
        OsFs.lock(&path).unwrap();
        let written = fs::read_to_string(&path).unwrap();
        assert_eq!(written, std::process::id().to_string());
        assert!(is_alive(std::process::id()) && !is_alive(4_294_967_294));
    }

    #[test]
    fn the_kernels_table_is_read() {
        let id = "fd:01:131";
        let check = |line, pid| assert_eq!(flock_of(line, id), pid, "{line}");
        check("1: FLOCK  ADVISORY  WRITE 2468 fd:01:131 0 EOF", Some(2468));
        check("1: FLOCK  ADVISORY  READ 9 fd:01:131 0 EOF", Some(9));
        check("1: FLOCK  ADVISORY  WRITE 2468 fd:01:1310 0 EOF", None);
        check("1: POSIX  ADVISORY  WRITE 2468 fd:01:131 0 EOF", None);
        check("1: -> FLOCK  ADVISORY  WRITE 2468 fd:01:131 0 EOF", None);
        check("1: FLOCK  ADVISORY  WRITE 0 fd:01:131 0 EOF", None);
        check("1: FLOCK  ADVISORY  WRITE -1 fd:01:131 0 EOF", None);
        check("", None);
    }
}
