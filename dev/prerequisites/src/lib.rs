//! One rule for tests that need something of the machine, such as FUSE, a program or a privilege:
//! where it is missing, the test says so and is skipped. With `CI=true` it fails instead, so that
//! a green CI run has run every test.

#[cfg(target_os = "linux")]
pub mod children;

use std::ffi::OsStr;
use std::fmt::Display;
use std::io::Write;
use std::path::PathBuf;

/// Unwraps a prerequisite, a `Result` whose error says what is missing, or returns from the test.
#[macro_export]
macro_rules! require {
    ($prerequisite:expr) => {
        match $prerequisite {
            Ok(found) => found,
            Err(missing) => return $crate::skip(&missing),
        }
    };
}

/// The path of the program `name`, if it is on the `PATH`.
pub fn program(name: &str) -> Result<PathBuf, String> {
    which::which(name).map_err(|_| format!("`{name}` is not on the PATH"))
}

/// Writes an executable file that can be run at once.
///
/// A child that another thread has forked holds the file open for writing until its `exec`, and
/// running the file fails with `ETXTBSY` until then. The lock lasts as long as any such copy.
#[allow(clippy::disallowed_methods, reason = "a test's own files are real")]
#[cfg(unix)]
pub fn write_script(path: &std::path::Path, text: &str) -> std::io::Result<()> {
    use std::fs::{File, Permissions};
    use std::os::unix::fs::PermissionsExt;

    let mut file = File::create(path)?;
    file.lock()?;
    file.write_all(text.as_bytes())?;
    file.set_permissions(Permissions::from_mode(0o755))?;
    drop(file);
    File::open(path)?.lock_shared()
}

/// Reports that the running test is skipped because of `missing`. Panics with `CI=true`.
#[track_caller]
pub fn skip(missing: &dyn Display) {
    // Not `eprintln!`: the harness hides what a passing test prints with that.
    report(
        missing,
        std::env::var_os("CI").as_deref(),
        std::io::stderr(),
    );
}

#[track_caller]
fn report(missing: &dyn Display, ci: Option<&OsStr>, mut out: impl Write) {
    let is_ci = ci.is_some_and(|value| value == "true");
    assert!(!is_ci, "with CI=true no test may be skipped: {missing}");
    let thread = std::thread::current();
    let line = format!("SKIPPED {}: {missing}\n", thread.name().unwrap_or("a test"));
    out.write_all(line.as_bytes()).expect("standard error");
}

/// The right to see where a child process is blocked, which sandboxes and Yama may deny.
#[allow(clippy::disallowed_methods)] // A real process.
pub fn stacks() -> Result<(), String> {
    let mut child = std::process::Command::new("cat")
        .stdin(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let read = std::fs::read(format!("/proc/{}/syscall", child.id()));
    child.wait().unwrap();
    read.map(drop)
        .map_err(|error| format!("/proc/PID/syscall of a child: {error}"))
}

/// A program that Cargo has built beside the tests, such as `examples/kv`. Cargo documents that it
/// puts its output directory into a test's library path, but not where it keeps the test itself.
pub fn built(name: &str) -> Result<PathBuf, String> {
    let libraries = std::env::var_os("LD_LIBRARY_PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&libraries).map(|dir| dir.join(name));
    let found = candidates.find(|path| path.is_file());
    found.ok_or_else(|| format!("{name} is not built: run `cargo test` for the whole workspace"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_test_says_why() {
        let mut out = Vec::new();
        report(&program("no such").unwrap_err(), None, &mut out);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "SKIPPED tests::a_skipped_test_says_why: `no such` is not on the PATH\n"
        );
    }

    #[test]
    #[should_panic(expected = "no test may be skipped: no FUSE")]
    fn in_ci_it_fails() {
        report(&"no FUSE", Some("true".as_ref()), Vec::new());
    }
}
