//! Memory maps and symbolic links.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;

use afterimage_disk::disk::{FailTrigger, FaultKind, Profile, SimFs};
use afterimage_disk::explore::{Acks, Explore, Inconsistent, Outcome};
use afterimage_libc::mount;
use afterimage_prerequisites::require;
use libc::*;

use crate::on;
use crate::pages::{Map, PAGE, RW, create, open, put};

/// Two pages, which are never unmapped.
fn map(file: &File, access: i32, flags: i32) -> *mut u8 {
    let null = std::ptr::null_mut();
    // SAFETY: the kernel chooses a free address.
    let address = unsafe { libc::mmap(null, 2 * PAGE, access, flags, file.as_raw_fd(), 0) };
    assert_ne!(address, libc::MAP_FAILED);
    address.cast()
}

/// The steps must give the same values on a real directory and on the mount.
pub fn assert_as_kernel(steps: impl Fn(&Path) -> Vec<String>) {
    let real = tempfile::tempdir().unwrap();
    let expected = steps(&real.path().canonicalize().unwrap());
    let _mount = mount("/sim");
    let simulated = on(&SimFs::new(1), || steps(Path::new("/sim")));
    for step in 0..simulated.len().max(expected.len()) {
        assert_eq!(simulated.get(step), expected.get(step), "step {step}");
    }
}

#[test]
fn maps_and_calls_see_each_others_changes() {
    assert_as_kernel(|dir| {
        let file = open(&dir.join("a"), O_RDWR | O_CREAT);
        file.write_all_at(b"old", 0).unwrap();
        let reader = map(&file, PROT_READ, libc::MAP_SHARED);
        let private = map(&file, PROT_READ | PROT_WRITE, libc::MAP_PRIVATE);
        let writer = map(&file, PROT_READ | PROT_WRITE, libc::MAP_SHARED);
        file.write_all_at(b"n", 0).unwrap();
        file.set_len(PAGE as u64 + 1).unwrap();
        // SAFETY: these bytes are mapped, and within the file.
        let seen = unsafe {
            writer.add(1).write_volatile(b'e');
            writer.add(PAGE).write_volatile(b'w');
            private.add(2).write_volatile(b'p');
            [0, 1, 2, PAGE].map(|at| reader.add(at).read_volatile())
        };
        let read = fs::read(dir.join("a")).unwrap();
        vec![format!("{seen:?}"), format!("{read:?}")]
    });
}

fn change_maps_between_calls(dir: &Path) -> Vec<String> {
    let (path, mut seen) = (dir.join("a"), Vec::new());
    let mut look = || {
        seen.push(format!(
            "{:?}",
            Vec::from_iter(fs::read(&path).unwrap().into_iter().step_by(PAGE))
        ));
    };
    let file = create(&path);
    let mut map = Map::new(&file, PROT_READ, MAP_SHARED);
    for (byte, len) in [(1, PAGE), (2, map.len)] {
        // SAFETY: these pages are mapped.
        assert_eq!(unsafe { mprotect(map.start, len, RW) }, 0);
        map.store(0, byte);
        look();
    }
    file.set_len(80 * PAGE as u64).unwrap();
    map.store(1, 3);
    // SAFETY: nothing else has the old address.
    map.start = unsafe { mremap(map.start, map.len, 80 * PAGE, MREMAP_MAYMOVE) };
    map.len = 80 * PAGE;
    for (byte, step) in [(4, 7), (5, 1), (6, 2)] {
        (2..80)
            .step_by(step)
            .for_each(|page| _ = map.store(page, byte));
        look();
    }
    file.set_len(1).unwrap();
    put(&file, 9, 7);
    map.store(2, 6).store(9, 0);
    drop(map);
    look();
    seen
}

#[test]
fn stores_are_found_after_mprotect_mremap_truncation_and_munmap() {
    assert_as_kernel(change_maps_between_calls);
}

