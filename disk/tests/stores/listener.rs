//! The limits of the seccomp listener that keeps a test from real files.

#![allow(clippy::disallowed_methods, reason = "these threads outlive a test")]

use std::sync::{Mutex, OnceLock, mpsc};
use std::{io, thread};

use afterimage_disk::explore::{Explore, Explored};
use afterimage_syscalls::seccomp::{Only, filter, install_filter, native};

use super::log::{Log, Variant};
use super::vacuous::assert_vacuous;
use super::{verify, workload};

/// A correct store, which calls `also` in its workload.
fn explore(explore: Explore, also: impl Fn() + Sync) -> Explored {
    explore.depth(1).no_later_saves(true).run(
        |_, acks| {
            also();
            workload(Variant::Correct, acks)
        },
        |_, acked| verify(&Log::open(Variant::Correct)?, acked),
    )
}

#[test]
fn a_simulated_file_must_not_be_looked_up_on_the_real_disk() {
    let looking_for = |path: &'static str| {
        explore(Explore::new(), move || {
            afterimage_disk::std_fs::create_dir_all("drafts").unwrap();
            assert!(!std::path::Path::new(path).exists());
        })
    };
    assert_vacuous(
        looking_for("./log"),
        "creates \"log\" on the simulated disk",
    );
    looking_for("other").assert();
    looking_for("drafts").assert();
    let inputs = tempfile::tempdir().unwrap();
    std::fs::write(inputs.path().join("log"), "").unwrap();
    let lists = || {
        for input in std::fs::read_dir(&inputs).unwrap() {
            assert!(input.unwrap().metadata().unwrap().is_file());
        }
    };
    explore(Explore::new(), lists).assert();
}

fn assert_needs_allowance(cause: &str) {
    assert_vacuous(explore(Explore::new(), || ()), cause);
    explore(Explore::new().allow_real_io(true), || ()).assert();
}

#[test]
fn without_a_listener_a_test_must_allow_real_files() {
    // A filter stays with its thread.
    let restricted = thread::spawn(|| {
        let refusal = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
        let filter = filter([native((libc::SYS_seccomp, Only::Always))], refusal);
        install_filter(&filter, /* flags */ 0).unwrap();
        assert_needs_allowance("Linux refuses a seccomp listener (Operation not permitted");
    });
    restricted.join().unwrap();
    explore(Explore::new(), || ()).assert();
}

#[test]
fn a_store_of_root_and_its_children_have_no_right_over_the_network() {
    const NET_ADMIN: u64 = 1 << 12;
    let has_right = || {
        let mut grep = std::process::Command::new("grep");
        let status = grep
            .args(["^CapPrm:", "/proc/self/status"])
            .output()
            .unwrap();
        let line = String::from_utf8(status.stdout).unwrap();
        u64::from_str_radix(line["CapPrm:".len()..].trim(), 16).unwrap() & NET_ADMIN != 0
    };
    let (before, inside) = (has_right(), OnceLock::new());
    explore(Explore::new(), || _ = inside.get_or_init(has_right)).assert();
    assert_eq!((inside.get(), has_right()), (Some(&false), before));
}

#[test]
fn a_test_on_a_pool_that_an_earlier_test_has_started_names_that_cause() {
    let (wake, woken) = mpsc::channel::<()>();
    let (woken, pool) = (Mutex::new(Some(woken)), OnceLock::new());
    let start_pool = || {
        let woken = woken.lock().unwrap().take().unwrap();
        thread::spawn(move || {
            woken.recv().unwrap();
            assert_needs_allowance("as in a thread pool that a store was the first to use");
        })
    };
    explore(Explore::new(), || _ = pool.get_or_init(start_pool)).assert();
    explore(Explore::new(), || ()).assert();
    wake.send(()).unwrap();
    pool.into_inner().unwrap().join().unwrap();
}

#[test]
#[allow(unsafe_code, reason = "std has no io_uring")]
fn a_store_gets_no_io_uring() {
    let set_up_ring = || {
        // SAFETY: the kernel refuses a null pointer, so it writes nothing and opens nothing.
        unsafe { libc::syscall(libc::SYS_io_uring_setup, 1, std::ptr::null::<u8>()) };
        assert_eq!(
            io::Error::last_os_error().raw_os_error(),
            Some(libc::ENOSYS)
        );
    };
    explore(Explore::new(), set_up_ring).assert();
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it tries to change a real file")]
fn a_pool_that_one_exploration_has_started_is_guarded_in_the_next_and_free_between() {
    let real = tempfile::NamedTempFile::new().unwrap();
    let pool = OnceLock::new();
    let write_in_pool = || {
        let (done, result) = mpsc::channel();
        let jobs: &mpsc::Sender<mpsc::Sender<_>> = pool.get().unwrap();
        jobs.send(done).unwrap();
        result.recv().unwrap()
    };
    let start_pool = || {
        let (jobs, queue) = mpsc::channel::<mpsc::Sender<io::Result<()>>>();
        let path = real.path().to_owned();
        thread::spawn(move || {
            queue
                .iter()
                .try_for_each(|done| done.send(std::fs::write(&path, "x")))
        });
        jobs
    };
    explore(Explore::new(), || _ = pool.get_or_init(start_pool)).assert();
    let explored = explore(Explore::new(), || drop(write_in_pool()));
    assert_vacuous(explored, "tries to change the real file");
    assert_eq!(std::fs::read(real.path()).unwrap(), b"");
    write_in_pool().unwrap();
}

#[test]
fn a_store_reaches_only_the_servers_and_processes_of_its_test() {
    use std::os::unix::net::{UnixListener, UnixStream};
    let dir = tempfile::tempdir().unwrap();
    let [own, foreign] = ["own", "foreign"].map(|name| dir.path().join(name));
    let _listener = UnixListener::bind(&own).unwrap();
    explore(Explore::new(), || drop(UnixStream::connect(&own).unwrap())).assert();

    // The server belongs to a process that is no descendant of this one. It ends with its input.
    let server = UnixListener::bind(&foreign).unwrap();
    let (input, _keeps_it_running) = io::pipe().unwrap();
    let mut orphan = std::process::Command::new("sh");
    orphan.args(["-c", "exec 3<&0; cat <&3 4>&2 2>&- >/dev/null & echo $!"]);
    let output = orphan
        .stdin(input)
        .stderr(std::os::fd::OwnedFd::from(server))
        .output()
        .unwrap();
    drop(orphan);
    let connects = explore(Explore::new(), || drop(UnixStream::connect(&foreign)));
    assert_vacuous(connects, "which it has not started");
    let id = String::from_utf8(output.stdout).unwrap();
    let is_signalled = || {
        let mut kill = std::process::Command::new("sh");
        kill.args(["-c", &format!("kill -0 {} 2>&-", id.trim())])
            .status()
            .unwrap()
            .success()
    };
    assert!(is_signalled());
    explore(Explore::new(), || assert!(!is_signalled())).assert();
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it tries to open real devices")]
fn only_the_devices_that_keep_nothing_are_writable() {
    let open = |path| move || drop(std::fs::File::options().write(true).open(path));
    explore(Explore::new(), open("/dev/null")).assert();
    explore(Explore::new(), open("/proc/self/comm")).assert();
    // Neither exists, so nothing happens if the guard lets the call pass.
    for path in ["/dev/afterimage-no-disk", "/proc/sys/afterimage-no-setting"] {
        assert_vacuous(explore(Explore::new(), open(path)), path);
    }
}
