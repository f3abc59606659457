//! Runs a test again in a child process, for settings that hold for a whole process.

use std::process::{Command, ExitStatus};

const CHILD: &str = "AFTERIMAGE_TEST_CHILD";

/// Runs the named test again in a child process, in which [`is_child`] returns true.
pub fn in_child(test: &str, variables: &[(&str, &str)]) -> ExitStatus {
    let mut child = Command::new(std::env::current_exe().unwrap());
    run_test(child.envs(variables.iter().copied()), test)
}

/// Like [`in_child`], with a command of the caller's that starts this test binary.
pub fn run_test(command: &mut Command, test: &str) -> ExitStatus {
    command.args(["--exact", test, "--test-threads", "1"]);
    let output = command.env(CHILD, test).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    println!("{printed}{}", String::from_utf8_lossy(&output.stderr));
    assert!(printed.contains("running 1 test"), "no test {test}");
    output.status
}

pub fn is_child() -> bool {
    std::env::var_os(CHILD).is_some()
}
