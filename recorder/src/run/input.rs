//! The standard input of a program that runs more than once.

use std::fs::File;
use std::io::{self, stdin};
use std::os::fd::OwnedFd;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::fs::{SeekFrom, seek, tell};

const OURS: &str = "/proc/self/fd/0";

/// Our standard input from its start, if it is a file. The recorded run has used up any other.
#[allow(clippy::disallowed_methods)] // The program's input is real.
pub fn repeated_input() -> io::Result<File> {
    let is_file = std::fs::metadata(OURS).is_ok_and(|input| input.is_file());
    File::open(if is_file { OURS } else { "/dev/null" })
}

/// Our standard input before a run.
pub enum InputMark {
    Offset(u64),
    /// A pipe or a terminal, whose reads this inotify descriptor reports.
    Stream(OwnedFd),
}

impl InputMark {
    pub fn new() -> io::Result<Self> {
        if let Ok(offset) = tell(stdin()) {
            return Ok(InputMark::Offset(offset));
        }
        let reads = inotify::init(CreateFlags::CLOEXEC)?;
        inotify::add_watch(&reads, OURS, WatchFlags::ACCESS | WatchFlags::ONESHOT)?;
        Ok(InputMark::Stream(reads))
    }

    /// Returns whether the next run gets the same input.
    pub fn rewind(self) -> bool {
        match self {
            InputMark::Offset(offset) => seek(stdin(), SeekFrom::Start(offset)).is_ok(),
            InputMark::Stream(reads) => rustix::io::ioctl_fionread(reads) == Ok(0),
        }
    }
}
