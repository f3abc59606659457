//! Runs a test helper in a child process. The child is this test binary, with the helper's name
//! (`work`) in an environment variable. `run_requested_work` lists the names.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use afterimage_prerequisites::children;
use afterimage_recorder::Program;

const WORK: &str = "AFTERIMAGE_TEST_WORK";
const DIR: &str = "AFTERIMAGE_TEST_DIR";
/// Names a file that stands for the standard input.
pub const INPUT: &str = "AFTERIMAGE_TEST_INPUT";

/// Runs `work` on `dir`, with `input` as its standard input. Returns its standard output.
pub fn in_child_process(work: &str, dir: &Path, input: &str) -> String {
    let input_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&input_file, input).unwrap();
    let this = std::env::current_exe().unwrap();
    let mut command = Command::new(this);
    command
        .env(WORK, work)
        .env(DIR, dir)
        .stdin(input_file.reopen().unwrap());
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "{work}: {}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

/// Starts `work` in the current directory, without waiting for it.
pub fn start(work: &str) -> Child {
    let mut command = children::command(std::env::current_exe().unwrap());
    command
        .env(WORK, work)
        .env(DIR, ".")
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    command.spawn().unwrap()
}

/// `work` as a program for the recorder to start.
pub fn program(work: &str) -> Program {
    let this = std::env::current_exe().unwrap();
    Program::new([this]).env(WORK, work).env(DIR, ".")
}

/// Runs before `main`. In a child process, it runs the requested helper and exits.
extern "C" fn run_requested_work() {
    let Some(work) = std::env::var_os(WORK) else {
        return;
    };
    let dir = std::env::var_os(DIR).unwrap();
    let input = || match std::env::var_os(INPUT) {
        Some(file) => std::fs::read_to_string(file).unwrap(),
        None => std::io::read_to_string(std::io::stdin()).unwrap(),
    };
    match work.to_str().unwrap() {
        "steps" => print!(
            "{}",
            crate::recorder::real_directory::act_in(dir.as_ref(), &input())
        ),
        "stores" => crate::recorder::operations::store(dir.as_ref()),
        "prints" => crate::recorder::programs::print(dir.as_ref()),
        "records" => crate::recorder::programs::record_until_killed(),
        "syncs" => crate::recorder::programs::sync(dir.as_ref()),
        other => panic!("unknown work: {other}"),
    }
    std::process::exit(0);
}

#[used]
#[allow(unsafe_code)] // `main` belongs to the test harness. `.init_array` runs before it.
#[unsafe(link_section = ".init_array")]
static WORK_AT_START: extern "C" fn() = run_requested_work;
