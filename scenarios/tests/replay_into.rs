//! `afterimage replay --into` treats a recording as data. These recordings are written by hand.
#![allow(clippy::disallowed_methods)] // Real files.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

use afterimage_recorder::recording::Recording;

use crate::shell::Shell;

/// A shell with `a.rec`, of version 1. Its data is `text` and a line end.
fn with_recording(events: &[&str]) -> Shell {
    let shell = Shell::new();
    let count = events.len();
    let head = r#""command":["true"],"before":[],"stacks":[],"notes":{},"end":{"exit":0}"#;
    let events = events.join("\n");
    let text = format!("{{{head},\"events\":{count},\"bytes\":5}}\n{events}\ntext\n");
    shell.put("a.rec", &format!("afterimage recording 1\n{text}"));
    shell
}

const CREATE: &str = r#"{"op":"create","path":"f","file":1,"mode":3565}"#;
const WRITE: &str = r#"{"op":"write","file":1,"offset":0,"data":{"start":0,"end":5}}"#;
const SYNC: &str = r#"{"op":"sync","file":1,"data_only":false}"#;
const PRINT: &str = r#"{"op":"print","line":"saved"}"#;

#[test]
fn nothing_gets_a_set_id_bit() {
    let dir = r#"{"op":"create-dir","path":"d","mode":1517}"#;
    let root = r#"{"op":"mode","path":"","mode":1517}"#;
    let shell = with_recording(&[CREATE, WRITE, dir, root]);
    shell.text("replay a.rec --crash 4 --into out", 0);
    for path in ["out/f", "out/d", "out"] {
        let mode = fs::metadata(shell.path(path)).unwrap().mode();
        assert_eq!(mode & 0o7777, 0o755, "{path}");
    }
}

#[test]
fn a_recording_may_begin_with_a_byte_order_mark() {
    let shell = with_recording(&[CREATE, WRITE]);
    let recording = Recording::load(&shell.path("a.rec")).unwrap();
    shell.put("a.rec", &format!("\u{feff}{}", shell.read("a.rec")));
    let marked = Recording::load(&shell.path("a.rec")).unwrap();
    assert_eq!(marked.fingerprint(), recording.fingerprint());
    shell.refuses("replay a.rec", "for a recording");
}

#[test]
fn nothing_is_overwritten() {
    let shell = with_recording(&[CREATE, PRINT]);
    shell.put("out.acks", "mine");
    shell.refuses("replay a.rec --crash 2 --into out", "out.acks: File exists");
    assert_eq!(shell.read("out.acks"), "mine");
    assert!(!shell.path("out").exists());
    symlink("elsewhere", shell.path("link.acks")).unwrap();
    shell.refuses("replay a.rec --crash 2 --into link", "File exists");
    assert!(!shell.path("elsewhere").exists());
}

