//! Notices code under test that bypasses the simulated disk, where no crash reaches its data.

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
    pub fn watch_paths<T>(
        _: super::FileAccess,
        _: impl FnMut(std::path::PathBuf),
        work: impl FnOnce() -> T,
    ) -> std::io::Result<T> {
        Ok(work())
    }
}

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use crate::interposer::INTERPOSER;

/// A long campaign may create files without end.
const KEPT_MAX: usize = 100_000;
const NAMED_MAX: usize = 3;

/// What is done to a real file.
#[derive(Clone, Copy)]
pub enum FileAccess {
    /// It is created, opened for writing, written, renamed or removed.
    Change,
    /// It is read, mapped, listed or looked up.
    Use,
}

/// Paths on the real disk, without symbolic links.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RealFiles(BTreeSet<PathBuf>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this system can't show whether the test keeps data in real files, because a seccomp listener \
     is not available: {0}. To accept that, set `allow_real_io`"
)]
pub struct Unwatched(String);

/// Runs `work`, perhaps on another thread, and returns the real files to which it has this access.
/// The threads and processes that it starts count too. A mount refuses changes of real files itself,
/// so nothing counts under one.
pub fn watch_real_files<T: Send>(
    access: FileAccess,
    work: impl FnOnce() -> T + Send,
) -> Result<(T, RealFiles), Unwatched> {
    let mut files = RealFiles::default();
    if INTERPOSER.get().is_some() {
        return Ok((work(), files));
    }
    let note = |path| {
        if files.0.len() < KEPT_MAX {
            files.0.insert(path);
        }
    };
    match calls::watch_paths(access, note, work) {
        Ok(result) => Ok((result, files)),
        Err(error) => Err(Unwatched(error.to_string())),
    }
}

impl RealFiles {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Those of the changed files that are `used`. A directory that was listed stands for its entries.
    pub(crate) fn among(mut self, used: &RealFiles) -> RealFiles {
        self.0.retain(|path| {
            let listed = path.with_file_name(LISTED);
            used.0.contains(path) || used.0.contains(&listed)
        });
        self
    }
}

/// The name that stands for all entries of a listed directory.
const LISTED: &str = "*";

impl fmt::Display for RealFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = self.0.iter().take(NAMED_MAX);
        let named = Vec::from_iter(named.map(|path| format!("{path:?}")));
        let more = if self.0.len() > NAMED_MAX {
            " and more"
        } else {
            ""
        };
        write!(f, "{}{more}", named.join(", "))
    }
}
