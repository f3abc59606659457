//! A call that is not simulated fails the test, with its name, its line and the remedy.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::process::Command;
use std::thread;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explore::Explore;
use afterimage_libc::{Mount, mount};

use crate::on;

/// The one escape so far was on the line before the caller's, and has these words.
#[track_caller]
fn assert_escape(mount: &Mount, words: &[&str]) {
    let escapes = mount.take_escapes();
    let place = format!("escapes.rs:{}", std::panic::Location::caller().line() - 1);
    let has_all = |text: &String| text.contains(&place) && words.iter().all(|it| text.contains(it));
    assert!(
        matches!(&escapes[..], [text] if has_all(text)),
        "{escapes:#?}"
    );
}

#[test]
fn a_raw_system_call_is_simulated_unless_it_is_for_a_real_file() {
    let (mount, real, disk) = (mount("/sim"), tempfile::tempdir().unwrap(), SimFs::new(1));
    on(&disk, || {
        let file = File::create("/sim/a").unwrap();
        rustix::fs::rename("/sim/a", "/sim/b").unwrap();
        rustix::io::write(&file, b"x").unwrap();
        assert_eq!(disk.cached_files()["b"], b"x");
        rustix::fs::mkdir(real.path().join("d"), 0o755.into()).unwrap_err();
        assert_escape(&mount, &["mkdir", "real disk"]);
        assert!(rustix::fs::stat("Cargo.toml").unwrap().st_size > 0);
        assert_eq!(
            rustix::fs::stat("missing").err(),
            Some(rustix::io::Errno::NOENT)
        );
    });
}

#[test]
fn a_call_of_tokios_pool_has_an_unknown_caller() {
    let mount = mount("/sim");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    on(&SimFs::new(1), || {
        let write = tokio::fs::write("/sim/a", "x");
        runtime.block_on(write).unwrap_err();
    });
    let escapes = mount.take_escapes();
    let place = " at an unknown caller of a thread pool: ";
    assert!(escapes[0].contains(place), "{escapes:?}");
}

#[test]
fn what_the_disk_lacks_is_reported() {
    let mount = mount("/sim");
    on(&SimFs::new(1), || {
        let file = File::create_new("/sim/a").unwrap();
        let fd = file.as_raw_fd();
        // SAFETY: it takes no pointer. It has no hook either.
        unsafe { libc::syncfs(fd) };
        assert_escape(&mount, &["syncfs", "afterimage_recorder::Test"]);
        let mut found = std::mem::MaybeUninit::zeroed();
        // SAFETY: it gets a C string, and room for its result.
        unsafe { libc::glob(c"/sim/*".as_ptr(), 0, None, found.as_mut_ptr()) };
        assert_escape(&mount, &["glob(\"/sim/*\")"]);
        file.lock().unwrap();
        File::open("/sim/a").unwrap().lock().unwrap_err();
        assert_escape(&mount, &["flock", "waiting for a lock"]);
    });
    File::open("/sim/a").unwrap_err();
    assert_escape(&mount, &["no node"]);
}

#[test]
fn a_nodes_write_to_the_real_disk_is_refused_unless_it_is_allowed() {
    let dir = tempfile::tempdir().unwrap();
    let [data, log] = ["data", "log"].map(|name| dir.path().join(name));
    let mount = mount("/sim").allow_real(&log);
    let mut opened_before = File::create(&data).unwrap();
    opened_before.write_all(b"old").unwrap();
    on(&SimFs::new(1), || {
        fs::write(&data, "new").unwrap_err();
        assert_escape(&mount, &["open", "data", "allow_real"]);
        opened_before.write_all(b"new").unwrap_err();
        assert_escape(&mount, &["write(", "data", "allow_real"]);
        opened_before.sync_all().unwrap_err();
        assert_escape(&mount, &["fsync(", "data", "allow_real"]);
        fs::remove_file(&data).unwrap_err();
        assert_escape(&mount, &["unlink"]);
        fs::create_dir_all(dir.path()).unwrap();
        fs::write(&log, "line").unwrap();
        fs::write("/dev/null", "line").unwrap();
        assert_eq!(fs::read(&data).unwrap(), b"old");
    });
}

#[test]
fn a_nodes_thread_is_reported_unless_threads_are_allowed() {
    fn elsewhere<T: Send>(work: impl FnOnce() -> T + Send) -> T {
        thread::scope(|scope| scope.spawn(work).join().unwrap())
    }
    let (mount, disk) = (mount("/sim"), SimFs::new(1));
    on(&disk, || {
        let file = File::create("/sim/a").unwrap();
        elsewhere(|| fs::write("/sim/a", "x")).unwrap_err();
        assert_escape(&mount, &["open", "allow_threads"]);
        elsewhere(move || file.sync_all()).unwrap_err();
        assert_escape(&mount, &["fsync", "allow_threads"]);
    });
    let _mount = mount.allow_threads();
    on(&disk, || elsewhere(|| fs::write("/sim/a", "x"))).unwrap();
    assert_eq!(disk.cached_files()["a"], b"x");
}

#[test]
fn a_thread_that_is_older_than_the_mount_does_not_reach_the_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, receiver) = std::sync::mpsc::channel();
    let pool = thread::spawn(move || fs::create_dir(receiver.recv().unwrap()));
    let mount = mount(dir.path().join("sim"));
    sender.send(dir.path().join("sim")).unwrap();
    pool.join().unwrap().unwrap_err();
    assert!(mount.take_escapes()[0].contains("does not order this thread"));
}