#[test]
fn nothing_is_written_outside_the_directory() {
    let link = r#"{"op":"symlink","path":"up","target":".."}"#;
    for path in ["../f", "up/f"] {
        let create = CREATE.replace("\"f\"", &format!("\"{path}\""));
        let shell = with_recording(&[link, &create]);
        shell.refuses("replay a.rec --crash 2 --into out", "cannot play");
        assert!(!shell.path("f").exists(), "{path}");
    }
    let link = r#"{"op":"symlink","path":"s","target":"../a.rec"}"#;
    let shell = with_recording(&[link, r#"{"op":"mode","path":"s","mode":0}"#]);
    let mode = || fs::metadata(shell.path("a.rec")).unwrap().mode();
    let before = mode();
    shell.text("replay a.rec --crash 2 --into out", 0);
    assert_eq!(mode(), before);
}

#[test]
fn no_real_file_is_reached_through_a_recorded_link() {
    let link = |path: &str, target: &str| {
        format!(r#"{{"op":"symlink","path":"{path}","target":"{target}"}}"#)
    };
    let create = |path: &str| CREATE.replace("\"f\"", &format!("\"{path}\""));
    let to_dir = link("l", "../real");
    let to_file = link("l", "../real/f");
    let event = str::to_owned;
    for events in [
        vec![to_file.clone(), create("l"), event(WRITE)],
        vec![to_dir.clone(), create("l/f"), event(WRITE)],
        vec![to_dir.clone(), link("l/new", "f")],
        vec![to_dir.clone(), event(r#"{"op":"unlink","path":"l/f"}"#)],
        vec![
            to_dir.clone(),
            event(r#"{"op":"mode","path":"l/f","mode":0}"#),
        ],
        vec![
            to_dir.clone(),
            event(r#"{"op":"rename","from":"l/f","to":"stolen"}"#),
        ],
        vec![
            event(r#"{"op":"create-dir","path":"d","mode":511}"#),
            create("d/f"),
            to_dir,
            event(r#"{"op":"exchange","a":"d","b":"l"}"#),
            event(WRITE),
        ],
        vec![
            create("f"),
            to_file,
            event(r#"{"op":"rename","from":"l","to":"f"}"#),
            event(WRITE),
        ],
    ] {
        let shell = with_recording(&Vec::from_iter(events.iter().map(String::as_str)));
        let list = "find real -printf '%p %m %n %s %C@\\n'";
        shell.sh(
            &format!("mkdir real; echo mine > real/f; {list} > before"),
            0,
        );
        let replay = format!("replay a.rec --crash {} --into out", events.len());
        let status = shell.command(&replay).output().unwrap().status;
        // A recording that can't be played is refused.
        assert!(matches!(status.code(), Some(0 | 2)), "{events:?}");
        shell.sh(&format!("{list} | cmp - before"), 0);
        shell.sh("grep -rq mine out && exit 1; :", 0);
    }
}

#[test]
fn a_crash_must_lose_what_is_pending() {
    let shell = with_recording(&[CREATE, WRITE, PRINT, SYNC]);
    for (crash, why) in [
        ("5", "no event 5"),
        ("3-77", "event 77 does not come before it"),
        ("3-2", "event 2 has no such unsynced change"),
        ("3-1d1", "event 1 has no such unsynced change"),
        ("3-1n", "event 1 has no such unsynced change"),
        ("4-1", "event 1 has no such unsynced change"),
        ("4-0", "durable by then on ext4-ordered"),
    ] {
        shell.refuses(&format!("replay a.rec --crash {crash} --into out"), why);
        assert!(!shell.path("out").exists(), "{crash}");
    }
    shell.text("replay a.rec --crash 4-0@posix-worst --into none", 0);
    shell.text("replay a.rec --crash 3-1d0 --into zeros", 0);
    assert_eq!(shell.read("zeros/f"), "\0\0\0\0\0");
}

#[test]
fn no_bit_of_a_version_2_recording_can_change_unnoticed() {
    let shell = with_recording(&[CREATE, WRITE, PRINT]);
    let path = shell.path("a.rec");
    let mut recording = Recording::load(&path).unwrap();
    recording.auto_da_alloc = true;
    recording.save(&path).unwrap();
    assert_eq!(Recording::load(&path).unwrap(), recording);
    let whole = fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << (at % 8);
        for damaged in [&flipped[..], &whole[..at]] {
            fs::write(&path, damaged).unwrap();
            assert!(Recording::load(&path).is_err(), "byte {at}");
        }
    }
    shell.refuses("replay a.rec --crash 3 --into out", "damaged");
}

/// The program overwrote the second page of `db` with `A`, then the first with `B` and `O_DSYNC`.
/// It changed the file's owner and times, and printed a line that is not UTF-8.
#[test]
fn the_golden_recording_of_version_2_keeps_its_details() {
    let shell = Shell::new();
    let golden = include_bytes!("golden/v2/recordings/details.rec");
    fs::write(shell.path("a.rec"), golden).unwrap();
    let recording = Recording::load(&shell.path("a.rec")).unwrap();
    let kinds = ["write", "write", "range sync", "chown", "utimes", "print"];
    assert_eq!(recording.kinds(), kinds);
    shell.text("replay a.rec --crash 6-0 --into out", 0);
    assert_eq!(shell.read("out/db"), format!("B{}", "o".repeat(4099)));
    assert_eq!(fs::metadata(shell.path("out/db")).unwrap().mtime(), 1000);
    assert_eq!(fs::read(shell.path("out.acks")).unwrap(), b"caf\xe9\n");
}

/// `a` and `b` are disks, and were copied. The program wrote a file on each, and called `syncfs` on `b`.
#[test]
fn the_golden_recording_of_version_2_keeps_its_disks_and_limits() {
    let shell = Shell::new();
    let golden = include_bytes!("golden/v2/recordings/disks.rec");
    fs::write(shell.path("a.rec"), golden).unwrap();
    let recording = Recording::load(&shell.path("a.rec")).unwrap();
    assert!(recording.has_copies());
    assert_eq!(recording.unsynced_max(), Some(1024));
    shell.text("replay a.rec --crash 6-2-3 --into out", 0);
    assert!(!shell.path("out/a/f").exists());
    assert_eq!(shell.read("out/b/f"), "\0".repeat(2048));
}
