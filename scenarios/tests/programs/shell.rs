//! A directory with two scripts, in which the tests of programs run the command line.

use std::path::Path;
use std::process::{Output, Stdio};

use afterimage_prerequisites::{children, write_script};
use serde_json::Value;
use tempfile::TempDir;

use crate::machine::{fuse, ptrace};

/// Saves three versions of a file, each renamed into place. `./save sync sync` syncs the file and
/// the directory. `:`, the shell's no-op, leaves a sync out, so `./save : :` has two bugs.
pub const SAVE: &str = "#!/bin/sh
for version in 1 2 3; do
    echo \"version $version\" > new
    $1 new
    mv new settings
    $2 .
    echo $version
done
";

/// The directory `$1` must hold at least the version that `SAVE` printed last (in the file `$2`).
pub const CHECK: &str = "#!/bin/sh
saved=$(tail -n 1 \"$2\")
[ -n \"$saved\" ] || exit 0
found=$(cut -d ' ' -f 2 \"$1/settings\") || exit 1
[ -n \"$found\" ] || { echo 'settings is empty'; exit 1; }
[ \"$found\" -ge \"$saved\" ] || { echo \"version $saved is gone\"; exit 1; }
";

/// The recorders that work on this machine.
pub fn recorders() -> impl Iterator<Item = &'static str> {
    let fuse = fuse().is_ok().then_some("fuse");
    fuse.into_iter().chain(ptrace().is_ok().then_some("ptrace"))
}

/// Gives a search the time to end on a busy machine, unless the test is about its time.
fn without_haste(line: &str) -> String {
    if line.contains("--time") {
        return line.to_owned();
    }
    line.replacen("afterimage test ", "afterimage test --time 30m ", 1)
        .replacen("afterimage explore ", "afterimage explore --time 30m ", 1)
}

pub struct Shell(TempDir);

impl Shell {
    pub fn new() -> Self {
        let shell = Shell(tempfile::tempdir().expect("a directory"));
        shell.script("save", SAVE);
        shell.script("check", CHECK);
        shell
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn script(&self, name: &str, text: &str) {
        write_script(&self.path().join(name), text).expect("it is written");
    }

    /// Runs `line` with `sh` in this directory. `afterimage` in it is the binary under test.
    pub fn run(&self, line: &str) -> Output {
        let tool = env!("CARGO_BIN_EXE_afterimage");
        let line = without_haste(line).replacen("afterimage", &format!("'{tool}'"), 1);
        children::command("sh")
            .args(["-c", &line])
            .current_dir(self.path())
            .env_remove("CARGO") // Otherwise its reports would suggest cargo commands.
            .env_remove(crate::shell::LIBRARY_PATH)
            .env_remove(crate::shell::LOCALE)
            .env("XDG_STATE_HOME", self.path().join("state"))
            .stdin(Stdio::null())
            .output()
            .expect("it starts")
    }

    #[track_caller]
    pub fn run_expecting(&self, line: &str, status: i32) -> Output {
        let output = self.run(line);
        assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
        output
    }

    #[track_caller]
    pub fn json(&self, line: &str, status: i32) -> Value {
        let output = self.run_expecting(line, status);
        serde_json::from_slice(&output.stdout).expect("standard output is JSON alone")
    }

    /// Runs `afterimage test`, and returns its report.
    #[track_caller]
    pub fn test(&self, options: &str, program: &str, status: i32) -> Value {
        let line = format!("afterimage test {options} --json - -- {program}");
        self.json(&line, status)
    }

    /// The last line on standard error must say what is wrong.
    #[track_caller]
    pub fn refuses(&self, arguments: &str, status: i32, expected: &str) {
        let output = self.run_expecting(&format!("afterimage {arguments}"), status);
        let printed = String::from_utf8_lossy(&output.stderr);
        let last = printed.lines().last().unwrap_or_default();
        assert!(last.contains(expected), "{arguments}: {printed}");
    }
}
