//! Recordings that are too large to be kept in memory, and the limits past which they are refused.

use std::fs;

use afterimage_prerequisites::require;
use afterimage_recorder::recording::Recording;

use super::Shell;
use crate::machine::fuse;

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

fn copy(shell: &Shell) -> String {
    let source = shell.path().join("source");
    format!("dd if={} of=big bs=1M status=none", source.display())
}

/// One setup leaves its bytes where they are. The other deletes most of them, so the rest is copied.
#[test]
fn a_large_setup_is_recorded_exactly_without_what_it_deleted() {
    require!(fuse());
    let (shell, mut expected) = shell();
    expected[40_000..40_003].copy_from_slice(b"new");
    let program =
        "printf new | dd of=big bs=3 seek=40000 oflag=seek_bytes conv=notrunc status=none";
    for (name, waste) in [("kept", ""), ("copied", "head -c 8M big >> gone;")] {
        let setup = format!("echo SECRET > gone; {}; {waste} rm gone", copy(&shell));
        let record =
            format!("afterimage record -o {name}.rec --setup '{setup}' -- sh -c '{program}'");
        // Without a state directory the file is not hashed, which is slow in an unoptimized build.
        shell.run_expecting(&format!("XDG_STATE_HOME= HOME= {record}"), 0);
        let whole = Recording::load(&shell.path().join(format!("{name}.rec"))).expect("it opens");
        assert!(!whole.written().starts_with(b"SECRET"));
        shell.run_expecting(
            &format!("afterimage replay {name}.rec --crash 1 --into {name}"),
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
    require!(fuse());
    let shell = Shell::new();
    let program = "sh -c 'head -c 4K /dev/zero > a; head -c 4K /dev/zero >> a; echo 1 > b; sync a b .; echo ok'";
    let options = "--require-complete --profile ext4 --level 1 --check true";
    shell.test(options, program, 0);
    let report = shell.test(&format!("{options} --max-unsynced 4K"), program, 3);
    let left_out = report["coverage"]["left_out"].to_string();
    assert!(left_out.contains("4 KiB"), "{left_out}");
}

#[test]
fn a_program_that_never_ends_is_stopped_at_a_limit() {
    require!(fuse());
    let shell = Shell::new();
    let endless = "dd if=/dev/zero of=big bs=64K";
    let data = "the file data exceeds the limit of 1 MiB (--max-data)";
    shell.refuses(&format!("test --max-data 1M -- {endless}"), 2, data);
    shell.refuses(
        &format!("test --max-data 1M --setup '{endless}' -- true"),
        2,
        data,
    );
    let memory = "the memory limit of 1 KiB was reached (--max-memory)";
    shell.refuses(&format!("test --max-memory 1K -- {endless}"), 2, memory);
}

#[test]
fn a_search_ends_at_the_memory_limit() {
    require!(fuse());
    let shell = Shell::new();
    shell.run_expecting("afterimage record -o a.rec -- ./save sync sync", 0);
    let report = shell.json(
        "afterimage explore a.rec --check ./check --max-memory 1K --json -",
        3,
    );
    let left_out = report["coverage"]["left_out"].to_string();
    assert!(left_out.contains("--max-memory"), "{left_out}");
}
