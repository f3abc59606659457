//! Hosts of turmoil.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_libc::{HostDisk, mount};

use crate::{EXTRA, FULL, Table, WAL};

fn steps(sim: &mut turmoil::Sim<'_>) -> turmoil::Result {
    (0..5).try_for_each(|_| sim.step().map(drop))
}

async fn count(pragmas: &str, acked: Rc<Cell<u8>>) -> turmoil::Result {
    let table = Table::open("/sim/db", pragmas)?;
    // Exactly, so that it fails on the disk of the other host too.
    if table.keys()?.len() != usize::from(acked.get()) {
        return Err("a commit is lost".into());
    }
    loop {
        table.put(acked.get())?;
        acked.set(acked.get() + 1);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// The hashes of two hosts' disks, or what the first one has lost.
fn run(seed: u64, pragmas: &'static str) -> Result<[u64; 2], Vec<String>> {
    let mut sim = turmoil::Builder::new().build();
    let disks = ["a", "b"].map(|name| {
        let (disk, acked) = (
            HostDisk::with_profile(seed, Profile::EXT4_ORDERED),
            Rc::default(),
        );
        sim.host(name, disk.host(move || count(pragmas, Rc::clone(&acked))));
        disk
    });
    for round in 1..=4 {
        if let Err(error) = steps(&mut sim) {
            assert_eq!(error.to_string(), "a commit is lost");
            return Err(disks[0].losses());
        }
        if round % 2 == 0 {
            sim.crash("a");
            assert_eq!(disks[0].power_cuts().len(), round);
        }
        sim.bounce("a");
    }
    assert_eq!(disks.each_ref().map(|disk| disk.power_cuts().len()), [4, 0]);
    Ok(disks.map(|disk| disk.fs().image_hash()))
}

#[test]
fn safe_settings_pass_with_the_same_bytes_in_another_process() {
    let _mount = mount("/sim");
    let hashes = (0..10).map(|seed| [EXTRA, WAL].map(|pragmas| run(seed, pragmas).unwrap()));
    crate::assert_same_in_another_process(hashes.collect::<Vec<_>>());
}

#[test]
fn the_default_loses_a_commit_at_a_named_line() {
    let _mount = mount("/sim");
    let losses = (0..10).find_map(|seed| run(seed, FULL).err()).unwrap();
    let is_it = |row: &String| row.contains("unlink") && row.contains(&Table::put_place());
    assert!(losses.iter().any(is_it), "{losses:#?}");
}

#[test]
fn destructors_of_a_crashed_host_do_not_reach_the_disk() {
    struct SyncsOnDrop(std::fs::File, std::sync::mpsc::Sender<bool>);
    impl Drop for SyncsOnDrop {
        fn drop(&mut self) {
            let works = self.0.sync_all().is_ok() | std::fs::write("/sim/late", "").is_ok();
            self.1.send(works).unwrap();
        }
    }
    let (_mount, (sender, results)) = (
        mount("/sim").allow_unfired_faults(),
        std::sync::mpsc::channel(),
    );
    let mut sim = turmoil::Builder::new().build();
    let software = || {
        let task = |sender| async {
            let _file = SyncsOnDrop(std::fs::File::create("/sim/file").unwrap(), sender);
            std::future::pending::<()>().await;
        };
        for _ in 0..10 {
            tokio::spawn(task(sender.clone()));
            tokio::task::spawn_local(task(sender.clone()));
        }
        std::future::pending()
    };
    sim.host("a", HostDisk::new(1).host(software));
    steps(&mut sim).unwrap();
    sim.bounce("a");
    steps(&mut sim).unwrap();
    drop(sim);
    assert_eq!(results.try_iter().collect::<Vec<_>>(), [false; 40]);
}

#[test]
fn tokio_fs_needs_threads_to_be_allowed() {
    let write = || {
        let (mut sim, disk) = (turmoil::Builder::new().build(), HostDisk::new(1));
        sim.host(
            "a",
            disk.host(|| async { Ok(tokio::fs::write("/sim/file", "x").await?) }),
        );
        steps(&mut sim).map(|()| disk.fs().cached_files())
    };
    let mount = mount("/sim").allow_unfired_faults();
    write().unwrap_err();
    let escapes = mount.take_escapes();
    assert!(
        escapes[0].contains("at an unknown caller") && escapes[0].contains("allow_threads"),
        "{escapes:?}"
    );
    let _mount = mount.allow_threads();
    assert_eq!(write().unwrap()["file"], b"x");
}

#[test]
fn tokio_fs_loses_the_same_writes_each_time() {
    let _mount = mount("/sim").allow_threads();
    let run = || {
        let (mut sim, disk) = (turmoil::Builder::new().build(), HostDisk::new(3));
        let software = || async {
            for name in ["a", "b", "c"] {
                tokio::fs::write(format!("/sim/{name}.tmp"), name).await?;
                tokio::fs::rename(format!("/sim/{name}.tmp"), format!("/sim/{name}")).await?;
            }
            std::future::pending().await
        };
        sim.host("a", disk.host(software));
        steps(&mut sim).unwrap();
        sim.crash("a");
        (disk.losses(), disk.fs().image_hash())
    };
    let first = run();
    for row in &first.0 {
        assert!(row.contains("under_turmoil.rs:"), "{first:#?}");
    }
    assert!(!first.0.is_empty());
    (0..20).for_each(|_| assert_eq!(run(), first));
}

#[test]
fn a_test_is_vacuous_unless_a_disk_is_read_after_a_crash() {
    let test = |bounces: bool, reads: bool| {
        let _mount = mount("/sim");
        let mut sim = turmoil::Builder::new().build();
        let software = move || async move {
            if reads {
                drop(std::fs::read("/sim/file"));
            }
            std::fs::write("/sim/file", "x")?;
            std::future::pending().await
        };
        sim.host("a", HostDisk::new(1).host(software));
        steps(&mut sim).unwrap();
        if bounces {
            sim.bounce("a");
            steps(&mut sim).unwrap();
        }
    };
    for (bounces, reads) in [(false, true), (true, false)] {
        let panic = std::thread::spawn(move || test(bounces, reads)).join();
        let message = panic.unwrap_err().downcast::<String>().unwrap();
        assert!(message.starts_with("vacuous: no `HostDisk`"), "{message}");
    }
    test(true, true);
}

/// The message with which this test panics.
fn refusal(test: impl FnOnce() + Send) -> String {
    let panic = std::thread::scope(|scope| scope.spawn(test).join());
    *panic.unwrap_err().downcast::<String>().unwrap()
}

/// Lets a host make this change, and ignore its error.
fn change_in_host(has_disk: bool, change: impl Fn()) {
    let mut sim = turmoil::Builder::new().build();
    let software = || {
        change();
        std::future::pending()
    };
    if has_disk {
        sim.host("a", HostDisk::new(1).host(software));
    } else {
        sim.host("a", software);
    }
    steps(&mut sim).unwrap();
}

/// Appends a byte through a C stream. glibc writes it without a call that a mount could replace.
#[allow(unsafe_code)]
fn append_in_c(file: &std::fs::File) {
    use std::ffi::{c_char, c_int, c_void};
    use std::os::fd::IntoRawFd;
    unsafe extern "C" {
        fn fdopen(fd: c_int, mode: *const c_char) -> *mut c_void;
        fn fputc(byte: c_int, stream: *mut c_void) -> c_int;
        fn fclose(stream: *mut c_void) -> c_int;
    }
    // SAFETY: the stream owns its descriptor, and is not used after its close.
    unsafe {
        let stream = fdopen(file.try_clone().unwrap().into_raw_fd(), c"a".as_ptr());
        assert!(!stream.is_null());
        fputc(b'x'.into(), stream);
        fclose(stream);
    }
}

#[test]
fn a_host_cannot_change_a_real_file() {
    let real = tempfile::NamedTempFile::new().unwrap();
    let (path, new_mount) = (real.path(), || mount("/sim").allow_unfired_faults());
    let write = || drop(std::fs::write(path, "x"));
    let append = || append_in_c(real.as_file());
    let refusals = [
        refusal(|| {
            let _mount = new_mount();
            change_in_host(true, write);
        }),
        refusal(|| new_mount().guarded(|| change_in_host(false, write))),
        refusal(|| new_mount().guarded(|| change_in_host(true, append))),
        // The refusal outranks the panic that it causes.
        refusal(|| new_mount().guarded(|| std::fs::write(path, "x").unwrap())),
    ];
    for text in refusals {
        assert!(text.contains(path.to_str().unwrap()), "{text}");
    }
    assert_eq!(std::fs::read(path).unwrap(), b"");
    let mount = new_mount().allow_real(path);
    mount.guarded(|| change_in_host(true, append));
    assert_eq!(std::fs::read(path).unwrap(), b"x");
}
