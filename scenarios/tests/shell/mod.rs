//! Test helpers that run the `afterimage` binary as a user does, and check its output.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use afterimage_prerequisites::children;
use serde_json::Value;
use tempfile::TempDir;

/// Cargo lists many directories here. Each program that a check starts would search them all, and
/// the sandbox holds up each of those lookups.
pub const LIBRARY_PATH: &str = "LD_LIBRARY_PATH";
/// With a locale, each of those programs looks up a dozen more files.
pub const LOCALE: &str = "LANG";

/// A temporary working directory, so that each test has its own `target/afterimage`.
pub struct Shell(TempDir);

impl Shell {
    pub fn new() -> Self {
        Shell(tempfile::tempdir().expect("a directory"))
    }

    /// With links to the repository's `seeds` and `sim`.
    pub fn with_repository() -> Self {
        let shell = Shell::new();
        for name in ["seeds", "sim"] {
            std::os::unix::fs::symlink(root().join(name), shell.path(name)).expect("a link");
        }
        shell
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn put(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("it is written");
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    /// The program with the arguments in `line`, as `cargo sim` starts it.
    pub fn command(&self, line: &str) -> Command {
        let mut command = children::command(env!("CARGO_BIN_EXE_afterimage"));
        command
            .args(line.split_whitespace())
            .env("CARGO", "cargo") // so the commands that it prints begin with `cargo sim`
            .env_remove(LIBRARY_PATH)
            .env_remove(LOCALE)
            .env("XDG_STATE_HOME", self.path("state"))
            .env("XDG_CACHE_HOME", self.path("cache"))
            .current_dir(self.0.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// A shell script that finds the program as `afterimage`.
    pub fn script(&self, script: &str) -> Output {
        let dir = Path::new(env!("CARGO_BIN_EXE_afterimage")).with_file_name("");
        let path = format!("{}:{}", dir.display(), std::env::var("PATH").unwrap());
        let mut command = children::command("sh");
        command
            .args(["-ec", script])
            .env("PATH", path)
            .env("CARGO", "cargo");
        command
            .env_remove(LIBRARY_PATH)
            .env_remove(LOCALE)
            .env("XDG_STATE_HOME", self.path("state"))
            .env("XDG_CACHE_HOME", self.path("cache"))
            .current_dir(self.0.path());
        command.output().expect("it starts")
    }

    /// Checks the script's exit status, and returns both of its streams.
    #[track_caller]
    pub fn sh(&self, script: &str, status: i32) -> String {
        let output = self.script(script);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(status), "{script}: {text}");
        text
    }

    pub fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("it starts")
    }

    /// Runs, checks the exit status, and returns the standard output.
    #[track_caller]
    pub fn text(&self, line: &str, status: i32) -> String {
        let output = self.run(line);
        assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// The same with `--json -`: returns the report.
    #[track_caller]
    pub fn json(&self, line: &str, status: i32) -> Value {
        let text = self.text(&format!("{line} --json -"), status);
        serde_json::from_str(&text).expect("standard output is JSON alone")
    }

    /// Checks that the command is refused before it does anything.
    #[track_caller]
    pub fn refuses(&self, line: &str, expected: &str) {
        let output = self.run(line);
        check_error(&output, expected);
        assert!(output.stdout.is_empty(), "{line}: it ran");
    }
}

/// Checks for status 2, and for one line on standard error that has `expected` in it.
#[track_caller]
pub fn check_error(output: &Output, expected: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{expected}: {stderr}");
    assert_eq!(stderr.lines().count(), 1, "{expected}: {stderr}");
    assert!(stderr.contains(expected), "{expected}: {stderr}");
}

/// Checks that the report has these fields, whose names are separated by spaces.
#[track_caller]
pub fn has_fields(report: &Value, names: &str) {
    for name in names.split(' ') {
        assert!(report.get(name).is_some(), "no field `{name}` in {report}");
    }
}

/// Checks that two reports have these fields, and agree in them.
#[track_caller]
pub fn same_fields(one: &Value, other: &Value, names: &str) {
    has_fields(one, names);
    for name in names.split(' ') {
        assert_eq!(one[name], other[name], "{name}");
    }
}

/// The repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