#[test]
#[should_panic = "not simulated: chdir"]
fn an_ignored_escape_fails_the_exploration_and_then_the_test() {
    let _mount = mount("/sim");
    let explored = Explore::new().run::<(), _, _>(
        |_, _| {
            let _ignored = std::env::set_current_dir("/sim");
            Ok(fs::write("/sim/a", "x")?)
        },
        |_, _| Ok(()),
    );
    assert!(explored.failure.unwrap().what.contains("chdir"));
}

#[test]
fn a_nodes_child_process_is_refused() {
    let mount = mount("/sim");
    on(&SimFs::new(1), || {
        Command::new("true").status().unwrap_err();
        assert_escape(&mount, &["posix_spawn", "child processes"]);
        Command::new("true").env_clear().status().unwrap_err();
        assert_escape(&mount, &["fork", "child processes"]);
        // SAFETY: it gets a C string.
        unsafe { libc::system(c"true".as_ptr()) };
        assert_escape(&mount, &["system", "child processes"]);
    });
}

#[test]
#[should_panic = "was created on the real disk"]
fn the_tests_child_process_runs_and_is_found_out_if_it_creates_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let _mount = mount(dir.path().join("sim"));
    let mkdir = Command::new("mkdir").arg(dir.path().join("sim")).output();
    assert!(mkdir.unwrap().status.success());
}

#[test]
fn a_mount_that_was_dropped_still_protects_the_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let _ = mount(dir.path().join("sim"));
    on(&SimFs::new(1), || fs::create_dir(dir.path().join("sim"))).unwrap_err();
}

#[test]
#[should_panic = "exists on the real disk"]
fn a_real_directory_is_not_mounted() {
    let _mount = mount("src");
}

#[test]
fn a_write_that_passes_no_hook_is_refused_unless_it_is_allowed() {
    let dir = tempfile::tempdir().unwrap();
    let [data, log] = ["data", "log"].map(|name| dir.path().join(name));
    let _mount = mount("/sim").allow_real(&log);
    let explore = |path: &std::path::Path| {
        let opened_before = File::create(path).unwrap();
        Explore::new().integrity(true).run::<(), _, _>(
            |_, _| {
                fs::create_dir_all(dir.path())?;
                let _ignored = rustix::io::write(&opened_before, b"x");
                Ok(fs::write("/sim/a", "x")?)
            },
            |_, _| Ok(fs::read_dir("/sim").map(drop)?),
        )
    };
    let failure = explore(&data).failure.unwrap().to_string();
    assert!(
        failure.contains("/data") && failure.contains("allow_real"),
        "{failure}"
    );
    assert_eq!(fs::read(&data).unwrap(), b"");
    explore(&log).assert();
    assert!(fs::read(&log).unwrap().starts_with(b"x"));
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_scheduled_closure_changes_no_real_file_past_the_mount() {
    let mount = mount("/sim");
    let real = tempfile::NamedTempFile::new().unwrap();
    // A copy of the test repeats this one below its own guard.
    let plain = Explore::new().depth(1).integrity(true);
    let read = |_, _: &[u8]| Ok(fs::read_dir("/sim").map(drop)?);
    plain
        .run(|_, _| Ok(fs::write("/sim/a", "x")?), read)
        .assert();
    let explore = |explore: Explore| {
        let write = |_, _: &afterimage_disk::explore::Acks<u8>| {
            // No function of the mount sees this call.
            let _ = rustix::io::pwrite(real.as_file(), b"x", 0);
            Ok(fs::write("/sim/a", "x")?)
        };
        let explore = mount
            .schedule_threads(explore.depth(1).integrity(true))
            .schedules(1);
        explore
            .run(write, |_, _| {
                let _ = fs::read("/sim/a");
                Ok(())
            })
            .explored
            .failure
    };
    let refused = explore(Explore::new()).unwrap().what;
    assert!(
        refused.contains("tries to change the real file"),
        "{refused}"
    );
    assert!(explore(Explore::new().allow_real_io(true)).is_none());
}

#[test]
#[cfg(target_arch = "x86_64")]
fn the_earlier_lines_of_a_scheduled_test_change_only_their_own_temporary_files() {
    let shared = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("earlier-lines");
    // Only the copies have this variable, and they must find the file as the test has left it.
    let is_copy = std::env::var_os("AFTERIMAGE_TEMPLATE_OF").is_some();
    let _refused = fs::write(&shared, if is_copy { "copy" } else { "test" });
    let own = tempfile::tempdir().unwrap();
    fs::write(own.path().join("settings"), "x").unwrap();
    let mount = mount("/sim");
    let write = |_, _: &afterimage_disk::explore::Acks<u8>| Ok(fs::write("/sim/a", "x")?);
    let read = |_, _: &[u8]| Ok(fs::read_dir("/sim").map(drop)?);
    let explore = Explore::new().depth(1).integrity(true);
    let scheduled = || {
        mount
            .schedule_threads(explore)
            .schedules(1)
            .run(write, read)
    };
    let refusal = std::panic::catch_unwind(std::panic::AssertUnwindSafe(scheduled)).map(drop);
    if !is_copy {
        let refusal = *refusal.unwrap_err().downcast::<String>().unwrap();
        assert!(
            refusal.contains("earlier lines") && refusal.contains("/earlier-lines"),
            "{refusal}"
        );
        assert_eq!(fs::read(&shared).unwrap(), b"test");
    }
}
