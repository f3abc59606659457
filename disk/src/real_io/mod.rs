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
    pub fn refuse_changes<T>(
        _: impl FnMut(std::path::PathBuf),
        work: impl FnOnce() -> T,
    ) -> std::io::Result<T> {
        Ok(work())
    }
}

use std::io;
use std::path::PathBuf;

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
    #[error(
        "the test can't be kept from real files, because Linux refuses a seccomp listener ({0})"
    )]
    Unprotected(io::Error),
}

/// Runs `work`, perhaps on another thread, where each change of a real file fails with `EROFS`. That
/// holds for the threads and processes that it starts too. A mount refuses such changes itself.
pub fn without_real_changes<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, RealIoError> {
    if INTERPOSER.get().is_some() {
        return Ok(work());
    }
    let mut first = None;
    let result = calls::refuse_changes(|path| _ = first.get_or_insert(path), work);
    let result = result.map_err(RealIoError::Unprotected)?;
    first.map_or(Ok(result), |path| Err(RealIoError::Refused(path)))
}
