//! Tests of `record`, which runs a whole program in a recorded directory. Most programs here are shell
//! scripts. The others are the `pub fn`s of this file, which `support/process.rs` runs in a child
//! process: "prints" is `print`, "syncs" is `sync`, and "records" is `record_until_killed`.

use std::io::{BufRead, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use afterimage_prerequisites::require;
use afterimage_recorder::recording::{End, Recording};
use afterimage_recorder::{
    Backend, Check, Checking, Program, RecordError, Resume, SearchOptions, Test, TestOutcome,
    record, search,
};
use insta::assert_snapshot;

use crate::machine::{fuse, recorder};
use crate::recorder::support::process::program;
use crate::recorder::support::text;

fn run(program: &Program) -> Recording {
    let recording = record(program, &AtomicBool::new(false));
    recording.unwrap_or_else(|error| panic!("{error}"))
}

fn shell(script: &str) -> Program {
    Program::new(["sh", "-c", script])
}

/// The recording as text: a line for each event, then the recorder's notes.
fn as_text(recording: &Recording) -> String {
    let notes = recording
        .notes
        .iter()
        .filter(|(note, _)| !note.starts_with("recorded with"))
        .map(|(note, count)| format!("{count} x {note}\n"));
    text(&recording.events, &recording.data) + &notes.collect::<String>()
}

#[test]
fn lines_are_in_order_with_the_operations() {
    require!(recorder());
    let shown = Arc::new(Mutex::new(Vec::new()));
    let show = shown.clone();
    let program = shell("echo 1 > a; echo one; mv a b; echo two; printf three")
        .show(move |text| show.lock().unwrap().extend_from_slice(text));
    let recording = run(&program);
    assert_snapshot!(as_text(&recording), @r#"
    create file=0 mode=644 path=a
    write "1\n" file=0 offset=0
    print line=one
    rename from=a to=b
    print line=two
    print line=three
    "#);
    assert_eq!(recording.end, End::Exit(0));
    assert_eq!(*shown.lock().unwrap(), b"one\ntwo\nthree");
}

#[test]
fn each_event_has_the_name_of_its_program() {
    require!(recorder());
    let name = |command: &str| {
        let path = std::fs::canonicalize(format!("/bin/{command}")).unwrap();
        Some(path.file_name().unwrap().to_str().unwrap().to_owned())
    };
    let recording = run(&shell("echo 1 > a; mv a b; echo done"));
    let names = recording.events.into_iter().map(|event| event.process);
    let (sh, mv) = (name("sh"), name("mv"));
    assert_eq!(names.collect::<Vec<_>>(), [sh.clone(), sh.clone(), mv, sh]);
}

#[test]
fn libc_prints_by_the_line_though_it_prints_to_a_file() {
    require!(recorder());
    assert_snapshot!(as_text(&run(&program("prints"))), @r"
    print line=one
    create file=0 mode=644 path=a
    print line=two
    create file=1 mode=644 path=b
    ");
}

pub fn print(dir: &Path) {
    for (line, name) in [(c"one", "a"), (c"two", "b")] {
        #[allow(unsafe_code)] // What a program in C does.
        // SAFETY: the text ends with a zero.
        unsafe {
            libc::puts(line.as_ptr())
        };
        std::fs::write(dir.join(name), "").unwrap();
    }
}

#[test]
fn output_that_comes_late_is_noted() {
    require!(recorder());
    let late = run(&shell("echo 1 > a; printf '1\\n2\\n3\\n'"));
    assert_snapshot!(as_text(&late), @r#"
    create file=0 mode=644 path=a
    write "1\n" file=0 offset=0
    print line=1
    print line=2
    print line=3
    1 x the program collects what it prints, so its promises count too late: have it flush each line
    "#);
    let in_time = run(&shell("echo 1 > a; echo 1; echo 2"));
    assert!(!as_text(&in_time).contains(" x "));
}

#[test]
fn syncs_that_fuse_does_not_see_are_recorded() {
    require!(recorder());
    assert_snapshot!(as_text(&run(&program("syncs"))), @r"
    create file=0 mode=644 path=a
    sync-range file=0 len=8192 offset=4096
    sync-all
    sync-all
    set-len file=0 len=16384
    allocate file=0 how=collapse len=4096 offset=4096
    allocate file=0 how=insert len=8192 offset=0
    ");
}

pub fn sync(dir: &Path) {
    use std::os::fd::AsRawFd;
    let file = std::fs::File::create(dir.join("a")).unwrap();
    let number = file.as_raw_fd();
    #[allow(unsafe_code)] // Safe wrappers make the system call themselves.
    // SAFETY: the descriptor is open, and no memory is involved.
    unsafe {
        let status = libc::sync_file_range(number, 4096, 8192, libc::SYNC_FILE_RANGE_WRITE);
        assert_eq!(status, 0);
        assert_eq!(libc::syncfs(number), 0);
        libc::sync();
        assert_eq!(libc::ftruncate(number, 16384), 0);
        let status = libc::fallocate(number, libc::FALLOC_FL_COLLAPSE_RANGE, 4096, 4096);
        assert_eq!(status, 0);
        assert_eq!(file.metadata().unwrap().len(), 12288);
        let status = libc::fallocate(number, libc::FALLOC_FL_INSERT_RANGE, 0, 8192);
        assert_eq!(status, 0);
        assert_eq!(file.metadata().unwrap().len(), 20480);
        assert_eq!(libc::sync_file_range(-1, 0, 0, 0), -1);
        let errno = std::io::Error::last_os_error().raw_os_error();
        assert_eq!(errno, Some(libc::EBADF));
    }
}

#[test]
fn a_program_without_the_library_is_named() {
    require!(fuse());
    let script = "env -u LD_PRELOAD sh -c 'echo 1 > a; echo 2 > b'; echo 3 > c";
    let recording = run(&shell(script)
        .env("AFTERIMAGE_NO_SECCOMP", "1")
        .recorder(Backend::Fuse));
    let notes: Vec<_> = recording.notes.keys().collect();
    assert_eq!(notes.len(), 2);
    assert!(notes[0].ends_with("sh: its sync_file_range, syncfs and sync are not seen"));
}

#[test]
fn what_the_setup_leaves_is_there_before() {
    require!(recorder());
    let setup = "mkdir d; echo old > d/a; ln d/a b; ln -s d s; touch gone; rm gone; echo said";
    let recording = run(&shell("cat d/a; echo new >> b").setup(setup));
    let before: Vec<_> = recording
        .before
        .iter()
        .map(|file| format!("{file:?}"))
        .collect();
    assert_snapshot!(before.join("\n"), @r#"
    Existing { path: "b", mode: 420, node: File { file: FileId(0), len: 4, extents: [(0, 0..4)] } }
    Existing { path: "d", mode: 493, node: Dir }
    Existing { path: "s", mode: 511, node: Symlink { target: "d" } }
    Existing { path: "d/a", mode: 420, node: File { file: FileId(0), len: 4, extents: [] } }
    "#);
    assert_snapshot!(as_text(&recording), @r#"
    print line=old
    write "new\n" file=0 offset=4
    "#);
}

#[test]
fn the_placeholder_is_replaced_by_the_recorded_directory() {
    require!(recorder());
    let here = std::env::current_dir().unwrap();
    let recording = run(&Program::new(["sh", "-c", "pwd; echo 1 > $0/a", "{}"]));
    assert_eq!(recording.printed().next(), here.to_str());
    assert_eq!(recording.events.len(), 3);
}

#[test]
fn a_relative_program_is_found_from_where_it_was_named() {
    require!(recorder());
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("mine.sh");
    afterimage_prerequisites::write_script(&script, "#!/bin/sh\necho $1 > made").unwrap();
    let program = Program::new(["./mine.sh", "1"])
        .relative_to(dir.path())
        .setup("./mine.sh 2; mv made 2");
    let recording = run(&program);
    assert_eq!(recording.before[0].path, "2");
    assert_snapshot!(as_text(&recording), @r#"
    create file=1 mode=644 path=made
    write "1\n" file=1 offset=0
    "#);
}

#[test]
fn exit_statuses_and_start_errors_are_reported() {
    require!(recorder());
    assert_eq!(run(&shell("exit 7")).end, End::Exit(7));
    assert_eq!(run(&shell("kill -TERM $$")).end, End::Signal(15));
    let never_stop = AtomicBool::new(false);
    let missing = record(&Program::new(["./no-such-program"]), &never_stop);
    let Err(RecordError::Start { program, .. }) = missing else {
        panic!("{missing:?}")
    };
    assert_eq!(program, "./no-such-program");
    let failed = record(&shell("true").setup("exit 3"), &never_stop);
    let message = failed.unwrap_err().to_string();
    assert_eq!(message, "the setup failed: exit status 3");
}

#[test]
fn what_still_runs_at_the_end_is_killed() {
    require!(recorder());
    let forever = "setsid sh -c 'echo $$ > pid; while :; do echo 1 >> log; sleep 0.01; done' &";
    let script = format!("{forever} while [ ! -s log ]; do sleep 0.01; done; cat pid");
    let recording = run(&shell(&script));
    assert_eq!(recording.end, End::Exit(0));
    let daemon = recording.printed().next().unwrap();
    assert!(!Path::new("/proc").join(daemon).exists());
}

#[test]
fn a_program_can_be_stopped() {
    require!(recorder());
    let stop = Arc::new(AtomicBool::new(false));
    let seen = stop.clone();
    let program = shell("echo 1 > a; echo ready; sleep 600; echo 2 > b");
    let program = program.show(move |_| seen.store(true, Ordering::Relaxed));
    let recording = record(&program, &stop).unwrap();
    assert_eq!(recording.end, End::Stopped);
    assert_eq!(recording.events.len(), 3);
}

#[test]
fn changes_elsewhere_are_refused_next_to_the_directory() {
    require!(recorder());
    let recording = run(&shell("echo 1 > ../a; exec 3>&-; true"));
    assert_snapshot!(as_text(&recording), @r"
    1 x refused: a change outside of the recorded directory
    ");
}

#[test]
fn programs_run_from_the_mount_and_lock_its_files() {
    require!(recorder());
    let script = "cp $(command -v env) t; ./t echo ran; \
        flock -n a sh -c 'flock -n a true || echo locked'";
    let recording = run(&shell(script));
    assert_eq!(recording.printed().collect::<Vec<_>>(), ["ran", "locked"]);
}

#[test]
fn nothing_stays_when_the_recorder_is_killed() {
    require!(recorder());
    let mut recorder = crate::recorder::support::process::start("records");
    let mut said = String::new();
    std::io::BufReader::new(recorder.stdout.take().unwrap())
        .read_line(&mut said)
        .unwrap();
    let (dir, process) = said.trim().split_once(' ').unwrap();
    assert!(Path::new(dir).exists());
    recorder.kill().unwrap();
    recorder.wait().unwrap();
    let base = Path::new(dir).ancestors().nth(2).unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    while base.exists() || is_running(process) {
        let path = base.display();
        assert!(Instant::now() < deadline, "{path} is still there");
        std::thread::yield_now();
    }
}

/// A zombie (state `Z`) is still in `/proc`, but does not count as running.
fn is_running(process: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_search_that_was_told_once_to_stop_tries_no_second_crash() {
    require!(recorder());
    let recording = run(&shell("echo 1 > a; echo 2 > b"));
    // The check writes, so a second crash could hit it. `#` hides the arguments appended to it.
    let check = Check::Command("touch \"$1/opened\" #".into());
    let explore = SearchOptions {
        depth: 2,
        ..SearchOptions::new(check)
    };
    let was_told = AtomicBool::new(false);
    let result = search(
        &recording,
        &explore,
        &Checking::default(),
        &Resume::default(),
        &|progress| {
            // Says "stop" once, and "go on" ever after. By the third pass, some states have passed the
            // check, so there are recoveries that the search could crash.
            progress.pass < 3 || was_told.swap(true, Ordering::Relaxed)
        },
    );
    assert_eq!(result.unwrap().found.second.recoveries, 0);
}

#[test]
fn without_a_check_only_the_restart_is_called_sound() {
    require!(recorder());
    let test = Test::new(["sh", "-c", "echo 1 > a"]);
    let (sound, output) = test.run().unwrap();
    assert!(!sound && output.starts_with("BLIND: "), "{output}");
    let (sound, output) = test.integrity().run().unwrap();
    assert!(sound && output.starts_with("NOTHING FOUND on "), "{output}");
    let scope = "\nTested: that the program starts again";
    assert!(output.contains(scope), "{output}");
}

#[test]
fn a_test_that_checked_no_power_cut_does_not_pass() {
    require!(recorder());
    let test = Test::new(["sh", "-c", "echo 1 > a; echo saved"]).time(Duration::ZERO);
    let (passed, output) = test.run().unwrap();
    assert!(!passed && output.contains("NOTHING TESTED"), "{output}");
}

#[test]
fn a_sampled_test_passes_unless_it_requires_to_be_complete() {
    require!(recorder());
    let mut limits = afterimage_recorder::Limits::default();
    limits.unsynced = 4096;
    let script = "for file in a a b; do head -c 4K /dev/zero >> $file; done";
    let test = Test::new(["sh", "-c", script])
        .limits(limits)
        .integrity()
        .check_command("ls");
    let (passed, output) = test.run().unwrap();
    assert!(passed && output.starts_with("INCOMPLETE: "), "{output}");
    assert!(!test.require_complete().run().unwrap().0);
}

#[test]
fn a_test_runs_a_command_as_its_check() {
    require!(recorder());
    let test = |script| Test::new(["sh", "-c", script]).private_network();
    let check = r#"[ ! -s "$2" ] || grep -qs 1 "$1/a" #"#;
    let passes = |script| test(script).check_command(check).run().unwrap().0;
    assert!(passes("echo 1 1<> a; sync a .; echo saved"));
    assert!(!passes("echo 1 > a; echo saved"));
}

#[test]
fn a_closure_changes_no_real_file() {
    require!(recorder());
    let outside = tempfile::tempdir().unwrap();
    let index = outside.path().join("index");
    let test = |write: fn(&Path)| {
        std::fs::write(&index, "real").unwrap();
        let index = index.clone();
        Test::new(["touch", "a"]).integrity().check(move |dir, _| {
            std::fs::write(dir.join("recovered"), "").unwrap();
            tempfile::NamedTempFile::new().unwrap();
            std::fs::read_dir(dir).unwrap();
            write(&index);
            Ok(())
        })
    };
    let writes: [fn(&Path); 3] = [
        |path| drop(std::fs::write(path, "garbage")),
        |path| std::thread::scope(|scope| drop(scope.spawn(|| std::fs::remove_file(path)))),
        |path| drop(std::process::Command::new("rm").arg(path).output().unwrap()),
    ];
    for write in writes {
        let refusal = test(write)
            .run()
            .map_or_else(|error| error.to_string(), |(_, output)| output);
        assert!(
            refusal.contains("tried to change") && refusal.contains("index"),
            "{refusal}"
        );
        assert_eq!(std::fs::read(&index).unwrap(), b"real");
    }
    test(writes[0]).allow_write(&index).assert();
    assert_eq!(std::fs::read(&index).unwrap(), b"garbage");
}

#[test]
fn a_thread_pool_that_a_closure_has_started_is_free_afterwards() {
    require!(recorder());
    let (jobs, queue) = std::sync::mpsc::channel::<Box<dyn FnOnce() + Send>>();
    let queue = Mutex::new(Some(queue));
    let test = Test::new(["touch", "a"]).integrity().check(move |dir, _| {
        if let Some(queue) = queue.lock().unwrap().take() {
            let pool = move || queue.into_iter().for_each(|job| job());
            std::thread::Builder::new().spawn(pool).unwrap();
        }
        std::fs::read_dir(dir)
            .map(drop)
            .map_err(|error| error.to_string())
    });
    let real = tempfile::NamedTempFile::new().unwrap();
    test.assert();
    let (done, result) = std::sync::mpsc::channel();
    let job = move || done.send(std::fs::write(real.path(), "x")).unwrap();
    jobs.send(Box::new(job)).unwrap();
    result.recv().unwrap().unwrap();
}

#[test]
fn closures_that_want_a_private_network_take_turns() {
    require!(recorder());
    let test = Test::new(["touch", "a", "b", "c"])
        .jobs(4)
        .integrity()
        .private_network();
    let is_running = AtomicBool::new(false);
    let test = test.check(move |dir, _| {
        assert!(!is_running.swap(true, Ordering::SeqCst));
        std::fs::read_dir(dir).unwrap();
        std::thread::yield_now();
        is_running.store(false, Ordering::SeqCst);
        Ok(())
    });
    let (passed, output) = test.run().unwrap();
    assert!(passed && output.contains("one at a time"), "{output}");
}

#[test]
fn files_with_known_failures_are_not_called_sound() {
    require!(recorder());
    let recording = run(&shell("echo 1 > a; echo saved"));
    let check = |dir: &Path, printed: &[String]| match std::fs::read(dir.join("a")) {
        Ok(found) if found == b"1\n" => Ok(()),
        _ if printed.is_empty() => Ok(()),
        _ => Err("a is lost".to_owned()),
    };
    let explore = SearchOptions {
        known: vec!["is lost".to_owned()],
        ..SearchOptions::new(Check::Function(Arc::new(check)))
    };
    let result = search(
        &recording,
        &explore,
        &Checking::default(),
        &Resume::default(),
        &|_| true,
    );
    let report = result.unwrap().report;
    let output = format!("{report:#}");
    let headline = "ONLY KNOWN FAILURES FOUND on ext4-ordered.";
    assert_eq!(
        report.outcome(/* require_complete */ false),
        TestOutcome::Passed,
        "{output}"
    );
    assert!(output.starts_with(headline), "{output}");
    assert!(output.contains("\nSuppressed as known: "), "{output}");
}

pub fn record_until_killed() {
    let script = "echo $PWD $$; exec sleep 1000";
    let program = shell(script).show(|text| std::io::stdout().write_all(text).unwrap());
    run(&program);
}

#[test]
fn a_thread_pool_that_a_closure_has_started_is_confined_in_later_closures() {
    require!(recorder());
    let real = tempfile::NamedTempFile::new().unwrap();
    for is_real in [false, true] {
        let (jobs, queue) = std::sync::mpsc::channel::<Box<dyn FnOnce() + Send>>();
        let (queue, path) = (Mutex::new(Some(queue)), real.path().to_owned());
        let test = Test::new(["touch", "a"]).check(move |dir, _| {
            std::fs::read_dir(dir).unwrap();
            if let Some(queue) = queue.lock().unwrap().take() {
                let pool = move || queue.into_iter().for_each(|job| job());
                std::thread::Builder::new().spawn(pool).unwrap();
                return Ok(());
            }
            let path = if is_real { path.clone() } else { dir.join("b") };
            let (done, result) = std::sync::mpsc::channel();
            let job = move || done.send(std::fs::write(path, "x")).unwrap();
            jobs.send(Box::new(job)).unwrap();
            result.recv().unwrap().map_err(|error| error.to_string())
        });
        match test.report() {
            Ok((report, _)) => assert!(!is_real && report.causes.is_empty()),
            Err(error) => assert!(
                is_real && error.to_string().contains("tried to change"),
                "{error}"
            ),
        }
    }
    assert_eq!(std::fs::read(real.path()).unwrap(), b"");
}
