//! A recording has what Linux would have done with the program, and its crash states follow that.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use afterimage_disk::disk::{Fates, Profile};
use afterimage_disk::explain::{CrashSpec, CrashState};
use afterimage_prerequisites::{program, require};
use afterimage_recorder::recording::{End, Recording, finished};
use afterimage_recorder::{
    Backend, Check, Checking, Program, Resume, SearchOptions, lay_out, leaves_out, record, search,
};

use crate::machine::{recorder, stacks};

fn run(program: &Program) -> Recording {
    let recording = record(program, &AtomicBool::new(false)).unwrap();
    assert_eq!(recording.end, End::Exit(0));
    recording
}

fn shell(script: &str) -> Program {
    Program::new(["sh", "-c", script])
}

pub fn compile(name: &str, flags: &[&str]) -> PathBuf {
    let source = format!("{}/tests/recorder/c/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let binary = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("fidelity-{name}"));
    let mut cc = Command::new("cc");
    // Another process of these tests may be running the binary.
    let partial = binary.with_extension(std::process::id().to_string());
    cc.args(flags).arg(source).arg("-o").arg(&partial);
    assert!(cc.status().unwrap().success());
    std::fs::rename(partial, &binary).unwrap();
    binary
}

fn calls(name: &str) -> Program {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    let binary = BINARY.get_or_init(|| compile("calls", &[]));
    Program::new([binary.as_os_str(), name.as_ref()]).setup("head -c 20480 /dev/zero > db")
}

/// Whether the first and the last page of `db` survive a power cut at the end.
fn durable_pages(recording: &Recording) -> [bool; 2] {
    let disk = finished(recording, Profile::EXT4_ORDERED).unwrap();
    disk.power_cut(&Fates::Lose);
    let db = &disk.durable_files()["db"];
    [db[0] == b'A', db[16384] == b'A']
}

fn findings(recording: &Recording, check: Check) -> usize {
    let result = search(
        recording,
        &SearchOptions::new(check),
        &Checking::default(),
        &Resume::default(),
        &|_| true,
    );
    let found = result.unwrap().found;
    found.explained.findings.len()
}

#[test]
fn a_sync_of_a_range_makes_that_range_durable_and_no_other() {
    let has_aio = require!(recorder()) == Backend::Fuse;
    require!(stacks());
    for call in [
        "RWF_DSYNC",
        "O_DSYNC",
        "msync",
        "io_submit",
        "copy_file_range",
    ] {
        if call == "io_submit" && !has_aio {
            continue;
        }
        let recording = run(&calls(call));
        assert_eq!(durable_pages(&recording), [true, false], "{call}");
        assert!(
            !recording.notes.keys().any(|note| leaves_out(note)),
            "{call}"
        );
    }
    assert_eq!(durable_pages(&run(&calls("fdatasync"))), [true, true]);
    if has_aio {
        let batch = run(&calls("batch"));
        assert!(batch.notes.keys().any(|note| leaves_out(note)));
    }
}

#[test]
fn a_raw_syncfs_is_seen_or_noted() {
    let backend = require!(recorder());
    let is_noted = |recording: &Recording| {
        let mut notes = recording.notes.keys();
        notes.any(|note| note.starts_with("without seccomp"))
    };
    let unseen = run(&calls("syncfs").env("AFTERIMAGE_NO_SECCOMP", "1"));
    if backend == Backend::Fuse {
        assert!(is_noted(&unseen));
    } else {
        assert_eq!(durable_pages(&unseen), [true, true]);
    }
    let seen = run(&calls("syncfs"));
    require!(if is_noted(&seen) {
        Err("seccomp")
    } else {
        Ok(())
    });
    assert_eq!(durable_pages(&seen), [true, true]);
    assert_eq!(durable_pages(&run(&calls("other-syncfs"))), [true, false]);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_dynamic_program_without_libc_is_recorded() {
    require!(recorder());
    let binary = compile(
        "no_libc",
        &["-nostdlib", "-fno-stack-protector", "-fPIE", "-pie"],
    );
    assert_eq!(run(&Program::new([binary])).kinds()[0], "create");
}

#[test]
fn output_that_is_redirected_to_a_file_keeps_its_buffering() {
    require!(recorder());
    let writes = |program: Program| {
        let kinds = run(&program).kinds();
        kinds.into_iter().filter(|kind| *kind == "write").count()
    };
    assert_eq!(writes(calls("redirect")), 1);
    assert_eq!(writes(calls("own-buffering")), 2);
    assert_eq!(writes(shell("seq 100 | sort -o out")), 1);
    require!(program("perl"));
    assert_eq!(writes(shell("perl -e 'print for 1..9' > out")), 1);
    let printed = run(&shell("perl -e 'print qq(a\\n); mkdir q(d)'"));
    assert_eq!(printed.kinds(), ["print", "mkdir"]);
}

#[test]
fn a_crash_state_has_the_modes_owners_and_times_of_its_moment() {
    require!(recorder());
    let is_root = rustix::process::geteuid().is_root();
    let script = "umask 077; : > t; chmod 640 t; touch -d @2000 t; chown 12:34 t 2> /dev/null
                  mv t f; touch -d @-5 .";
    let recording = run(&shell(script).setup(": > f; chmod 604 f; touch -d @1000 f"));
    let end = recording.events.len();
    let stat = |crash: &str, path: &str| {
        let state = CrashState::of(&recording, &crash.parse::<CrashSpec>().unwrap()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        lay_out(&state.disk, &recording.rights(), dir.path()).unwrap();
        let of = fs::metadata(dir.path().join(path)).unwrap();
        (of.mode() & 0o777, of.mtime(), of.uid() == 12)
    };
    assert_eq!(stat("0", "f"), (0o604, 1000, false));
    assert_eq!(stat("1", "t").0, 0o600);
    assert!(stat("2", "t").1 > 2000);
    assert_eq!(stat("3", "t"), (0o640, 2000, false));
    assert_eq!(stat(&format!("{end}"), "f"), (0o640, 2000, is_root));
    assert_eq!(stat(&format!("{end}"), ".").1, -5);
    // If the rename is lost, the name leads to the old inode.
    assert_eq!(
        stat(&format!("{end}-{}", end - 2), "f"),
        (0o604, 1000, false)
    );
}

#[test]
fn a_crash_comes_before_and_after_a_change_of_mode() {
    require!(recorder());
    let check = Check::Function(Arc::new(|dir, _| match fs::metadata(dir.join("f")) {
        Ok(of) if of.mode() & 0o100 != 0 && of.len() == 0 => Err("executable and empty".into()),
        _ => Ok(()),
    }));
    let safe = run(&shell("echo data > f; sync f .; chmod +x f"));
    assert_eq!(findings(&safe, check.clone()), 0);
    let early = run(&shell("echo data > f; chmod +x f; sync f ."));
    assert_eq!(findings(&early, check), 1);
}

#[test]
fn printed_bytes_reach_the_check_unchanged() {
    require!(recorder());
    let recording = run(&shell("printf 'caf\\351\\n' > f; sync f .; cat f"));
    let check = Check::Command("[ ! -s \"$2\" ] || cmp \"$1/f\" \"$2\" #".into());
    assert_eq!(findings(&recording, check), 0);
}

#[test]
fn the_stored_notes_of_releases_keep_their_meaning() {
    for stored in [
        "the program collects what it prints, so its promises count too late: have it flush each line",
        "a memory map is seen only when the kernel writes it back",
        "an msync may have been taken for a sync of the whole file",
        "writes with O_DSYNC that were submitted together count as durable in the order of their batch",
        "ptrace sees the stores to a memory map of over 16 MiB too late: after the writes that follow them",
    ] {
        assert!(leaves_out(stored), "{stored}");
        assert!(leaves_out(&format!("{stored}: a detail")), "{stored}");
    }
    let traced = "recorded with ptrace, because FUSE can't be mounted here";
    let mut recording = afterimage_recorder::recording::Recording::default();
    recording.notes.insert(traced.to_owned(), 1);
    assert_eq!(Backend::of(&recording), Backend::Ptrace);
    assert!(!leaves_out(traced));
}
