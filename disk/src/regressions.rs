//! Where a test keeps its shrunk failures, under madsim and in a simulated cluster alike.

use std::env;
use std::path::{Path, PathBuf};

/// Such as `tests/kv.regressions/survives` for the test `survives` in `tests/kv.rs`.
///
/// The compiler names a source file from the root of the workspace, but a test runs in its package. Where the
/// source is absent, as in an archive of nextest, the directory is taken to be below the package.
pub fn dir_beside(source: &Path, test: &str) -> PathBuf {
    let package = env::current_dir().unwrap_or_default();
    let found = (package.ancestors().map(|dir| dir.join(source))).find(|path| path.is_file());
    let source = found.as_deref().unwrap_or(source);
    let source = source.strip_prefix(&package).unwrap_or(source);
    let dir = source.with_extension("regressions");
    dir.join(test.replace("::", "-"))
}
