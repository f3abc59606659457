//! Test helpers: run file operations in a recorded directory, and format the events for comparison.

pub mod process;
pub mod replay;
pub mod tree;

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use afterimage_recorder::recording::{End, Event, Op};
use afterimage_recorder::{Backend, Changes, FuseMount, Program, record};
use memmap2::MmapMut;

use crate::machine::{TRACED, recorder};

/// The shared mount, for tests that have required it.
pub fn mount() -> &'static FuseMount {
    crate::machine::fuse().unwrap()
}

/// Runs `act` in a new, empty directory, and returns the recorded changes. A process can't trace
/// itself, so with ptrace the test runs again in a child, up to the end of its first `act`.
pub fn changes(act: impl FnOnce(&Path)) -> Changes {
    if let Some(dir) = std::env::var_os(TRACED).and_then(|_| std::env::current_dir().ok()) {
        act(&dir);
        std::process::exit(0);
    }
    if recorder() == Ok(Backend::Ptrace) {
        let test = std::thread::current().name().unwrap().to_owned();
        let this = std::env::current_exe().unwrap();
        let program = Program::new([this.to_str().unwrap(), "--exact", "--nocapture", &test]);
        let mut changes = recorded_program(&program.env(TRACED, "1"));
        changes.events.retain(|event| !event.op.is_print());
        changes.notes.retain(|note, _| note.starts_with("refused"));
        return changes;
    }
    let dir = mount().put(&[], Arc::default()).unwrap();
    act(dir.path());
    dir.take()
}

/// What a program did. It must succeed.
pub fn recorded_program(program: &Program) -> Changes {
    let recording = record(program, &AtomicBool::new(false)).unwrap();
    assert_eq!(recording.end, End::Exit(0));
    Changes {
        events: recording.events,
        details: recording.details,
        data: recording.data,
        owners: recording.owners,
        notes: recording.notes,
    }
}

/// Like `changes`, as text: one line per event, then the recorder's notes with their counts.
pub fn recorded(act: impl FnOnce(&Path)) -> String {
    let changes = changes(act);
    // Drop the note about unseen syncs: it only says that the preload library is missing here.
    let notes = changes
        .notes
        .iter()
        .filter(|(note, _)| !note.ends_with("are not seen"));
    let notes = notes.map(|(note, count)| format!("{count} x {note}\n"));
    text(&changes.events, &changes.data) + &notes.collect::<String>()
}

/// One line per event: its name and fields. `..` marks a later piece of the same write call.
pub fn text(events: &[Event], data: &[u8]) -> String {
    events
        .iter()
        .map(|event| line(event, data) + "\n")
        .collect()
}

fn line(event: &Event, data: &[u8]) -> String {
    let serde_json::Value::Object(mut fields) = serde_json::to_value(&event.op).unwrap() else {
        panic!("an operation is an object");
    };
    let name = fields.remove("op").unwrap();
    let mut words = vec![name.as_str().unwrap().to_owned()];
    if event.continues {
        words.insert(0, "..".into());
    }
    for (field, value) in fields {
        words.push(match (&*field, &event.op) {
            ("data", Op::Write { data: range, .. }) => bytes(&data[range.clone()]),
            ("mode", _) => format!("mode={:o}", value.as_u64().unwrap()),
            _ => format!("{field}={}", value.to_string().trim_matches('"')),
        });
    }
    words.join(" ")
}

/// Formats written data: `"hello"` if it is short text, else `600 x 'a'` or `600 bytes`.
fn bytes(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if text.len() <= 20 && !text.contains('\0') => format!("{text:?}"),
        _ if bytes.iter().all(|byte| *byte == bytes[0]) => {
            format!("{} x {:?}", bytes.len(), char::from(bytes[0]))
        }
        _ => format!("{} bytes", bytes.len()),
    }
}

/// A shared, writable memory map. Do not use it in the process that serves the mount: `munmap`
/// waits for the mount while holding a lock that the mount's threads may need.
#[allow(unsafe_code)] // There is no other way to map a file.
pub fn map(file: &File) -> MmapMut {
    // SAFETY: the tests do not change or shorten a file while they have it mapped.
    unsafe { MmapMut::map_mut(file) }.unwrap()
}