fn take_dirty_bits_away() {
    // SAFETY: the kernel copies the filter, which fails each `ioctl` of this thread.
    unsafe {
        let mut steps = [
            BPF_STMT((BPF_LD | BPF_ABS) as u16, 0),
            BPF_JUMP((BPF_JMP | BPF_JEQ) as u16, SYS_ioctl as u32, 0, 1),
            BPF_STMT(BPF_RET as u16, SECCOMP_RET_ERRNO | ENOTTY as u32),
            BPF_STMT(BPF_RET as u16, SECCOMP_RET_ALLOW),
        ];
        let (len, filter) = (steps.len() as u16, steps.as_mut_ptr());
        prctl(PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64);
        assert_eq!(
            syscall(
                SYS_seccomp,
                SECCOMP_SET_MODE_FILTER,
                0,
                &sock_fprog { len, filter }
            ),
            0
        );
    }
}

#[test]
fn without_dirty_bits_a_retry_with_the_same_bytes_is_no_loss_and_no_pass() {
    take_dirty_bits_away();
    let (mount, path) = (mount("/sim"), Path::new("/sim/a"));
    for (fails, second_byte) in [(true, 7), (true, 8), (false, 7)] {
        let disk = SimFs::with_profile(1, Profile::EXT4_ORDERED);
        let is_unseen = fails && second_byte == 7;
        on(&disk, || {
            let map = Map::new(&create(path), RW, MAP_SHARED);
            if fails {
                disk.arm_fail(FailTrigger {
                    pattern: "sync".parse().unwrap(),
                    nth: 1,
                    fault: FaultKind::Eio,
                });
            }
            assert_eq!(map.store(0, 7).sync(0, map.len, MS_SYNC), !fails);
            assert!(map.store(1, 7).sync(1, PAGE, MS_SYNC));
            assert_eq!(
                map.store(0, second_byte).sync(0, map.len, MS_SYNC),
                !is_unseen
            );
        });
        let escapes = mount.take_escapes().concat();
        assert_eq!(
            escapes.contains("after a failed sync"),
            is_unseen,
            "{escapes}"
        );
        assert!(is_unseen || disk.durable_files()["a"][0] == second_byte);
    }
}

#[test]
fn stores_are_found_without_the_kernels_dirty_bits() {
    take_dirty_bits_away();
    assert_as_kernel(change_maps_between_calls);
    assert!(bytes_moved(0).iter().all(|bytes| *bytes < 1 << 20));
}

fn dirty_bits() -> Result<(), &'static str> {
    // SAFETY: this is `UFFDIO_API` with `UFFD_FEATURE_WP_ASYNC`, on a descriptor of our own.
    let works = unsafe {
        let fd = syscall(SYS_userfaultfd, O_CLOEXEC | 1) as c_int;
        ioctl(fd, 0xC018_AA3F, &mut [0xAA_u64, 1 << 15, 0]) | close(fd) == 0
    };
    works.then_some(()).ok_or("`userfaultfd` of Linux 6.7")
}

/// What this thread really reads and writes in order to map 256 MiB, and then to sync five stores.
fn bytes_moved(data_bytes: usize) -> [u64; 2] {
    let so_far = || -> u64 {
        let counts = fs::read_to_string("/proc/thread-self/io").unwrap();
        counts
            .split_whitespace()
            .flat_map(str::parse::<u64>)
            .take(2)
            .sum()
    };
    let (_mount, path) = (mount("/sim"), Path::new("/sim/a"));
    on(&SimFs::new(1), || {
        let file = create(path);
        file.write_all_at(&vec![1; data_bytes], 0).unwrap();
        file.set_len(256 << 20).unwrap();
        let (before, map, mapped) = (so_far(), Map::shared(path), so_far());
        for page in [0, 0, 100, 5000, 60_000] {
            map.store(page, 7);
            file.sync_data().unwrap();
        }
        [mapped - before, so_far() - mapped]
    })
}

#[test]
fn the_cost_of_a_map_follows_the_pages_touched() {
    require!(dirty_bits());
    assert!(bytes_moved(0)[0] < 10 * PAGE as u64);
    assert!(bytes_moved(2 << 20)[1] < 6 * PAGE as u64);
}

