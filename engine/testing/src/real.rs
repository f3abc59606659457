//! Test helpers that open stores, and list their files on the real disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_engine::fs::{Fs, OsFs};
use afterimage_engine::host::CountingEnv;
use afterimage_engine::store::{Options, Report, Store};
use afterimage_engine::threads::SystemEnv;
use afterimage_engine::{Host, Result};

/// A store's environment: the filesystem `fs`, and the system's clock and randomness.
pub fn host(fs: impl Fs + 'static) -> Host {
    Host {
        fs: Arc::new(fs),
        env: Arc::new(SystemEnv::unobserved().unwrap()),
    }
}

/// Opens a store on `fs`, and runs its recovery to the end.
pub fn open_on(fs: impl Fs + 'static, dir: &Path, options: Options) -> Result<(Store, Report)> {
    Store::open(host(fs), dir, options).run()
}

/// Like [`open_on`], with random numbers that depend only on `seed`, and a clock that stands still.
pub fn open_seeded(
    fs: Arc<dyn Fs>,
    seed: u64,
    dir: &str,
    options: Options,
) -> Result<(Store, Report)> {
    let env = Arc::new(CountingEnv::after(seed));
    Store::open(Host { fs, env }, Path::new(dir), options).run()
}

/// The paths of all files in a real directory, sorted.
pub fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut names = OsFs.list(dir).unwrap();
    names.sort();
    names.iter().map(|name| dir.join(name)).collect()
}

/// The paths of the log's segment files in `dir`, in the order of their first indexes.
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    let mut paths = files_in(dir);
    paths.retain(|path| path.extension().is_some_and(|e| e == "seg"));
    paths
}
