//! Resolves the raw arguments of a system call (descriptors and pointers) to files and paths.
//! `tracer.rs` has stopped the calling thread, the [`Caller`], before the call, so `/proc` shows
//! its open files, its memory and its working directory.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use libc::c_int;
use rustix::process::Pid;

/// The directory in which operations are counted, and where the program's output goes.
pub struct Watched {
    /// The path without symbolic links.
    dir: PathBuf,
    /// Device and inode of the program's stderr, which may be a file in `dir`.
    stderr: Option<(u64, u64)>,
    /// The device that the program prints to.
    terminal: u64,
}

impl Watched {
    pub fn new(dir: &Path, terminal: &OwnedFd) -> io::Result<Watched> {
        let stderr = fs::metadata("/proc/self/fd/2").ok();
        Ok(Watched {
            dir: dir.canonicalize()?,
            stderr: stderr.map(|file| (file.dev(), file.ino())),
            terminal: rustix::fs::fstat(terminal)?.st_rdev,
        })
    }
}

/// A thread that is stopped before a system call.
pub struct Caller<'a> {
    thread: Pid,
    watched: &'a Watched,
}

/// An open file of any kind.
pub struct Open {
    /// Whether it is below the watched directory.
    pub is_watched: bool,
    /// Its path relative to the watched directory, for messages; empty if it is outside.
    pub shown: String,
    pub metadata: Metadata,
    /// Whether each write is synced.
    pub syncs: bool,
    pub position: u64,
}

/// A path that was passed to a call. `shown` and `is_watched` are as in `Open`.
pub struct Name {
    /// The path under which this process finds the file.
    pub path: PathBuf,
    pub shown: String,
    pub is_watched: bool,
}

impl Caller<'_> {
    pub fn new(thread: Pid, watched: &Watched) -> Caller<'_> {
        Caller { thread, watched }
    }

    /// Looks up the descriptor `file`. `None` unless it is a file or directory below
    /// the watched directory, other than stderr.
    pub fn file(&self, file: u64) -> Option<Open> {
        let open = self.descriptor(file).ok()?;
        let kind = open.metadata.file_type();
        let is_file = kind.is_file() || kind.is_dir();
        let is_stderr = self.watched.stderr == Some((open.metadata.dev(), open.metadata.ino()));
        (open.is_watched && is_file && !is_stderr).then_some(open)
    }

    /// Whether this is the file that the program prints to.
    pub fn is_output(&self, file: u64) -> bool {
        let file = self.descriptor(file);
        file.is_ok_and(|file| file.metadata.rdev() == self.watched.terminal)
    }

    /// Any open file, by its descriptor.
    pub fn descriptor(&self, file: u64) -> io::Result<Open> {
        let number = file as c_int;
        let link = self.proc(&format!("fd/{number}"));
        let path = fs::read_link(&link)?;
        let info = fs::read_to_string(self.proc(&format!("fdinfo/{number}")))?;
        let field = |name| info.lines().find_map(|line: &str| line.strip_prefix(name));
        let flags = field("flags:").and_then(|flags| c_int::from_str_radix(flags.trim(), 8).ok());
        let position = field("pos:").and_then(|position| position.trim().parse().ok());
        let shown = self.relative_path(&path);
        Ok(Open {
            is_watched: shown.is_some(),
            shown: shown.unwrap_or_default(),
            metadata: fs::metadata(link)?,
            syncs: flags.unwrap_or(0) & libc::O_DSYNC != 0,
            position: position.unwrap_or(0),
        })
    }

    /// Resolves the arguments of a call like `openat`: `dir` is a descriptor or `AT_FDCWD`, and
    /// `name` is the address of the path in the caller's memory.
    pub fn name(&self, dir: u64, name: u64) -> Option<Name> {
        self.find_name(dir, &self.string(name)?)
    }

    pub fn find_name(&self, dir: u64, name: &Path) -> Option<Name> {
        let from = if name.is_absolute() {
            self.proc("root")
        } else if dir as c_int == libc::AT_FDCWD {
            self.proc("cwd")
        } else {
            self.proc(&format!("fd/{}", dir as c_int))
        };
        let path = from.join(name.strip_prefix("/").unwrap_or(name));
        let parent = path.parent()?.canonicalize().ok()?;
        let path = parent.join(path.file_name()?);
        let shown = self.relative_path(&path);
        Some(Name {
            is_watched: shown.is_some(),
            shown: shown.unwrap_or_default(),
            path,
        })
    }

    /// The path relative to the watched directory. `None`: it is not below it.
    pub fn relative_path(&self, path: &Path) -> Option<String> {
        let path = path.strip_prefix(&self.watched.dir).ok()?.to_string_lossy();
        let shown = match path.strip_suffix(" (deleted)") {
            // The kernel shows an `O_TMPFILE` file as `#INODE (deleted)`.
            Some(path) if is_inode_number(path) => "a file without a name",
            Some(path) => path,
            None if path.is_empty() => ".",
            None => &path,
        };
        Some(shown.to_owned())
    }

    pub fn proc(&self, what: &str) -> PathBuf {
        format!("/proc/{}/{what}", self.thread.as_raw_nonzero()).into()
    }

    pub fn memory(&self, at: u64, to: &mut [u8]) -> io::Result<usize> {
        File::open(self.proc("mem"))?.read_at(to, at)
    }

    pub fn word(&self, at: u64) -> Option<u64> {
        let mut bytes = [0; 8];
        self.memory(at, &mut bytes).ok()?;
        Some(u64::from_ne_bytes(bytes))
    }

    pub fn string(&self, at: u64) -> Option<PathBuf> {
        let mut bytes = vec![0; libc::PATH_MAX as usize];
        let len = self.memory(at, &mut bytes).ok()?;
        let end = bytes[..len].iter().position(|byte| *byte == 0)?;
        bytes.truncate(end);
        Some(std::ffi::OsString::from_vec(bytes).into())
    }
}

/// Whether the last part of the path is `#` and a number.
fn is_inode_number(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let number = name.strip_prefix('#');
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}
