//! Runs the `--server` loops of `docs/checks.md`, with the commands that the page gives.

use afterimage_prerequisites::{program, require};

use super::Shell;
use crate::machine::recorder;
use crate::shell::root;

const PAGE: &str = include_str!("../../../docs/checks.md");
/// The first file is safe. The second may be empty or missing.
const PROGRAM: &str = "#!/bin/sh
printf é > é; sync é .; echo é
printf 'b c' > 'b c'; echo b c
";

/// The page has a table row for each file of `docs/checks`, with the command that runs it.
#[allow(clippy::disallowed_methods)] // The examples are real files.
fn run_example(name: &str) {
    let link = format!("(checks/{name})");
    let row = PAGE.lines().find(|line| line.contains(&link));
    let commands = row.and_then(|row| row.split('`').nth(1));
    let source = std::fs::read_to_string(root().join("docs/checks").join(name));
    let shell = Shell::new();
    shell.script(name, &source.expect("an example"));
    shell.script("my-program", PROGRAM);
    let commands = commands.expect("its commands");
    let commands = commands.replace(" -- ", " --jobs 1 --json - -- ");
    // The JVM takes the encoding of file names from the locale.
    let report = shell.json(&format!("export LC_ALL=C.UTF-8\n{commands}"), 1);
    let cause = &report["causes"][0];
    assert_eq!(cause["missing"]["sync"], "b c", "{report}");
    // A loop that dies is restarted, and the message then begins with its status.
    let says = cause["says"].as_str().expect("a message");
    assert!(says.contains("b c") && !says.starts_with("it "), "{says}");
    assert_eq!(report["complete"], true);
}

#[test]
fn the_loop_in_python_works() {
    require!(recorder());
    require!(program("python3"));
    run_example("server.py");
}

#[test]
fn the_loop_in_node_works() {
    require!(recorder());
    require!(program("node"));
    run_example("server.mjs");
}

#[test]
fn the_loop_in_go_works() {
    require!(recorder());
    require!(program("go"));
    run_example("server.go");
}

#[test]
fn the_loop_in_java_works() {
    require!(recorder());
    require!(program("javac"));
    run_example("Server.java");
}
