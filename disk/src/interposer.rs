//! What the simulators and `afterimage-libc` know of each other. Neither depends on the other, and
//! without that crate all of this does nothing.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};

/// Set by `afterimage-libc` on each thread that has a mount.
pub struct Interposer {
    /// Seeds the randomness of C libraries, until the result is dropped.
    pub begin_run: fn(u64) -> Box<dyn Any>,
    /// For a path below the mount: the mount's directory, and the path from there.
    pub locate: fn(&Path) -> Option<(&'static Path, PathBuf)>,
    /// Writes what the calling node has stored into its shared memory maps to its page cache.
    pub write_back_maps: fn(),
    /// The files and offsets of those of its pages that the disk had no space for.
    pub refused_stores: fn() -> Vec<[u64; 2]>,
    /// A call that could not be simulated, and that a thread without a simulator has made.
    pub escape_of_worker: fn() -> Option<String>,
    /// Tells, on any thread, the real paths that this thread's mount lets nodes change.
    pub allowed_paths: fn() -> PathFilter,
    /// Runs a simulator's own code, whose file calls are real.
    pub unobserved: fn(&mut dyn FnMut()),
}

pub type PathFilter = Box<dyn Fn(&Path) -> bool + Send + Sync>;

thread_local! {
    pub static INTERPOSER: Cell<Option<&'static Interposer>> = const { Cell::new(None) };
    static ESCAPE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// A simulator holds the result during each run that must be repeatable.
pub fn begin_run(seed: impl FnOnce() -> u64) -> Option<Box<dyn Any>> {
    let interposer = INTERPOSER.get()?;
    ESCAPE.take();
    Some((interposer.begin_run)(seed()))
}

/// Tells this thread's simulator of a call that could not be simulated.
pub fn report_escape(text: &str) {
    // A thread that is ending has no simulator. The mount reports it too.
    let _ = ESCAPE.try_with(|first| {
        first.borrow_mut().get_or_insert_with(|| text.to_owned());
    });
}

/// The first such call since the last question. It is the run's failure, whatever followed it.
pub fn take_escape() -> Option<String> {
    let interposer = INTERPOSER.get()?;
    // What a node reports after a worker's refusal is only the consequence.
    let own = ESCAPE.take();
    (interposer.escape_of_worker)().or(own)
}

/// Must precede an acknowledgement, and the end of a process.
pub fn write_back_maps() {
    if let Some(interposer) = INTERPOSER.get() {
        (interposer.write_back_maps)();
    }
}

pub(crate) fn refused_stores() -> Vec<[u64; 2]> {
    INTERPOSER
        .get()
        .map_or_default(|interposer| (interposer.refused_stores)())
}
