//! Probes for what the tests need of the machine, as arguments of `require!`.

use std::path::PathBuf;
use std::sync::LazyLock;

use afterimage_prerequisites::program;
use afterimage_recorder::kill::kill_at;
use afterimage_recorder::{FuseMount, MountError};

/// The right to mount a FUSE filesystem.
pub fn fuse() -> Result<(), &'static MountError> {
    static MOUNTED: LazyLock<Option<MountError>> = LazyLock::new(|| FuseMount::new().err());
    MOUNTED.as_ref().map_or(Ok(()), Err)
}

/// Either of the two ways to record a program.
pub fn recorder() -> Result<(), String> {
    fuse().or_else(|_| ptrace())
}

/// The right to trace a child process.
pub fn ptrace() -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    let traced = kill_at(&["true".into()], dir.path(), 0, &mut |_| {});
    traced.map(drop).map_err(|error| format!("ptrace: {error}"))
}

/// The right to make mount, PID and network namespaces, if need be in a user namespace.
pub fn namespaces() -> Result<(), &'static str> {
    let mut unshare = std::process::Command::new("unshare");
    let made = unshare.args(["-Urmnpf", "--mount-proc", "true"]).output();
    let is_allowed = made.is_ok_and(|made| made.status.success());
    is_allowed.then_some(()).ok_or("`unshare -Urmnpf` fails")
}

/// Where a browser is: in `CHROMIUM`, or on the path.
pub fn browser() -> Result<PathBuf, &'static str> {
    let named = std::env::var_os("CHROMIUM").map(PathBuf::from);
    let names = ["chromium", "chromium-browser", "google-chrome"];
    named
        .or_else(|| names.iter().find_map(|name| program(name).ok()))
        .ok_or("no Chromium is on the PATH, and CHROMIUM names none")
}