#[test]
fn after_a_failed_msync_only_another_store_makes_the_page_dirty() {
    require!(dirty_bits());
    let (_mount, path) = (mount("/sim"), Path::new("/sim/a"));
    let disk = SimFs::with_profile(1, Profile::EXT4_ORDERED);
    on(&disk, || {
        let map = Map::new(&create(path), RW, MAP_SHARED);
        let (pattern, nth, fault) = ("sync".parse().unwrap(), 1, FaultKind::Eio);
        disk.arm_fail(FailTrigger {
            pattern,
            nth,
            fault,
        });
        assert!(!map.store(0, 7).store(1, 7).sync(0, map.len, MS_SYNC));
        // SAFETY: the page is mapped.
        let loaded = unsafe { map.page(1).cast::<u8>().read_volatile() };
        assert!(map.store(0, loaded).sync(0, map.len, MS_SYNC));
    });
    assert_eq!([0, PAGE].map(|at| disk.durable_files()["a"][at]), [7, 0]);
}

#[test]
fn only_a_real_mutex_loses_the_id_of_its_holder() {
    let (_mount, path) = (mount("/sim"), Path::new("/sim/a"));
    for robustness in [PTHREAD_MUTEX_ROBUST, PTHREAD_MUTEX_STALLED] {
        // SAFETY: the mutex and its copy are within the map, and the file has as many bytes.
        on(&SimFs::new(1), || unsafe {
            let (map, mut options) = (Map::new(&create(path), RW, MAP_SHARED), std::mem::zeroed());
            let mutex = map.page(1).cast::<[i32; 10]>().add(2);
            pthread_mutexattr_setpshared(&raw mut options, PTHREAD_PROCESS_SHARED);
            pthread_mutexattr_setrobust(&raw mut options, robustness);
            pthread_mutex_init(mutex.cast(), &raw const options);
            pthread_mutex_lock(mutex.cast());
            let locked = *mutex;
            *map.page(1).cast() = locked;
            let bytes = fs::read(path).unwrap();
            pthread_mutex_unlock(mutex.cast());
            let [copy, _, saved] = bytes[PAGE..]
                .as_ptr()
                .cast::<[[i32; 10]; 3]>()
                .read_unaligned();
            assert_eq!(copy, locked);
            assert_eq!((saved[0], saved[2], &saved[6..]), (1, 1, &[0; 4][..]));
        });
    }
}

#[test]
fn symbolic_links_are_followed_as_by_the_kernel() {
    assert_as_kernel(|dir| {
        fs::create_dir_all(dir.join("d/e")).unwrap();
        fs::write(dir.join("d/f"), "text").unwrap();
        let links = [
            ("d/f", "file"),
            ("d/e", "dir"),
            ("../f", "d/e/up"),
            ("new", "dangling"),
            ("loop", "loop"),
        ];
        for (target, name) in links {
            symlink(target, dir.join(name)).unwrap();
        }
        symlink(dir.join("d"), dir.join("absolute")).unwrap();
        let mut seen = Vec::new();
        let names = [
            "file",
            "file/",
            "dir",
            "dir/up",
            "dir/../f",
            "dangling",
            "loop",
            "absolute/f",
        ];
        for path in names.map(|name| dir.join(name)) {
            let inside = |path: std::path::PathBuf| path.strip_prefix(dir).unwrap().to_owned();
            seen.extend([
                format!("{:?}", fs::read(&path)),
                format!("{:?}", fs::read_link(&path)),
                format!("{:?}", path.canonicalize().map(inside)),
                format!("{:?}", path.metadata().map(|it| it.is_dir())),
                format!("{:?}", path.symlink_metadata().map(|it| it.is_symlink())),
                format!("{:?}", symlink("x", &path)),
                format!("{:?}", fs::write(&path, "other")),
            ]);
        }
        fs::rename(dir.join("file"), dir.join("moved")).unwrap();
        fs::remove_file(dir.join("dir")).unwrap();
        let entry = |it: fs::DirEntry| {
            format!(
                "{:?} {}",
                it.file_name(),
                it.file_type().unwrap().is_symlink()
            )
        };
        let mut listed = Vec::from_iter(fs::read_dir(dir).unwrap().flatten().map(entry));
        listed.sort();
        [seen, listed].concat()
    });
}

