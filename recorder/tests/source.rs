//! Tests that the `Sampler` finds the source lines on the stack of a thread in a file operation.
//!
//! Each test program in `source/` takes the name of a *case*, a way to reach `open`, and blocks
//! opening a FIFO. Comments `// CASE 0`, `// CASE 1`, ... mark the expected frames, innermost
//! first. The sampler needs the path of the recorder's mount: `/nowhere` stands for none.
#![allow(clippy::disallowed_methods)] // Real programs and files.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use afterimage_prerequisites::{children, require};
use afterimage_recorder::recording::Frame;
use afterimage_recorder::source::{Sampler, user_frame};
use tempfile::TempDir;

use crate::machine::stacks;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/source");

const RUST_CASES: [&str; 8] = [
    "direct", "generic", "inlined", "deep", "thread", "copy", "buffered", "dynamic",
];
const C_CASES: [&str; 6] = [
    "direct", "variable", "aligned", "touched", "callback", "stale",
];

#[test]
fn lines_of_rust() {
    require!(stacks());
    let built = Program::build("blocked.rs", &["rustc", "--edition=2024", "-Cdebuginfo=2"]);
    for case in &RUST_CASES {
        built.check(case);
    }
}

#[test]
fn lines_of_optimised_rust() {
    require!(stacks());
    let lines = "-Cdebuginfo=line-tables-only";
    let built = Program::build("blocked.rs", &["rustc", "--edition=2024", "-O", lines]);
    for case in &RUST_CASES {
        built.check(case);
    }
}

#[test]
fn lines_of_c() {
    require!(stacks());
    let built = Program::build("blocked.c", &["cc", "-g"]);
    for case in &C_CASES {
        built.check(case);
    }
}

#[test]
fn lines_of_optimised_c() {
    require!(stacks());
    let built = Program::build(
        "blocked.c",
        &["cc", "-g", "-O2", "-fstack-clash-protection"],
    );
    for case in &C_CASES {
        built.check(case);
    }
}

#[test]
fn without_debug_information_there_are_exported_names() {
    require!(stacks());
    let built = Program::build("blocked.c", &["cc", "-O2", "-s", "-rdynamic"]);
    let frames = built.block("variable").frames(Path::new("/nowhere"));
    let own: Vec<_> = own(&frames).collect();
    let names = ["save", "variable", "main"].map(|name| format!("{name} in program"));
    assert_eq!(own[..3], names);
    assert_eq!(user_frame(&frames).unwrap().place, names[0]);
}

#[test]
fn without_any_names_there_is_the_system_call() {
    require!(stacks());
    let built = Program::build("blocked.c", &["cc", "-O2", "-s"]);
    let frames = built.block("direct").frames(Path::new("/nowhere"));
    assert_eq!(own(&frames).count(), 0);
    assert_eq!(user_frame(&frames).unwrap().place, "open in libc.so.6");
}

/// Like Python, the case `made` generates code and names it in `/tmp/perf-PID.map`. That code calls
/// the innermost marked function. The first frame, which is not compared, is libc's `open`.
#[test]
fn generated_code_is_named_from_the_perf_map() {
    require!(stacks());
    let built = Program::build("blocked.c", &["cc", "-g"]);
    let frames = built.block("made").frames(Path::new("/nowhere"));
    assert_eq!(own(&frames).collect::<Vec<_>>(), ["/home/me/kv.py in save"]);
    let mut expected = built.expected("made");
    expected.insert(1, "/home/me/kv.py in save".into());
    let places = frames[1..].iter().map(|frame| &frame.place);
    assert!(places.take(expected.len()).eq(&expected));
}

/// Reading from its own mount while it answers a request would deadlock the recorder.
#[test]
fn binaries_on_the_mount_are_not_read() {
    require!(stacks());
    let built = Program::build("blocked.c", &["cc", "-g"]);
    let frames = built.block("direct").frames(built.dir.path());
    let places: Vec<_> = frames.iter().map(|frame| &*frame.place).collect();
    assert_eq!(places, ["open in libc.so.6"]);
}

/// After `exec`, the same thread id belongs to another binary.
#[test]
fn a_process_may_start_another_program() {
    require!(stacks());
    let first = Program::build("blocked.c", &["cc", "-g", "-no-pie"]);
    let second = Program::build("blocked.rs", &["rustc", "--edition=2024", "-g"]);
    let sampler = Sampler::new(Path::new("/nowhere"));
    let fifo = first.fifo();
    let mut blocked = Blocked::start(
        children::command(first.path())
            .args(["exec", fifo.to_str().unwrap()])
            .arg(second.path())
            .args(["direct", second.fifo().to_str().unwrap()]),
    );
    let before = blocked.sample(&sampler);
    // The first program waits until the file is open for writing.
    drop(fs::File::create(fifo).unwrap());
    blocked.wait_until_announced();
    let after = blocked.sample(&sampler);
    let stacks = sampler.frames();
    let user = |n: u32| user_frame(&stacks[n as usize]).unwrap().place.clone();
    assert_eq!(user(before), first.expected("exec")[0]);
    assert_eq!(user(after), second.expected("direct")[0]);
}

