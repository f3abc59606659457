//! Tests of the ptrace back end: that it records what FUSE does, and what only it has to deal with.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use afterimage_prerequisites::require;
use afterimage_recorder::recording::{End, Recording};
use afterimage_recorder::{
    Backend, Decision, Program, Recorder, RunOptions, Test, leaves_out, record,
};
use insta::assert_snapshot;

use super::fidelity::compile;
use super::support::text;
use crate::machine::{fuse, ptrace, recorder};

fn run(program: Program, backend: Backend) -> Recording {
    let recording = record(&program.recorder(backend), &AtomicBool::new(false)).unwrap();
    assert_eq!(recording.end, End::Exit(0));
    assert_eq!(Backend::of(&recording), backend);
    recording
}

fn case(name: &str) -> Program {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    let binary = BINARY.get_or_init(|| compile("traced", &["-w", "-pthread"]));
    Program::new([binary.as_os_str(), name.as_ref()]).recorder(Backend::Ptrace)
}

fn events(program: Program) -> String {
    let recording = run(program, Backend::Ptrace);
    text(&recording.events, &recording.data)
}

/// Starts these tests in another process.
fn tests(filters: &[&str]) -> Command {
    // Another user may not be allowed to look into the directories above this program.
    let mut command = Command::new("/proc/self/exe");
    command.args(filters).current_dir("/");
    command
}

fn assert_pass(tests: &mut Command) {
    let output = tests.output().unwrap();
    let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(
        output.status.success() && !out.contains(" 0 passed"),
        "{out}{errors}"
    );
}

#[test]
fn the_tests_of_fuse_pass_with_ptrace() {
    require!(ptrace());
    if require!(recorder()) == Backend::Fuse {
        let mut tests = tests(&[
            "recorder::operations",
            "recorder::hook",
            "recorder::fidelity",
            "recorder::programs",
        ]);
        // These take long, and have little to do with the back end.
        tests.args([
            "--skip=a_listing",
            "--skip=a_test_",
            "--skip=closures",
            "--skip=an_incomplete",
        ]);
        assert_pass(tests.env("AFTERIMAGE_RECORDER", "ptrace").current_dir("."));
    }
}

#[test]
fn both_back_ends_make_the_same_recording() {
    require!(fuse());
    require!(ptrace());
    let script = "echo 1 > a; cp a b; cat old >> a; sync a; mkdir -p d/e; ln a d/l; ln -s gone s
        echo 2 > s; truncate -s 9000 b; dd if=old of=b bs=2 seek=3 conv=notrunc oflag=dsync status=none
        exec 3> t; rm t; echo 3 >&3; mv b d/e; chmod 600 a; touch -d @5 a; sync -f .; cp /etc/passwd p
        echo one > /dev/stdout; cat a; (echo 4 > c) & wait; sort -o a a; rm d/l; rm -r d; sync .
        sync -f ..";
    let program = Program::new(["sh", "-c", script]).setup("echo old > old; mkdir o; ln old o/l");
    let [fuse, ptrace] = [Backend::Fuse, Backend::Ptrace].map(|with| run(program.clone(), with));
    let as_text = |of: &Recording| text(&of.events, &of.data);
    assert_eq!(as_text(&fuse), as_text(&ptrace));
    assert_eq!(fuse.fingerprint(), ptrace.fingerprint());
}