#[test]
fn a_symbolic_link_is_durable_only_after_a_sync_of_its_directory() {
    let _mount = mount("/sim");
    for syncs in [true, false] {
        let explored = Explore::new().run(
            |_, acks| {
                symlink("v1", "/sim/current")?;
                if syncs {
                    File::open("/sim")?.sync_all()?;
                }
                acks.ack(());
                Ok(())
            },
            |_, acked| match fs::read_link("/sim/current") {
                Err(_) if !acked.is_empty() => Err(Inconsistent::new("no link").into()),
                _ => Ok(()),
            },
        );
        let what = explored.failure.map(|failure| failure.what);
        assert_eq!(what.as_deref(), (!syncs).then_some("no link"));
    }
}

#[test]
fn a_hole_that_a_map_punches_reaches_the_file_and_hides_no_store() {
    let _mount = mount("/sim");
    on(&SimFs::new(1), || {
        let path = Path::new("/sim/a");
        open(path, O_RDWR | O_CREAT)
            .set_len(3 * PAGE as u64)
            .unwrap();
        let map = Map::shared(path);
        let firsts = || Vec::from_iter(fs::read(path).unwrap().into_iter().step_by(PAGE));
        // SAFETY: the page is mapped, and nothing refers to its bytes.
        let advise = |page, advice| assert_eq!(unsafe { madvise(map.page(page), PAGE, advice) }, 0);
        map.store(0, 1);
        assert_eq!(firsts(), [1, 0, 0]);
        advise(0, MADV_REMOVE);
        map.store(1, 2);
        assert_eq!(firsts(), [0, 2, 0]);
        map.store(0, 3).store(1, 4);
        advise(1, MADV_DONTNEED);
        assert_eq!(firsts(), [3, 4, 0]);
    });
}

#[test]
fn a_store_into_a_hole_on_a_full_disk_ends_the_process() {
    let path = Path::new("/sim/blob");
    // It ignores a sync that reports a refused store, so only the signal prevents its acknowledgement.
    let write = |preallocates: bool, acks: &Acks<()>| -> Outcome {
        let file = File::create_new(path)?;
        file.set_len(PAGE as u64)?;
        // SAFETY: it gets an open descriptor.
        if preallocates && unsafe { fallocate(file.as_raw_fd(), 0, 0, PAGE as i64) } != 0 {
            return Err(std::io::Error::last_os_error().into());
        }
        File::open("/sim")?.sync_all()?;
        file.sync_all()?;
        let file = File::options().read(true).write(true).open(path)?;
        let null = std::ptr::null_mut();
        // SAFETY: the kernel chooses a free address.
        let page = unsafe { mmap(null, PAGE, RW, MAP_SHARED, file.as_raw_fd(), 0) };
        if page == MAP_FAILED {
            return Err(std::io::Error::last_os_error().into());
        }
        // SAFETY: the page is mapped, and within the file.
        unsafe { page.cast::<u8>().write(7) };
        if let Err(error) = file.sync_all()
            && (error.raw_os_error() != Some(ENOSPC) || preallocates || fs::read(path)?[0] == 7)
        {
            return Err(error.into());
        }
        acks.ack(());
        Ok(())
    };
    let check = |acked: &[()]| -> Outcome {
        match fs::read(path) {
            Ok(bytes) if bytes.first() == Some(&7) => Ok(()),
            _ if acked.is_empty() => Ok(()),
            _ => Err(Inconsistent::new("the blob is lost").into()),
        }
    };
    let explore = Explore::new().depth(1).io_faults(true);
    for preallocates in [false, true] {
        let _mount = mount("/sim");
        let plain = explore.run(|_, acks| write(preallocates, acks), |_, acked| check(acked));
        plain.assert();
        assert_eq!(plain.excused.with_bus_error > 0, !preallocates, "{plain}");
        assert_eq!(plain.to_string().contains("SIGBUS"), !preallocates);
    }
    let scheduled = (mount("/sim").schedule_threads(explore).schedules(1))
        .run(|_, acks| write(false, acks), |_, acked| check(acked));
    scheduled.assert();
    assert_ne!(scheduled.explored.excused.with_bus_error, 0);
}
