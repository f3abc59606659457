//! Source lines of languages whose functions are not on the native stack. Each has a
//! [`FrameProvider`], which reads the frames from the memory of the process. None of them signals
//! the program or waits for it, so a thread may be blocked in FUSE or stopped by ptrace.

mod jvm;
mod node;
mod python;
mod reader;

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use afterimage_disk::recording::place;

use super::memory::{Maps, SystemCall};
use crate::recording::Frame;

pub use node::Hook;
pub(super) use reader::Reader;

/// A provider stops after this many of the user's frames, since each costs several system calls.
pub(super) const OWN_FRAMES_MAX: usize = 4;
/// The same for all frames. It also ends the walk of a damaged stack.
const FRAMES_MAX: usize = 64;

/// Finds the frames of the threads of one process.
pub(super) trait FrameProvider: Debug + Send + Sync {
    /// The calls that led to the thread's system call, innermost first. Empty if there are none, or
    /// if they are in doubt. An error tells the user why the whole process has no lines.
    fn frames(&self, memory: &mut Reader<'_>, caller: &Caller<'_>) -> Result<Vec<Line>, String>;
}

/// A thread that is in a system call.
pub(super) struct Caller<'a> {
    pub pid: u32,
    pub tid: u32,
    pub call: SystemCall,
    pub hook: Option<&'a Result<Hook, String>>,
}

/// A frame of a runtime.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Line {
    place: String,
    library: bool,
}

/// A language's runtime, as it is recognized among the binaries of a process.
#[derive(Debug)]
pub(super) struct Runtime {
    pub name: &'static str,
    /// The name of its executable, without a version.
    pub program: &'static str,
    /// The exported symbols that `attach` needs. The first one identifies the runtime.
    symbols: &'static [&'static str],
    pub attach: fn(&mut Reader<'_>, &Maps) -> Attached,
}

pub(super) type Attached = Result<Arc<dyn FrameProvider>, String>;

static RUNTIMES: [Runtime; 3] = [python::RUNTIME, node::RUNTIME, jvm::RUNTIME];

/// The exported symbols to look for in each binary.
pub(super) fn symbols() -> impl Iterator<Item = &'static str> {
    RUNTIMES.iter().flat_map(|it| it.symbols).copied()
}

/// The runtimes that a binary or a process has, given the symbols that it exports.
pub(super) fn among(exports: impl Fn(&str) -> bool) -> impl Iterator<Item = &'static Runtime> {
    RUNTIMES.iter().filter(move |it| exports(it.symbols[0]))
}

impl Line {
    /// A line of a Python or JavaScript file.
    fn of_script(file: &str, line: u32, function: &str) -> Line {
        let Frame { place, library } = place::in_script(&format!("{file}:{line}"), function);
        Line { place, library }
    }

    /// For the user's own lines, what is the same in each run and on each machine.
    pub fn identity(&self) -> Option<&str> {
        self.place.rsplit('/').next().filter(|_| !self.library)
    }

    /// A path below `dir` becomes relative to it.
    pub fn to_frame(&self, dir: &Path) -> Frame {
        let relative = Path::new(&self.place).strip_prefix(dir).ok();
        let relative = relative.filter(|_| dir.parent().is_some());
        Frame {
            place: relative
                .and_then(Path::to_str)
                .unwrap_or(&self.place)
                .to_owned(),
            library: self.library,
        }
    }
}

/// Whether a provider should look for the next outer frame.
fn wants_more(lines: &[Line]) -> bool {
    lines.iter().filter(|line| !line.library).count() < OWN_FRAMES_MAX
}
