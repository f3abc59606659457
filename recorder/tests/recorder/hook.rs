//! Tests of the fault hook: what it is told, and what its decisions do to a program.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_prerequisites::require;
use afterimage_recorder::recording::{End, Recording};
use afterimage_recorder::{CallKind, Decision, FileCall, Program, Recorder, Run, RunOptions};

use super::support::text;
use crate::machine::recorder;

struct Outcome {
    calls: Vec<FileCall>,
    runs: Vec<Run>,
    recording: Recording,
}

impl Outcome {
    fn events(&self) -> String {
        text(&self.recording.events, &self.recording.data)
    }
}

/// Runs the scripts one after the other in one recording, which begins with the file `old`.
fn run(
    scripts: &[&str],
    time_limit: Option<Duration>,
    decide: fn(&FileCall) -> Decision,
) -> Outcome {
    let shell = |script| Program::new(["sh", "-c", script]).setup("umask 22; echo old > old");
    let stop = AtomicBool::new(false);
    let recorder = Recorder::new(&shell("")).unwrap();
    let mut session = recorder.prepare(&shell(""), &stop).unwrap().unwrap();
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = calls.clone();
    let hook = move |call: &FileCall| {
        seen.lock().unwrap().push(call.clone());
        decide(call)
    };
    session.set_hook(Box::new(hook), /* with_reads */ true);
    let run = |script: &&str| {
        let mut options = RunOptions::default();
        (options.time_limit, options.quiet) = (time_limit, true);
        let script = format!("umask 22; {script}");
        session
            .run(&Program::new(["sh", "-c", &script]), options, &stop)
            .unwrap()
    };
    let runs = scripts.iter().map(run).collect();
    let recording = session.finish().unwrap();
    let calls = calls.lock().unwrap().clone();
    Outcome {
        calls,
        runs,
        recording,
    }
}

#[test]
fn the_hook_is_told_each_call_with_its_number_and_its_blocks() {
    require!(recorder());
    let script = "mkdir d; fallocate -l 8192 d/a; echo x 1<> d/a; echo y >> d/a; sync d/a d; \
        dd if=old of=/dev/null status=none; mv d/a old; rmdir old; : > old; rm old; sync -f .";
    let Outcome {
        calls, recording, ..
    } = run(&[script], None, |_| Decision::Proceed);
    let line = |call: &FileCall| {
        let (used, added) = (call.blocks_used, call.blocks_added);
        format!("{} {}: {used}+{added}\n", call.number, call.what)
    };
    insta::assert_snapshot!(calls.iter().map(line).collect::<String>(), @r"
    1 create directory d: 1+1
    2 create d/a: 2+0
    3 allocate space in d/a: 2+2
    4 sync d/a: 4+0
    5 write d/a: 4+0
    6 write d/a: 4+1
    7 sync d/a: 5+0
    8 sync d: 5+0
    9 read old: 5+0
    9 rename d/a -> old: 5+0
    10 set the length of old to 0: 4+0
    11 delete old: 1+0
    12 sync all files: 1+0
    ");
    let numbers = recording.numbers();
    for call in calls.iter().filter(|call| call.kind != CallKind::Read) {
        assert_eq!(numbers[call.event], Some(call.number));
        assert_eq!(recording.events[call.event].op.kind(), call.kind.name());
    }
}

#[test]
fn calls_fail_and_only_a_failed_sync_leaves_an_event() {
    require!(recorder());
    let script = "dd if=old || echo 1; sync old || echo 2; mv old new || echo 3; \
        echo x >> old || echo 4; mkdir d || echo 5; exit 6";
    let outcome = run(&[script], None, |_| Decision::Fail(libc::EIO));
    insta::assert_snapshot!(outcome.events(), @r"
    print line=1
    sync-failed file=0
    print line=2
    print line=3
    print line=4
    print line=5
    ");
    assert_eq!(outcome.runs[0].end, End::Exit(6));
    assert!(outcome.runs[0].stderr.contains("Input/output error"));
}

#[test]
fn the_write_that_fills_the_disk_is_short() {
    require!(recorder());
    let full = |call: &FileCall| match call.bytes_within(3 - call.blocks_used) {
        0 if call.kind == CallKind::Write => Decision::Fail(libc::ENOSPC),
        fits => Decision::Short(fits),
    };
    let fill = "dd if=/dev/zero bs=20000 count=1 status=none";
    let script = format!("{fill} of=a; wc -c < a; rm a old; {fill} of=b; wc -c < b");
    let outcome = run(&[&script], None, full);
    assert_eq!(
        outcome.recording.printed().collect::<Vec<_>>(),
        ["8192", "12288"]
    );
    assert!(outcome.runs[0].stderr.contains("No space left on device"));
}

#[test]
fn a_killed_program_is_restarted_on_the_same_files() {
    require!(recorder());
    let kill = |call: &FileCall| match call.kind {
        CallKind::Unlink => Decision::Kill,
        _ => Decision::Proceed,
    };
    let outcome = run(
        &["echo new > a; rm old; echo no; mkdir no", "ls"],
        None,
        kill,
    );
    insta::assert_snapshot!(outcome.events(), @r#"
    create file=1 mode=644 path=a
    write "new\n" file=1 offset=0
    print line=a
    print line=old
    "#);
    let runs = outcome
        .runs
        .iter()
        .map(|run| (run.killed, run.events.clone()));
    assert_eq!(runs.collect::<Vec<_>>(), [(true, 0..2), (false, 2..4)]);
}

#[test]
fn a_program_that_hangs_is_stopped() {
    require!(recorder());
    let limit = Some(Duration::from_millis(1));
    let outcome = run(&["sleep 1000"], limit, |_| Decision::Proceed);
    assert!(outcome.runs[0].timed_out);
}
