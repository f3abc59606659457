//! Tests that recordings of Python, Node, Go and Java have the user's own lines.
//!
//! In the programs in `source/languages/`, a comment `=> FILE` marks the line of each operation on
//! that file, and `=> OPERATION:FILE` that of one kind. `FILE=N` gives the line as a number. An
//! operation without a mark must have no line. To test another version, put it on the `PATH`.
#![allow(clippy::disallowed_methods)] // Real programs and files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicBool;

use afterimage_prerequisites::{program, require};
use afterimage_recorder::recording::place::with_line;
use afterimage_recorder::recording::{End, Event, Frame, Outline, Recording};
use afterimage_recorder::source::user_frame;
use afterimage_recorder::{Program, record};

use crate::machine::{recorder, stacks};

/// Relative to the crate, where the tests run.
const SOURCES: &str = "tests/source/languages";

#[test]
fn lines_of_python() {
    require!(can_record("python3"));
    // Nothing is loaded into Python, so these options can't keep it out.
    let script = format!("{SOURCES}/lines.py");
    let recording = recorded(&Program::new(["python3", "-I", "-S", &script]));
    check_marks(&recording, "lines.py", &script);
    assert!(places(&recording).contains(&*format!("{script}:27 in größe")));
}

#[test]
fn a_script_that_only_starts_a_package_is_not_the_users() {
    require!(can_record("python3"));
    let dir = tempfile::tempdir().unwrap();
    let packages = dir.path().join("lib/site-packages");
    write(&packages.join("tool.py"), "import os; os.mkdir('made')");
    let launcher = dir.path().join("bin/tool");
    write(&launcher, "import tool");
    let program = Program::new([Path::new("python3"), Path::new("-S"), &launcher]);
    let recording = recorded(&program.env("PYTHONPATH", packages));
    let frames = stack(&recording, &recording.events[0]);
    assert!(frames.iter().any(|it| it.place == "tool.py:1 in <module>"));
    assert!(frames.iter().all(|frame| frame.library), "{frames:#?}");
}

#[test]
fn lines_of_node() {
    require!(can_record("node"));
    let script = format!("{SOURCES}/lines.mjs");
    let recording = recorded(&Program::new(["node", &script]));
    check_marks(&recording, "lines.mjs", &script);
    assert!(places(&recording).contains(&*format!("{script}:23 in promises")));
}

#[test]
fn a_setup_in_node_needs_no_hook() {
    require!(can_record("node"));
    let setup = r#"node -e "require('fs').mkdirSync('made')""#;
    let recording = recorded(&Program::new(["rmdir", "made"]).setup(setup));
    let is_about_node = |note: &String| note.contains("Node");
    assert!(
        !recording.notes.keys().any(is_about_node),
        "{:?}",
        recording.notes
    );
}

#[test]
fn the_users_node_options_and_source_maps_apply() {
    require!(can_record("node"));
    let dir = tempfile::tempdir().unwrap();
    let own = dir.path().join("own hook.js");
    let code = "require('fs').mkdirSync('made')\n//# sourceMappingURL=own.map";
    write(&own, code);
    // Maps the first line to the fifth of `own.ts`.
    let map = r#"{"version": 3, "sources": ["own.ts"], "names": [], "mappings": "AAIA"}"#;
    write(&dir.path().join("own.map"), map);
    let options = format!("--enable-source-maps --require \"{}\"", own.display());
    let recording = recorded(&Program::new(["node", "-e", "0"]).env("NODE_OPTIONS", options));
    let expected = format!("{}/own.ts:5", dir.path().display());
    assert_eq!(places(&recording), BTreeSet::from([&*expected]));
}

#[test]
fn a_node_that_cannot_load_the_hook_runs_and_the_recording_says_why() {
    require!(can_record("node"));
    let script = r#"
        node --help | grep -q -e --experimental-permission && option=--experimental-permission
        node "${option:---permission}" --no-warnings --allow-fs-write="$PWD/*" -e "$0""#;
    let code = "require('fs').mkdirSync(process.cwd() + '/made')";
    let recording = recorded(&Program::new(["sh", "-c", script, code]));
    assert_eq!(recording.events.len(), 1);
    assert_eq!(places(&recording), BTreeSet::new());
    let says_why = |note: &String| note.starts_with("no lines of Node: its hook did not load");
    assert!(
        recording.notes.keys().any(says_why),
        "{:?}",
        recording.notes
    );
}

#[test]
fn lines_of_go() {
    require!(can_record("go"));
    let dir = tempfile::tempdir().unwrap();
    let binary = dir.path().join("lines");
    let mut build = Command::new("go");
    build.args(["build", "-o"]).arg(&binary);
    build.arg("lines.go").current_dir(SOURCES);
    assert!(build.status().unwrap().success());
    let file = fs::canonicalize(SOURCES).unwrap().join("lines.go");
    let recording = recorded(&Program::new([binary]));
    check_marks(&recording, "lines.go", file.to_str().unwrap());
}

