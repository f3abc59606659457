//! A page is durable on the simulated disk exactly if Linux has cleaned it.

use std::fs;
use std::os::fd::AsRawFd;
use std::path::Path;

use afterimage_disk::disk::{Profile, SimFs};
use afterimage_disk::rng::SimRng;
use afterimage_libc::mount;
use afterimage_prerequisites::require;
use libc::*;

use crate::on;
use crate::pages::{Map, PAGE, PROGRAMS, create, open, put, put_with_flags};

type DirtyPages = [bool; 4];

fn dirty_on_linux(processes: &[impl Fn(&Path)]) -> DirtyPages {
    const SYS_CACHESTAT: c_long = 451;
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("f");
    let file = create(&path);
    for process in processes {
        process(&path);
    }
    std::array::from_fn(|page| {
        let (range, mut counts) = ([page * PAGE, PAGE], [0_u64; 5]);
        // SAFETY: these are a `cachestat_range` and a `cachestat`.
        unsafe { syscall(SYS_CACHESTAT, file.as_raw_fd(), &range, &mut counts, 0) };
        counts[1] > 0
    })
}

/// A write-back of the kernel's own can come in between, so it gets several tries.
fn linux_leaves(dirty: DirtyPages, processes: &[impl Fn(&Path)]) -> bool {
    (0..5).any(|_| dirty_on_linux(processes) == dirty)
}

fn visible_dirty_pages() -> Result<(), &'static str> {
    let probe = |path: &Path| put_with_flags(put(&open(path, O_RDWR), 0, 1), 1, 1, RWF_DSYNC);
    let works = linux_leaves([true, false, false, false], &[probe]);
    works
        .then_some(())
        .ok_or("`cachestat` of Linux 6.5, on ext4 or xfs")
}

/// A kill ends each process.
fn dirty_in_mount(processes: &[impl Fn(&Path)]) -> DirtyPages {
    let (disk, path) = (
        SimFs::with_profile(1, Profile::EXT4_ORDERED),
        Path::new("/sim/f"),
    );
    on(&disk, || drop(create(path)));
    for process in processes {
        disk.kill();
        on(&disk, || {
            process(path);
            // The last stores are found at the next call.
            fs::metadata(path).unwrap();
        });
    }
    let files = [disk.cached_files(), disk.durable_files()];
    std::array::from_fn(|page| {
        files[0]["f"].chunks(PAGE).nth(page) != files[1]["f"].chunks(PAGE).nth(page)
    })
}

#[test]
fn the_small_programs_are_as_durable_as_on_linux() {
    require!(visible_dirty_pages());
    let _mount = mount("/sim");
    for (name, is_durable, program) in PROGRAMS {
        let dirty = dirty_in_mount(&[program]);
        assert!(
            dirty[0] != is_durable && linux_leaves(dirty, &[program]),
            "{name}: {dirty:?}"
        );
    }
}

fn random_steps(path: &Path, seed: u64, process: u8) {
    let mut rng = SimRng::new(seed, &format!("process {process}"));
    let (file, map) = (open(path, O_RDWR), Map::shared(path));
    for byte in (1..5).map(|step| 10 * process + step) {
        let page = rng.below(3) as usize;
        let len = rng.below(((3 - page) * PAGE) as u64) as usize;
        let flags = O_RDWR | rng.pick(&[O_DSYNC, O_SYNC, O_DSYNC | O_APPEND]);
        match rng.below(12) {
            0..2 => _ = put(&file, page, byte),
            2..5 => _ = map.store(page, byte),
            5..7 => _ = put(&open(path, flags), page, byte),
            7 => put_with_flags(&file, page, byte, *rng.pick(&[0, RWF_DSYNC, RWF_SYNC])),
            8 => file.sync_data().unwrap(),
            _ => {
                _ = map.sync(
                    page,
                    len,
                    *rng.pick(&[MS_SYNC, MS_SYNC, MS_ASYNC, MS_INVALIDATE]),
                );
            }
        }
    }
}

#[test]
fn random_writes_stores_syncs_and_kills_leave_the_dirty_pages_of_linux() {
    require!(visible_dirty_pages());
    let _mount = mount("/sim");
    let seeds = std::env::var("AFTERIMAGE_LIBC_SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let processes = [0, 1].map(|nth| move |path: &Path| random_steps(path, seed, nth));
        let dirty = dirty_in_mount(&processes);
        assert!(linux_leaves(dirty, &processes), "seed {seed}: {dirty:?}");
    }
}

#[test]
fn a_file_without_a_range_sync_is_refused() {
    use afterimage_disk::fs::{Fs, OsBuffered};
    let (mount, dir) = (mount("/sim"), tempfile::tempdir().unwrap());
    afterimage_disk::std_fs::on(OsBuffered.in_dir(dir.path()).unwrap().unwrap(), || {
        create(Path::new("/sim/f"));
        assert!(!Map::shared(Path::new("/sim/f")).sync(0, 1, MS_SYNC));
    });
    assert!(mount.take_escapes()[0].contains("does not forward"));
}

/// The recovery acknowledges a record that it has only read, and syncs the given page.
#[cfg(target_arch = "x86_64")]
#[test]
fn a_scheduled_recovery_must_sync_the_page_that_it_has_read() {
    use afterimage_disk::explore::{Explore, Inconsistent};
    let (mount, path) = (mount("/sim"), Path::new("/sim/f"));
    let explore = |page| {
        let explore = Explore::new().jobs(1).profile(Profile::EXT4_ORDERED);
        mount
            .schedule_threads(explore)
            .schedules(1)
            .run_with_recovery(
                |_, acks| {
                    put(&create(path), 0, 7).sync_data()?;
                    acks.ack(());
                    Ok(())
                },
                |_, acked, acks| {
                    if fs::read(path).is_ok_and(|bytes| bytes.first() == Some(&7)) {
                        assert!(Map::shared(path).sync(page, 1, MS_SYNC));
                        acks.ack(());
                    } else if !acked.is_empty() {
                        return Err(Inconsistent::new("lost").into());
                    }
                    Ok(())
                },
            )
    };
    let [same, other] = [0, 2].map(explore);
    same.assert();
    assert_eq!(other.explored.failure.unwrap().what, "lost");
}
