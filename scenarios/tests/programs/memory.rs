//! Recordings that are too large to be kept in memory, and the limits past which they are refused.

use std::fs;

use afterimage_prerequisites::require;
use afterimage_recorder::recording::Recording;

use super::Shell;
use crate::machine::{fuse, ptrace, recorder};

/// Writes the file `source`, in which each 64 KiB are different. It has more than the 32 MiB that
/// are kept in memory.
fn shell() -> (Shell, Vec<u8>) {
    let shell = Shell::new();
    let mut bytes = vec![b'x'; (35 << 20) + 100];
    for (number, part) in (0u32..).zip(bytes.chunks_mut(64 << 10)) {
        part[..4].copy_from_slice(&number.to_le_bytes());
    }
    fs::write(shell.path().join("source"), &bytes).expect("it is written");
    (shell, bytes)
}

/// With FUSE, one setup leaves its bytes where they are. The other deletes many, so the rest is
/// copied. With ptrace, the program copies the file in one call.
#[test]
fn a_large_file_is_recorded_exactly_without_what_the_setup_deleted() {
    require!(fuse());
    require!(ptrace());
    let (shell, mut expected) = shell();
    expected[40_000..40_003].copy_from_slice(b"new");
    let change = "printf new | dd of=big bs=3 seek=40000 oflag=seek_bytes conv=notrunc status=none";
    let copy = format!("cp {} big;", shell.path().join("source").display());
    for (name, recorder, setup, program) in [
        ("kept", "fuse", &*copy, ""),
        (
            "copied",
            "fuse",
            &format!("{copy} head -c 8M big >> gone;"),
            "",
        ),
        ("traced", "ptrace", "", &copy),
    ] {
        let options =
            format!("--recorder {recorder} --setup 'echo SECRET > gone; {setup} rm gone'");
        let record =
            format!("afterimage record -o {name}.rec {options} -- sh -c '{program} {change}'");
        // Without a state directory the file is not hashed, which is slow in an unoptimized build.
        shell.run_expecting(&format!("XDG_STATE_HOME= HOME= {record}"), 0);
        let whole = Recording::load(&shell.path().join(format!("{name}.rec"))).expect("it opens");
        assert!(!whole.data.starts_with(b"SECRET"));
        let crash = whole.events.len();
        shell.run_expecting(
            &format!("afterimage replay {name}.rec --crash {crash} --into {name}"),
            0,
        );
        assert!(fs::read(shell.path().join(name).join("big")).expect("a file") == expected);
    }
    shell.refuses(
        "explore kept.rec --max-data 34M",
        2,
        "limit of 34 MiB (--max-data)",
    );
}

#[test]
fn a_search_after_write_back_is_incomplete() {
    require!(recorder());
    let shell = Shell::new();
    let program = "sh -c 'head -c 4K /dev/zero > a; head -c 4K /dev/zero >> a; echo 1 > b; sync a b .; echo ok'";
    shell.script("has-b", "#!/bin/sh\n[ ! -s $2 ] || grep -q 1 $1/b\n");
    let options = "--require-complete --profile ext4 --level 1 --no-later-saves --check ./has-b";
    shell.test(options, program, 0);
    let report = shell.test(&format!("{options} --max-unsynced 4K"), program, 3);
    let left_out = report["coverage"]["left_out"].to_string();
    assert!(left_out.contains("4 KiB"), "{left_out}");
}

#[test]
fn a_program_that_never_ends_is_stopped_at_a_limit() {
    require!(fuse());
    require!(ptrace());
    let shell = Shell::new();
    // If the limit fails, this fills no disk: the file stops growing at 64 MiB.
    let endless =
        "while :; do dd if=/dev/zero of=big bs=1M count=64 conv=notrunc status=none; done";
    let data = "the file data exceeds the limit of 1 MiB (--max-data)";
    let memory = "the memory limit of 1 KiB was reached (--max-memory)";
    for recorder in ["fuse", "ptrace"] {
        for (arguments, expected) in [
            (format!("--max-data 1M -- sh -c '{endless}'"), data),
            (format!("--max-data 1M --setup '{endless}' -- true"), data),
            (
                "--max-data 1M --setup 'head -c 1100K /dev/zero > f' -- true".to_owned(),
                data,
            ),
            (format!("--max-memory 1K -- sh -c '{endless}'"), memory),
        ] {
            shell.refuses(
                &format!("test --recorder {recorder} {arguments}"),
                2,
                expected,
            );
        }
    }
}

#[test]
fn a_search_ends_at_the_memory_limit() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting("afterimage record -o a.rec -- ./save sync sync", 0);
    let report = shell.json(
        "afterimage explore a.rec --check ./check --max-memory 1K --json -",
        3,
    );
    let left_out = report["coverage"]["left_out"].to_string();
    assert!(left_out.contains("--max-memory"), "{left_out}");
}