/// These paths are from builds with `-trimpath`, and from a Go in an unusual directory.
#[test]
fn gos_own_files_are_known_by_their_functions() {
    let is_library = |file, name| with_line(file, 1, [Some(name), None], None, "kv").library;
    assert!(is_library("syscall/asm_linux_amd64.s", "syscall.Syscall6"));
    assert!(is_library(
        "/sdk/src/internal/poll/fd_unix.go",
        "internal/poll.(*FD).Write"
    ));
    assert!(is_library(
        "go.etcd.io/bbolt@v1.3.6/db.go",
        "go.etcd.io/bbolt.Open"
    ));
    assert!(!is_library("kv/main.go", "main.main"));
    assert!(!is_library(
        "log.example.com/kv/kv.go",
        "log.example.com/kv.Save"
    ));
}

#[test]
fn lines_of_java() {
    require!(can_record("javac"));
    let dir = tempfile::tempdir().unwrap();
    let mut build = Command::new("javac");
    build.args(["-J-XX:TieredStopAtLevel=1", "Lines.java", "-d"]);
    build.arg(dir.path()).current_dir(SOURCES);
    assert!(build.status().unwrap().success());
    // With `-Xbatch` the program waits for the compilers, so their code is sure to run.
    let java = Program::new(["java", "-Xbatch", "Lines"]).env("CLASSPATH", dir.path());
    let recording = recorded(&java);
    check_marks(&recording, "Lines.java", "Lines.java");
    // By now `inner` is inlined.
    let last_write = &recording.events[recording.events.len() - 3];
    let own = stack(&recording, last_write)
        .iter()
        .filter(|it| !it.library);
    let own: Vec<_> = own.map(|frame| &*frame.place).collect();
    let expected = ["9 in inner", "13 in outer", "24 in hot", "37 in main"];
    assert_eq!(own, expected.map(|place| format!("Lines.java:{place}")));
}

#[test]
fn a_line_of_a_runtime_is_not_shown_for_want_of_the_users() {
    let frames = ["syscall/asm_linux_amd64.s:35 in Syscall6"].map(|place| Frame {
        place: place.into(),
        library: true,
    });
    assert_eq!(user_frame(&frames), None);
}

fn can_record(name: &str) -> Result<(), String> {
    recorder().map_err(ToString::to_string)?;
    stacks().and(program(name)).map(drop)
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

#[track_caller]
fn recorded(program: &Program) -> Recording {
    let recording = record(program, &AtomicBool::new(false)).unwrap();
    assert_eq!(recording.end, End::Exit(0));
    recording
}

fn stack<'a>(recording: &'a Recording, event: &Event) -> &'a [Frame] {
    &recording.stacks[event.stack.expect("a stack") as usize]
}

/// The place that a report shows for an event, if that is the user's or has a line.
fn place<'a>(recording: &'a Recording, event: &Event) -> Option<&'a str> {
    let frame = user_frame(stack(recording, event))?;
    (!frame.library || frame.place.contains(':')).then_some(&*frame.place)
}

fn places(recording: &Recording) -> BTreeSet<&str> {
    let events = recording.events.iter();
    events.filter_map(|event| place(recording, event)).collect()
}

/// Compares each operation's line with the marks in `source`. `file` is how a report names that.
#[track_caller]
fn check_marks(recording: &Recording, source: &str, file: &str) {
    let source = fs::read_to_string(Path::new(SOURCES).join(source)).unwrap();
    let mut marks = BTreeMap::new();
    for (number, line) in (1..).zip(source.lines()) {
        let comment = line.split_once("# => ").or(line.split_once("// => "));
        for mark in comment.into_iter().flat_map(|(_, marks)| marks.split(' ')) {
            let given = mark.split_once('=');
            let (mark, number) = given.map_or((mark, number), |(a, b)| (a, b.parse().unwrap()));
            marks.insert(mark.to_owned(), format!("{file}:{number}"));
        }
    }
    let mut unused: BTreeSet<_> = marks.keys().collect();
    let mut wrong = Vec::new();
    for (event, step) in recording.events.iter().zip(Outline::of(recording).steps) {
        let path = if step.path.is_empty() {
            "."
        } else {
            &step.path
        };
        let operation = format!("{}:{path}", event.op.kind());
        let mark = marks
            .get_key_value(&operation)
            .or(marks.get_key_value(path));
        let found = place(recording, event).and_then(|place| place.split(" in ").next());
        if found != mark.map(|(_, line)| &**line) {
            wrong.push(format!("{operation} is at {found:?}, not {mark:?}"));
        }
        unused.retain(|unused| Some(*unused) != mark.map(|(mark, _)| mark));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(unused.is_empty(), "no operation for {unused:?}");
    let about_lines = |note: &String| note.starts_with("no lines");
    assert!(
        !recording.notes.keys().any(about_lines),
        "{:?}",
        recording.notes
    );
}
