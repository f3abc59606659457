//! Probes for what the tests need of the machine, as arguments of `require!`.
#![allow(clippy::disallowed_methods)] // Real processes and files.

use std::sync::LazyLock;
use std::sync::atomic::AtomicBool;

use afterimage_recorder::kill::kill_at;
use afterimage_recorder::{Backend, FuseMount, MountError, Program, record};

/// The FUSE mount that all tests share. They run in parallel, each in its own directory.
pub fn fuse() -> Result<&'static FuseMount, &'static MountError> {
    static MOUNT: LazyLock<Result<FuseMount, MountError>> = LazyLock::new(FuseMount::new);
    MOUNT.as_ref()
}

/// Set in a test process that another one records.
pub const TRACED: &str = "AFTERIMAGE_TEST_TRACED";

/// The back end that `record` chooses here. `AFTERIMAGE_RECORDER=ptrace` runs the tests with that.
pub fn recorder() -> Result<Backend, &'static String> {
    static CHOSEN: LazyLock<Result<Backend, String>> = LazyLock::new(|| {
        if std::env::var_os(TRACED).is_some() {
            return Ok(Backend::Ptrace);
        }
        let recording = record(&Program::new(["true"]), &AtomicBool::new(false));
        recording
            .map(|recording| Backend::of(&recording))
            .map_err(|error| error.to_string())
    });
    CHOSEN.as_ref().copied()
}

/// The right to trace a child process.
pub fn ptrace() -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    let traced = kill_at(&["true".into()], dir.path(), 0, &mut |_| {});
    traced.map(drop).map_err(|error| format!("ptrace: {error}"))
}

pub use afterimage_prerequisites::stacks;
