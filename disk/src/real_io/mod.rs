//! Keeps code under test from real files. No crash would reach its data there, and a recovery would
//! pass simulated damage on to the user's files.

#[cfg(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
mod calls;
#[cfg(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
pub use calls::{CopyGuard, Entrance};

/// Other systems do not show a thread's calls.
#[cfg(not(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
)))]
mod calls {
    pub const IS_SUPPORTED: bool = false;

    #[derive(Clone, Default)]
    pub struct Watcher(());

    pub fn refuse_changes<T>(
        _: &Watcher,
        _: Option<&super::Lookups>,
        work: impl FnOnce() -> T,
    ) -> Result<T, super::RealIoError> {
        match std::env::var_os("AFTERIMAGE_NO_SANDBOX") {
            Some(value) if !value.is_empty() => Ok(work()),
            _ => Err(super::RealIoError::Unsupported),
        }
    }
}

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::{io, panic, thread};

use crate::recording::relative;

/// Why the result of some work says nothing about its data.
#[derive(Debug, thiserror::Error)]
pub enum RealIoError {
    /// With the first such path.
    #[error(
        "the test tries to change the real file {0:?}, which no simulated crash reaches, so the \
         change was refused"
    )]
    Refused(PathBuf),
    #[error(
        "the test creates {0:?} on the simulated disk, but looks for it on the real one, as `Path::exists`, \
         `is_file` and `metadata` do. So what follows if that file is found has never run"
    )]
    LooksUp(String),
    #[error(
        "the test tries to change a file in a process that hides its memory, as when its program is \
         not readable. The file may be a real one, so the change was refused"
    )]
    Hidden,
    #[error(
        "the test starts a 32-bit program, which can't be kept from real files, so its calls were refused"
    )]
    Foreign,
    /// With the address in words.
    #[error(
        "the test tries to reach {0}, which it has not started. That could pass simulated damage on to a \
         real server, so the call was refused"
    )]
    Server(String),
    #[error(
        "the test can't be kept from real files, because only Linux shows a thread's calls. \
         AFTERIMAGE_NO_SANDBOX=1 accepts that risk for all tests on this system"
    )]
    Unsupported,
    /// Linux allows one listener for a thread, and a thread never loses its filter.
    #[error(
        "the test can't be kept from real files, because its thread has a seccomp listener already. \
         A thread keeps the listener of the test that has started it, as in a thread pool that a store \
         was the first to use. Begin the test on its own thread, or start that pool before any test"
    )]
    BelowListener,
    #[error(
        "the test can't be kept from real files, because Linux refuses a seccomp listener ({0})"
    )]
    Unprotected(io::Error),
}

/// Keeps the closures of one test from real files. A thread pool that one of them has started is kept
/// from those files whenever any of them runs.
#[derive(Clone, Default)]
pub struct RealIoGuard {
    watcher: calls::Watcher,
    lookups: Option<Lookups>,
}

/// The paths that were looked up on the real disk, spelled as on a simulated one.
#[derive(Clone, Default)]
pub(crate) struct Lookups(Arc<Mutex<BTreeSet<String>>>);

impl Lookups {
    fn paths(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg_attr(not(target_os = "linux"), expect(dead_code))]
    fn add(&self, path: &Path) {
        self.paths().insert(relative(path));
    }
}

impl RealIoGuard {
    /// That of the test which runs on this thread.
    pub fn of_this_test() -> Self {
        thread_local! {
            static OWN: RealIoGuard = RealIoGuard::default();
        }
        RealIoGuard {
            lookups: Some(Lookups::default()),
            ..OWN.with(Clone::clone)
        }
    }

    /// Fails if the work so far has looked for one of these simulated files on the real disk.
    pub fn verify_lookups(&self, files: &BTreeSet<String>) -> Result<(), RealIoError> {
        let of_both = |lookups: &Lookups| lookups.paths().intersection(files).next().cloned();
        let path = self.lookups.as_ref().and_then(of_both);
        path.map_or(Ok(()), |path| Err(RealIoError::LooksUp(path)))
    }

    /// Runs `work`, perhaps on another thread, where each change of a real file fails with `EROFS`. That
    /// holds for the threads and processes that it starts too. What a mount allows is exempt.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, RealIoError> {
        calls::refuse_changes(&self.watcher, self.lookups.as_ref(), work)
    }

    /// Runs `work` on a new thread in any case, and guards it unless real files are allowed.
    pub fn run_on_new_thread<T: Send>(
        &self,
        allows_real_io: bool,
        work: impl FnOnce() -> T + Send,
    ) -> Result<T, RealIoError> {
        if !allows_real_io && calls::IS_SUPPORTED {
            // The filter goes on a new thread.
            return self.run(work);
        }
        let on_new_thread = || {
            let joined = thread::scope(|scope| scope.spawn(work).join());
            joined.unwrap_or_else(|panic| panic::resume_unwind(panic))
        };
        if allows_real_io {
            Ok(on_new_thread())
        } else {
            self.run(on_new_thread)
        }
    }
}

/// [`RealIoGuard::run`] for the runs of campaigns. Their threads do not know their test, so all share one guard.
pub fn without_real_changes<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, RealIoError> {
    static SHARED: LazyLock<RealIoGuard> = LazyLock::new(RealIoGuard::default);
    SHARED.run(work)
}