#[test]
fn a_change_that_was_not_seen_is_an_error() {
    type Change = fn(&Path) -> std::io::Result<()>;
    require!(ptrace());
    let changes: [(Change, &str); 4] = [
        (
            |dir| std::fs::write(dir.join("a"), "2\n"),
            "`./a` has other bytes",
        ),
        (
            |dir| std::fs::write(dir.join("a"), ""),
            "`./a` has another length",
        ),
        (
            |dir| std::fs::write(dir.join("b"), ""),
            "`./b` is in the directory, but not",
        ),
        (
            |dir| std::fs::remove_file(dir.join("a")),
            "`./a` is in the recording, but not",
        ),
    ];
    for (change, expected) in changes {
        let program =
            Program::new(["sh", "-c", "echo 1 > a; printf %s $PWD"]).recorder(Backend::Ptrace);
        let program =
            program.show(move |dir| change(str::from_utf8(dir).unwrap().as_ref()).unwrap());
        let error = record(&program, &AtomicBool::new(false)).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn asynchronous_calls_are_refused_with_a_note() {
    require!(ptrace());
    let notes = run(case("async"), Backend::Ptrace).notes;
    assert_snapshot!(notes.into_keys().collect::<Vec<_>>().join("\n"), @r"
    recorded with ptrace
    refused: io_uring, whose requests ptrace can't see
    refused: libaio (io_setup), whose requests ptrace can't see
    ");
}

#[test]
fn a_write_is_recorded_though_its_thread_is_killed_in_it() {
    require!(ptrace());
    for _ in 0..5 {
        assert!(
            run(case("exit-in-write"), Backend::Ptrace)
                .kinds()
                .contains(&"write")
        );
    }
}

#[test]
fn what_only_looks_like_a_sync_is_none() {
    require!(ptrace());
    assert_eq!(
        run(case("no-sync"), Backend::Ptrace).kinds(),
        ["create", "write"]
    );
}

#[test]
fn a_map_is_followed_once_it_is_writable() {
    require!(ptrace());
    assert!(events(case("mprotect")).ends_with("write by=map \"b\" file=0 offset=0\n"));
}

#[test]
fn a_store_is_one_event_wherever_it_is() {
    require!(ptrace());
    let last = "write by=map 1024 x 'b' file=0 offset=65024\n";
    assert!(events(case("wide-store")).ends_with(last));
}

#[test]
fn a_store_that_is_seen_late_makes_the_search_incomplete() {
    require!(ptrace());
    let recording = run(case("large-map"), Backend::Ptrace);
    assert!(recording.events.last().unwrap().op.page().is_some());
    assert!(recording.notes.keys().any(|note| leaves_out(note)));
}

#[test]
fn a_list_of_buffers_is_cut_and_restored() {
    require!(ptrace());
    let (program, stop) = (case("short-writev"), AtomicBool::new(false));
    let recorder = Recorder::new(&program).unwrap();
    let mut session = recorder.prepare(&program, &stop).unwrap().unwrap();
    session.set_hook(
        Box::new(|_| Decision::Short(3)),
        /* with_reads */ false,
    );
    let run = session.run(&program, RunOptions::default(), &stop).unwrap();
    assert_eq!(run.end, End::Exit(0));
    assert_eq!(session.finish().unwrap().data, b"abc");
}

/// The blocks in use at each call, while this process has the program's file `old` open. So has,
/// until its `exec`, any child that another thread forks while the recorder looks at that file.
fn blocks_beside_an_outsider(program: Program) -> Vec<u64> {
    let links = tempfile::tempdir().unwrap();
    let setup = format!("echo 1 > old; ln -s \"$PWD/old\" {:?}", links.path());
    let program = program.setup(setup).recorder(Backend::Ptrace);
    let (recorder, stop) = (Recorder::new(&program).unwrap(), AtomicBool::new(false));
    let mut session = recorder.prepare(&program, &stop).unwrap().unwrap();
    let _old = std::fs::File::open(links.path().join("old")).unwrap();
    let (sender, blocks) = std::sync::mpsc::channel();
    session.set_hook(
        Box::new(move |call| {
            sender.send(call.blocks_used).unwrap();
            Decision::Proceed
        }),
        /* with_reads */ false,
    );
    let run = session.run(&program, RunOptions::default(), &stop).unwrap();
    assert_eq!(run.end, End::Exit(0));
    blocks.try_iter().collect()
}

#[test]
fn a_deleted_file_takes_space_only_while_the_program_has_it_open() {
    require!(ptrace());
    for (script, expected) in [
        ("rm old; >a", &[1, 0][..]),
        ("exec 3<old; rm old; >a; >b; exec 3<&-; >c", &[1, 1, 1, 0]),
        // The descriptor moves, and then its number stands for another file.
        (
            "exec 3<old; rm old; >a; exec 4<&3 3<&-; >b; exec 4<a; >c",
            &[1, 1, 1, 0],
        ),
        // Only another process than the caller has it.
        ("exec 3<old; rm old; (exec 3<&-; >a); :", &[1, 1]),
        ("ln old a; rm old; >b", &[1, 1, 1]),
    ] {
        let blocks = blocks_beside_an_outsider(Program::new(["sh", "-c", script]));
        assert_eq!(blocks, expected, "{script}");
    }
}

#[test]
fn a_deleted_file_takes_space_only_while_the_program_maps_it() {
    require!(ptrace());
    let blocks = blocks_beside_an_outsider(case("deleted-map"));
    assert_eq!(blocks, [1, 1, 1, 1, 0]);
}

/// ext4 gives the next new file the inode number of the deleted one.
#[test]
fn a_file_elsewhere_is_not_taken_for_a_deleted_one() {
    require!(ptrace());
    let script = "exec 3> a; rm a; exec 3>&-; echo 1 > ../../b; rm ../../b";
    let recording = run(Program::new(["sh", "-c", script]), Backend::Ptrace);
    assert_eq!(recording.kinds(), ["create", "delete"]);
}

#[test]
fn a_stopped_process_stays_stopped_until_it_is_continued() {
    require!(ptrace());
    let script = "sh -c 'kill -STOP $$; mkdir late' &
        until grep -q '^State:.[tT]' /proc/$!/status; do :; done; mkdir early
        until [ -d late ]; do kill -CONT $! || :; done";
    assert_snapshot!(events(Program::new(["sh", "-c", script])), @r"
    create-dir mode=755 path=early
    create-dir mode=755 path=late
    ");
}

/// The check rewrites the file in place, which only a second power cut shows.
#[test]
fn the_power_is_cut_again_during_a_recovery() {
    require!(ptrace());
    let test = || {
        Test::new(["touch", "b"])
            .setup("echo 1 > a")
            .recorder(Backend::Ptrace)
            .jobs(1)
            .depth(2)
    };
    let check = r#"grep -q 1 "$1/a" && echo 1 > "$1/a" #"#;
    let (report, text) = test().check_command(check).report().unwrap();
    assert!(
        report.causes.is_empty() && !report.second_crash.is_empty(),
        "{text}"
    );
    assert_eq!(report.recorder.as_deref(), Some("ptrace"));
    let (report, text) = test().check(|_, _| Ok(())).report().unwrap();
    assert!(
        !report.complete && text.contains("a check that is a closure"),
        "{text}"
    );
}

#[test]
fn an_ordinary_user_without_fuse_gets_ptrace() {
    const INNER: &str = "AFTERIMAGE_TEST_WITHOUT_FUSE";
    require!(ptrace());
    if std::env::var_os(INNER).is_none() {
        let is_root = rustix::process::geteuid().is_root();
        require!(if is_root {
            Ok(())
        } else {
            Err("root, to become another user")
        });
        let mut tests = tests(&[
            "an_ordinary_user",
            "the_power_is_cut_again",
            "the_program_has_it_open",
        ]);
        // Without the program `fusermount3`, a user can't mount even where `/dev/fuse` is open.
        tests.env("FUSERMOUNT_PATH", "/no/such/program");
        tests
            .env(INNER, "1")
            .env_remove("AFTERIMAGE_RECORDER")
            .env_remove("TMPDIR");
        return assert_pass(tests.uid(65534).gid(65534));
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    assert!(status.contains("CapEff:\t0000000000000000"));
    assert!(fuse().is_err());
    let test = |script| {
        let test =
            Test::new(["sh", "-c", script]).setup("mkdir -m 0 d; umask 777; echo 1 > secret");
        let test = test.check_command(r#"[ ! -s "$2" ] || grep -qs 1 "$1/a" #"#);
        test.jobs(1).verbose().run().unwrap()
    };
    let (passed, output) = test("echo 1 1<> a; sync a .; echo saved");
    assert!(
        passed && output.contains("recorded with ptrace, because FUSE"),
        "{output}"
    );
    assert!(!test("echo 1 > a; echo saved").0);
}