#[test]
fn failed_samples_are_counted() {
    let sampler = Sampler::new(Path::new("/nowhere"));
    assert_eq!(sampler.sample(0), None);
    assert_eq!(sampler.sample(u32::MAX), None);
    assert_eq!(sampler.missed().values().sum::<u64>(), 2);
}

/// The source locations of the program's own frames, without those of libraries.
fn own(frames: &[Frame]) -> impl Iterator<Item = &str> {
    let own = frames.iter().filter(|frame| !frame.library);
    own.map(|frame| &*frame.place)
}

struct Program {
    dir: TempDir,
    source: &'static str,
}

impl Program {
    /// Compiles `source`, and creates its FIFO. `compiler`: the command and its options.
    fn build(source: &'static str, compiler: &[&str]) -> Program {
        let dir = tempfile::tempdir().unwrap();
        let program = Program { dir, source };
        let mut command = Command::new(compiler[0]);
        command
            .args(&compiler[1..])
            .arg(source)
            .current_dir(SOURCES);
        command.arg("-o").arg(program.path());
        assert!(command.status().unwrap().success());
        let made = Command::new("mkfifo").arg(program.fifo()).status();
        assert!(made.unwrap().success());
        program
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("program")
    }

    fn fifo(&self) -> PathBuf {
        self.dir.path().join("fifo")
    }

    fn block(&self, case: &str) -> Blocked {
        Blocked::start(children::command(self.path()).arg(case).arg(self.fifo()))
    }

    /// Runs a case until it blocks, and compares its frames with the marks in its source.
    #[track_caller]
    fn check(&self, case: &str) {
        let frames = self.block(case).frames(Path::new("/nowhere"));
        let mut own: Vec<_> = own(&frames).collect();
        own.dedup(); // Functions that call themselves.
        let expected = self.expected(case);
        // The frame of an inlined closure may have a line but no function name.
        let same = |(own, expected): (&&str, &String)| {
            expected
                .strip_prefix(*own)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(" in "))
        };
        let all = own.len() >= expected.len() && own.iter().zip(&expected).all(same);
        assert!(all, "{case}: {own:#?} is not {expected:#?}");
        assert_eq!(user_frame(&frames).unwrap().place, expected[0]);
    }

    /// The places marked with `CASE 0`, `CASE 1` and so on.
    fn expected(&self, case: &str) -> Vec<String> {
        let source = fs::read_to_string(Path::new(SOURCES).join(self.source)).unwrap();
        let mut function = "";
        let mut places = Vec::new();
        for (number, line) in (1..).zip(source.lines()) {
            let (code, marks) = line.split_once(" // ").unwrap_or((line, ""));
            if let Some(name) = function_on(code) {
                function = name;
            }
            for mark in marks.split(", ") {
                if let Some((name, depth)) = mark.split_once(' ')
                    && name == case
                {
                    let depth: usize = depth.parse().unwrap();
                    places.push((depth, format!("{}:{number} in {function}", self.source)));
                }
            }
        }
        places.sort();
        assert!(!places.is_empty(), "no marks for {case}");
        places.into_iter().map(|(_, place)| place).collect()
    }
}

/// The function whose definition begins on this line.
fn function_on(code: &str) -> Option<&str> {
    let is_rust = code.trim_start().starts_with("fn ");
    let is_c = code.ends_with(") {") && !code.starts_with(' ');
    if !is_rust && !is_c {
        return None;
    }
    let (head, _) = code.split_once(") {").unwrap_or((code, ""));
    let end = head.find(|c| c == '(' || is_rust && c == '<')?;
    head[..end].split([' ', '*']).next_back()
}

struct Blocked {
    child: Child,
    output: BufReader<std::process::ChildStdout>,
    thread: u32,
}

impl Blocked {
    fn start(command: &mut Command) -> Blocked {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let mut blocked = Blocked {
            child,
            output,
            thread: 0,
        };
        blocked.wait_until_announced();
        blocked
    }

    /// The program prints the number of the thread that is about to block.
    fn wait_until_announced(&mut self) {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        self.thread = line.trim().parse().unwrap();
    }

    /// Returns the index of the thread's stack in `Sampler::frames`, once it waits for the FIFO.
    /// On its way there it may wait for a disk or a lock, but those sleeps are uninterruptible.
    fn sample(&self, sampler: &Sampler) -> u32 {
        loop {
            let status = fs::read_to_string(format!("/proc/{}/status", self.thread)).unwrap();
            assert!(!status.contains("State:\tZ"), "it ended");
            if status.contains("State:\tS") {
                return sampler.sample(self.thread).unwrap();
            }
            std::thread::yield_now();
        }
    }

    fn frames(self, mount: &Path) -> Vec<Frame> {
        let sampler = Sampler::new(mount);
        let number = self.sample(&sampler);
        assert_eq!(sampler.sample(self.thread), Some(number));
        sampler.frames().swap_remove(number as usize)
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        let _ = fs::remove_file(format!("/tmp/perf-{}.map", self.child.id()));
    }
}
