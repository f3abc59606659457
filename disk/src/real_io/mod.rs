//! Keeps code under test from real files. No crash would reach its data there, and a recovery would
//! pass simulated damage on to the user's files.

#[cfg(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
mod calls;

/// Other systems do not show a thread's calls.
#[cfg(not(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
)))]
mod calls {
    pub const IS_SUPPORTED: bool = false;

    pub fn refuse_changes<T>(
        _: impl FnMut(std::path::PathBuf),
        work: impl FnOnce() -> T,
    ) -> std::io::Result<T> {
        Ok(work())
    }
}

use std::path::PathBuf;
use std::{io, panic, thread};

use crate::interposer::INTERPOSER;

/// Why the result of some work says nothing about its data.
#[derive(Debug, thiserror::Error)]
pub enum RealIoError {
    /// With the first such path.
    #[error(
        "the test tries to change the real file {0:?}, which no simulated crash reaches, so the \
         change was refused"
    )]
    Refused(PathBuf),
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

/// Runs `work`, perhaps on another thread, where each change of a real file fails with `EROFS`. That
/// holds for the threads and processes that it starts too. A mount refuses such changes itself.
pub fn without_real_changes<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, RealIoError> {
    if !needs_listener() {
        return Ok(work());
    }
    let mut first = None;
    let result = calls::refuse_changes(|path| _ = first.get_or_insert(path), work);
    let result = result.map_err(|error| match error.kind() {
        io::ErrorKind::ResourceBusy => RealIoError::BelowListener,
        _ => RealIoError::Unprotected(error),
    })?;
    first.map_or(Ok(result), |path| Err(RealIoError::Refused(path)))
}

/// Runs `work` on a new thread in any case, and [`without_real_changes`] unless those are allowed.
pub fn on_new_thread<T: Send>(
    allows_real_io: bool,
    work: impl FnOnce() -> T + Send,
) -> Result<T, RealIoError> {
    if !allows_real_io && needs_listener() {
        // The filter goes on a new thread.
        return without_real_changes(work);
    }
    let joined = thread::scope(|scope| scope.spawn(work).join());
    Ok(joined.unwrap_or_else(|panic| panic::resume_unwind(panic)))
}

fn needs_listener() -> bool {
    calls::IS_SUPPORTED && INTERPOSER.get().is_none()
}
