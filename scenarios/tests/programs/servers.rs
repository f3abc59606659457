//! Runs the `--server` loops of `docs/checks.md`, with the commands that the page gives.

use afterimage_prerequisites::{program, require};

use super::Shell;
use crate::machine::recorder;

const PAGE: &str = include_str!("../../../docs/checks.md");
/// The first file is safe. The second may be empty or missing.
const PROGRAM: &str = "#!/bin/sh
printf é > é; sync é .; echo é
printf 'b c' > 'b c'; echo b c
";

/// The block in this language has its file name in the first line, and the next one the commands.
fn run_example(language: &str) {
    let mut blocks = PAGE.split("```").skip(1).step_by(2);
    let start = format!("{language}\n");
    let source = blocks.find_map(|block| block.strip_prefix(&start));
    let source = source.expect("an example");
    let commands = blocks.next().and_then(|block| block.strip_prefix("sh\n"));
    let shell = Shell::new();
    let name = source.split_whitespace().nth(1).expect("a name");
    shell.script(name, source);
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
    run_example("python");
}

#[test]
fn the_loop_in_node_works() {
    require!(recorder());
    require!(program("node"));
    run_example("js");
}

#[test]
fn the_loop_in_go_works() {
    require!(recorder());
    require!(program("go"));
    run_example("go");
}

#[test]
fn the_loop_in_java_works() {
    require!(recorder());
    require!(program("javac"));
    run_example("java");
}
