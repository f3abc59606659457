//! Processes that keep others from their memory, and so from the paths in their calls.

use afterimage_prerequisites::{program, require};

use super::sandbox::{SAVE, text};
use super::{Shell, recorders};
use crate::machine::{fuse, recorder};

/// Root may look into each process, unless it lacks these capabilities.
fn as_ordinary_user() -> &'static str {
    if rustix::process::geteuid().is_root() {
        "AFTERIMAGE_NO_NAMESPACES=1 setpriv --bounding-set -sys_ptrace,-dac_override,-dac_read_search"
    } else {
        "AFTERIMAGE_NO_NAMESPACES=1"
    }
}

#[track_caller]
fn test(shell: &Shell, arguments: &str, status: i32) -> String {
    let line = format!(
        "{} afterimage test --level 1 {arguments}",
        as_ordinary_user()
    );
    text(shell.run_expecting(&line, status))
}

/// Writes to the file in its argument, and is not dumpable.
const HOLDS_KEYS: &str = "import ctypes, sys
assert ctypes.CDLL(None).prctl(4, 0, 0, 0, 0) == 0
open(sys.argv[1], 'w').write('changed')
";

#[test]
fn a_process_that_holds_keys_is_seen_like_any_other() {
    require!(recorder());
    require!(program("python3"));
    require!(program("setpriv"));
    let shell = Shell::new();
    let real = require!(tempfile::NamedTempFile::new_in("/dev/shm"));
    let path = real.path().display();
    shell.script("keys.py", HOLDS_KEYS);
    let write = format!("python3 -IS {}/keys.py", shell.path().display());
    let observe = |file: &str| {
        format!("--observe '[ ! -e t ] || {write} {file}; cat note' --no-later-saves -- {SAVE}")
    };
    let said = test(&shell, &observe(&path.to_string()), 3);
    assert!(said.contains(&format!("tried to change {path}")), "{said}");
    assert_eq!(std::fs::read(real.path()).unwrap(), b"");
    test(&shell, &observe("t"), 0);
    for recorder in recorders() {
        let options = format!("--recorder {recorder} --observe 'cat note' --no-later-saves");
        let program = SAVE.replace("echo 1", &format!("{write} {path}; echo 1"));
        let said = test(&shell, &format!("{options} -- {program}"), 3);
        assert!(said.contains("saves outside"), "{said}");
    }
}

#[test]
fn the_changes_of_an_unreadable_program_are_refused_or_make_the_test_blind() {
    require!(fuse());
    require!(program("setpriv"));
    let shell = Shell::new();
    let real = require!(tempfile::NamedTempFile::new_in("/dev/shm"));
    let path = real.path().display();
    shell.run_expecting("cp /bin/sh hidden; chmod 111 hidden", 0);
    let hidden = format!("{}/hidden -c", shell.path().display());
    let options = "--recorder fuse --no-later-saves";
    let observe = |script: &str| {
        format!("{options} --observe '[ ! -e t ] || {hidden} \"{script}\"; cat note' -- {SAVE}")
    };
    let said = test(&shell, &observe(&format!("echo x > {path}")), 3);
    assert!(said.contains("hides its memory"), "{said}");
    assert_eq!(std::fs::read(real.path()).unwrap(), b"");
    test(&shell, &observe("read line < t; :"), 0);
    let program = SAVE.replacen("sh -c", &hidden, 1);
    let said = test(
        &shell,
        &format!("{options} --observe 'cat note' -- {program}"),
        3,
    );
    assert!(said.contains("hides its memory"), "{said}");
}

/// An i386 program that empties the file at `path`.
#[cfg(target_arch = "x86_64")]
fn program_of_32_bits(path: &str) -> Vec<u8> {
    const BASE: u32 = 0x0804_8000;
    const HEADERS_LEN: u32 = 84;
    const CODE_LEN: u32 = 26;
    let words = |words: &[u32]| Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes()));
    let len = HEADERS_LEN + CODE_LEN + path.len() as u32 + 1;
    let parts: [&[u8]; 7] = [
        b"\x7fELF\x01\x01\x01\0\0\0\0\0\0\0\0\0",
        &words(&[0x3_0002, 1, BASE + HEADERS_LEN, 52, 0, 0, 0x20_0034, 1, 0]),
        &words(&[1, 0, BASE, BASE, len, len, 5, 0x1000]),
        // open(path, O_WRONLY | O_TRUNC), and exit(0).
        b"\xb8\x05\0\0\0\xbb",
        &words(&[BASE + HEADERS_LEN + CODE_LEN]),
        b"\xb9\x01\x02\0\0\xcd\x80\xb8\x01\0\0\0\x31\xdb\xcd\x80",
        &[path.as_bytes(), b"\0"].concat(),
    ];
    parts.concat()
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_32_bit_program_is_refused_or_makes_the_test_blind() {
    require!(fuse());
    let shell = Shell::new();
    let real = require!(tempfile::NamedTempFile::new_in("/dev/shm"));
    let program = shell.path().join("empties");
    std::fs::write(&program, program_of_32_bits(real.path().to_str().unwrap())).unwrap();
    let program = program.display();
    let runs = shell.run_expecting("chmod +x empties; ./empties && echo runs; :", 0);
    if runs.stdout.is_empty() {
        // This kernel runs no such program, so none can do harm.
        return;
    }
    std::fs::write(real.path(), "real").unwrap();
    let options = "--recorder fuse --no-later-saves";
    let observes = format!("{options} --observe '[ ! -e t ] || {program}; cat note' -- {SAVE}");
    let said = test(&shell, &observes, 3);
    assert!(said.contains("started a 32-bit program"), "{said}");
    assert_eq!(std::fs::read(real.path()).unwrap(), b"real");
    let saves = SAVE.replace("echo 1", &format!("{program}; echo 1"));
    let records = format!("{options} --observe 'cat note' -- {saves}");
    assert!(test(&shell, &records, 3).contains("use a 64-bit build"));
    test(&shell, &format!("--no-sandbox {records}"), 0);
}
