//! `std_fs` imitates `std::fs` on the disk that `fs::on` sets for the calling thread. These tests
//! cover that scope, and what `std_fs` adds to the `Fs` trait: open directories and blocking locks.

use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc::channel;

use afterimage_disk::disk::{Fates, SimFs};
use afterimage_disk::panics::caught;
use afterimage_disk::std_fs::{self as fs, File, thread};

fn on_new_disk<T>(work: impl FnOnce() -> T) -> T {
    fs::on(SimFs::new(1).boot(), work)
}

#[test]
fn without_a_disk_a_call_says_what_to_do() {
    let said = caught(|| fs::read("a")).unwrap_err();
    assert!(said.contains("`std_fs::on(fs, || ...)`"), "{said}");
    // The panic's location is the caller's, not one inside `std_fs`.
    assert!(said.contains("tests/std_fs/scope.rs"), "{said}");
}

#[test]
fn the_outer_disk_is_restored_after_a_nested_scope() {
    on_new_disk(|| {
        fs::write("a", "outer").unwrap();
        on_new_disk(|| assert!(!fs::exists("a").unwrap()));
        caught(|| on_new_disk(|| panic!("in between"))).unwrap_err();
        assert_eq!(fs::read_to_string("a").unwrap(), "outer");
    });
    assert!(caught(fs::current).is_err());
}

#[test]
fn threads_of_the_module_are_on_the_same_disk() {
    on_new_disk(|| {
        let mut log = File::create("log").unwrap();
        let spawned = thread::spawn(move || {
            log.write_all(b"line").unwrap();
            fs::rename("log", "old")
        });
        spawned.join().unwrap().unwrap();
        let named = thread::Builder::new().name("reader".to_owned());
        let read = named.spawn(|| fs::read("old")).unwrap();
        assert_eq!(read.join().unwrap().unwrap(), b"line");
        let disk = fs::current();
        thread::scope(|scope| {
            let read = scope.spawn(|| fs::on(disk, || fs::read("old")));
            assert_eq!(read.join().unwrap().unwrap(), b"line");
        });
    });
}

#[test]
fn an_open_directory_is_synced_by_the_name_that_it_has_now() {
    let disk = SimFs::new(1);
    fs::on(disk.boot(), || {
        fs::create_dir("new").unwrap();
        let dir = File::open("new").unwrap();
        let mut file = File::create("new/a").unwrap();
        file.write_all(b"a").unwrap();
        file.sync_all().unwrap();
        fs::rename("new", "db").unwrap();
        // A decoy under the old name: the sync must reach "db".
        fs::create_dir("new").unwrap();
        dir.sync_all().unwrap();
        File::open(".").unwrap().sync_all().unwrap();
    });
    disk.power_cut(&Fates::Lose);
    assert_eq!(disk.durable_files()["db/a"], b"a");
}

/// The parent of a relative path may be empty, and that is no directory.
#[test]
fn the_empty_path_is_no_directory() {
    on_new_disk(|| {
        let parent = Path::new("log").parent().unwrap();
        let error = File::open(parent).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
    });
}

#[test]
fn a_lock_waits_for_another_thread_and_not_for_its_own() {
    on_new_disk(|| {
        let open = || File::options().write(true).create(true).open("LOCK");
        let (here, there) = (open().unwrap(), open().unwrap());
        here.lock().unwrap();
        let error = open().unwrap().lock().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Deadlock);
        here.unlock().unwrap();

        let (locked, is_locked) = channel();
        let holder = thread::spawn(move || {
            there.lock().unwrap();
            locked.send(()).unwrap();
            fs::write("done", "").unwrap();
        });
        is_locked.recv().unwrap();
        here.lock_shared().unwrap();
        assert!(fs::exists("done").unwrap());
        holder.join().unwrap();
    });
}

#[test]
fn times_can_be_set_on_what_exists() {
    on_new_disk(|| {
        let times = fs::FileTimes::new().set_modified(std::time::UNIX_EPOCH);
        let file = File::create("a").unwrap();
        file.set_times(times).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
        for set_times in [fs::set_times as fn(_, _) -> _, fs::set_times_nofollow] {
            set_times("a", times).unwrap();
            let missing = set_times("b", times).unwrap_err();
            assert_eq!(missing.kind(), ErrorKind::NotFound);
        }
    });
}

#[test]
fn what_a_simulated_disk_cannot_do_is_unsupported() {
    on_new_disk(|| {
        fs::write("a", "").unwrap();
        let time = fs::metadata("a").unwrap().modified();
        assert_eq!(time.unwrap_err().kind(), ErrorKind::Unsupported);
        let o_direct = 0x4000;
        let direct = File::options().read(true).custom_flags(o_direct).open("a");
        assert_eq!(direct.unwrap_err().kind(), ErrorKind::Unsupported);
        let above = File::open("../a");
        assert_eq!(above.unwrap_err().kind(), ErrorKind::Unsupported);
    });
}
