//! How long a file lock lasts, and who waits for it.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;

use afterimage_disk::disk::SimFs;
use afterimage_libc::mount;
use libc::*;

use crate::on;
use crate::pages::{Map, create, open};

fn set_record_lock(file: &File, command: c_int, kind: c_int) -> bool {
    // SAFETY: zeros are valid in the structure, which these commands take.
    unsafe {
        let request = flock {
            l_type: kind as c_short,
            ..std::mem::zeroed()
        };
        fcntl(file.as_raw_fd(), command, &request) == 0
    }
}

#[test]
fn a_map_keeps_the_locks_of_its_description() {
    let (_mount, path) = (mount("/sim"), Path::new("/sim/f"));
    let take = |file: &File| {
        [
            file.try_lock().is_ok(),
            set_record_lock(file, F_OFD_SETLK, F_WRLCK),
        ]
    };
    on(&SimFs::new(1), || {
        let (first, second, _unrelated) = (create(path), open(path, O_RDWR), Map::shared(path));
        let map = Map::new(&first, PROT_READ, MAP_SHARED);
        assert_eq!(take(&first), [true; 2]);
        drop(first);
        assert_eq!(take(&second), [false; 2]);
        drop(map);
        assert_eq!(take(&second), [true; 2]);
    });
}

#[cfg(target_arch = "x86_64")]
#[test]
fn a_scheduled_thread_waits_until_another_releases_the_lock() {
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
    type Case = (fn(&File), fn(File));
    let whole = |file: &File| file.lock().unwrap();
    let record = |file: &File| assert!(set_record_lock(file, F_OFD_SETLKW, F_WRLCK));
    let unlock = |file| _ = set_record_lock(Box::leak(Box::new(file)), F_OFD_SETLK, F_UNLCK);
    let unmap = |file| {
        let _map = Map::new(&file, PROT_READ, MAP_SHARED);
        drop(file);
        std::thread::yield_now();
    };
    let cases: [Case; 4] = [
        (whole, drop),
        (whole, unmap),
        (record, drop),
        (record, unlock),
    ];
    let (mount, path) = (mount("/sim"), Path::new("/sim/f"));
    let explore =
        mount.schedule_threads(afterimage_disk::explore::Explore::new().depth(1).seeds(2));
    let explored = explore.schedules(3).run(
        |_, acks| {
            for (take, release) in cases {
                let (first, is_released) = (open(path, O_RDWR | O_CREAT), AtomicBool::new(false));
                first.set_len(1)?;
                take(&first);
                std::thread::scope(|scope| {
                    scope.spawn(|| {
                        is_released.store(true, SeqCst);
                        release(first);
                    });
                    take(&open(path, O_RDWR));
                    assert!(is_released.load(SeqCst));
                });
            }
            crate::stores::put(1, acks)
        },
        |_, acked| crate::stores::require(acked),
    );
    explored.assert();
}
