//! For a thread that makes a FUSE request, looks up in `/proc` which program it runs, and whether
//! that has loaded our `LD_PRELOAD` library, which reports operations that FUSE does not see.
//! Statically linked and setuid programs lack it. A lookup can block until another FUSE request is
//! answered, so it runs in `Turns::may_block`, which then lets another thread serve the requests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::turns::Turns;
use crate::lock;

#[derive(Default)]
pub struct Processes {
    library: Option<PathBuf>,
    /// A cache, by thread id.
    known: Mutex<BTreeMap<u32, Known>>,
}

struct Known {
    program: Option<PathBuf>,
    name: Option<Arc<str>>,
    has_library: bool,
    /// The process may have called `exec` since the lookup, so the next use checks its program.
    is_stale: bool,
}

impl Processes {
    pub fn new(library: Option<PathBuf>) -> Processes {
        Processes {
            library,
            ..Processes::default()
        }
    }

    /// The name of the thread's program.
    pub fn name(&self, thread: u32, turns: &Turns) -> Option<Arc<str>> {
        if let Some(known) = lock(&self.known).get(&thread)
            && !known.is_stale
        {
            return known.name.clone();
        }
        turns.may_block(|| self.update(thread));
        let name = lock(&self.known)
            .get(&thread)
            .and_then(|known| known.name.clone());
        // Check again next time: a shell creates a file, then `exec`s the program that fills it.
        self.mark_stale(thread);
        name
    }

    /// Whether the thread's process has the library.
    pub fn has_library(&self, thread: u32, turns: &Turns) -> bool {
        if self.library.is_none() {
            return false;
        }
        if let Some(known) = lock(&self.known).get(&thread)
            && !known.is_stale
        {
            return known.has_library;
        }
        turns.may_block(|| self.update(thread))
    }

    /// Brings up to date what is known about the thread's process. Returns whether it has the
    /// library.
    fn update(&self, thread: u32) -> bool {
        let program = std::fs::read_link(format!("/proc/{thread}/exe")).ok();
        if let Some(known) = lock(&self.known).get_mut(&thread)
            && known.program == program
        {
            known.is_stale = false;
            return known.has_library;
        }
        let has_library = program.is_some() && self.maps_library(thread);
        let known = Known {
            name: program.as_deref().map(|program| file_name(program).into()),
            program,
            has_library,
            is_stale: false,
        };
        lock(&self.known).insert(thread, known);
        has_library
    }

    #[allow(clippy::disallowed_methods)] // About the process, not a file of its own.
    fn maps_library(&self, thread: u32) -> bool {
        let maps = std::fs::read(format!("/proc/{thread}/maps")).unwrap_or_default();
        let library = self
            .library
            .as_ref()
            .map(|path| path.as_os_str().as_encoded_bytes());
        let has = |line: &[u8]| library.is_some_and(|library| line.ends_with(library));
        // The library wraps functions of libc. A program without one, as in Go, never calls it.
        let is_libc = |line: &[u8]| {
            let name = line.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
            let starts = ["libc.", "libc-", "ld-musl"];
            starts
                .iter()
                .any(|start| name.starts_with(start.as_bytes()))
        };
        let lines = || maps.split(|byte| *byte == b'\n');
        lines().any(has) && lines().any(is_libc)
    }

    /// To be called when the thread has opened a file: a shell does so for a redirection, just
    /// before an `exec`.
    pub fn mark_stale(&self, thread: u32) {
        if let Some(known) = lock(&self.known).get_mut(&thread) {
            known.is_stale = true;
        }
    }

    /// The name of the thread's program, if it should have the library but does not.
    pub fn without_library(&self, thread: u32, turns: &Turns) -> Option<String> {
        if self.library.is_none() || self.has_library(thread, turns) {
            return None;
        }
        let program = lock(&self.known)
            .get(&thread)
            .and_then(|known| known.program.clone());
        Some(program.as_deref().map_or_else(|| comm(thread), file_name))
    }
}

fn file_name(program: &Path) -> String {
    let name = program.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// The kernel's name for the thread: a fallback if its executable is unknown.
#[allow(clippy::disallowed_methods)] // As above.
fn comm(thread: u32) -> String {
    let name = std::fs::read_to_string(format!("/proc/{thread}/comm"));
    name.map_or_else(|_| "a process".into(), |name| name.trim().to_owned())
}
