//! Memory maps and symbolic links.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explore::{Explore, Explored, Inconsistent};
use afterimage_libc::mount;
use libc::{MS_ASYNC, MS_SYNC, PROT_READ, PROT_WRITE};

use crate::on;
use crate::stores::{open_log, require};

const PAGE: usize = 4096;

fn open(path: &Path) -> File {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    options.open(path).unwrap()
}

/// Two pages, which are never unmapped.
fn map(file: &File, access: i32, flags: i32) -> *mut u8 {
    let null = std::ptr::null_mut();
    // SAFETY: the kernel chooses a free address.
    let address = unsafe { libc::mmap(null, 2 * PAGE, access, flags, file.as_raw_fd(), 0) };
    assert_ne!(address, libc::MAP_FAILED);
    address.cast()
}

/// The steps must give the same values on a real directory and on the mount.
fn assert_as_kernel(steps: impl Fn(&Path) -> Vec<String>) {
    let real = tempfile::tempdir().unwrap();
    let expected = steps(&real.path().canonicalize().unwrap());
    let _mount = mount("/sim");
    assert_eq!(on(&SimFs::new(1), || steps(Path::new("/sim"))), expected);
}

#[test]
fn maps_and_calls_see_each_others_changes() {
    assert_as_kernel(|dir| {
        let file = open(&dir.join("a"));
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

fn explore_map(flags: i32) -> Explored {
    let _mount = mount("/sim");
    Explore::new().depth(1).run(
        |_, acks| {
            open_log()?.set_len(2 * PAGE as u64)?;
            let file = open(Path::new("/sim/log"));
            file.sync_all()?;
            let bytes = map(&file, PROT_READ | PROT_WRITE, libc::MAP_SHARED);
            for key in 1..=2 {
                // SAFETY: both pages are mapped.
                unsafe {
                    bytes.add(PAGE * (key as usize - 1)).write_volatile(key);
                    assert_eq!(libc::msync(bytes.cast(), 2 * PAGE, flags), 0);
                }
                acks.ack(key);
            }
            Ok(())
        },
        |_, acked| require(acked),
    )
}

#[test]
fn a_store_into_a_map_is_durable_only_after_msync() {
    explore_map(MS_SYNC).assert();
    let failure = explore_map(MS_ASYNC).failure.unwrap();
    assert!(failure.what.contains("is lost"), "{failure}");
}

#[test]
fn an_msync_of_a_part_does_not_make_the_rest_durable() {
    let mount = mount("/sim");
    on(&SimFs::new(1), || {
        let file = open(Path::new("/sim/a"));
        file.set_len(2 * PAGE as u64).unwrap();
        let bytes = map(&file, PROT_READ | PROT_WRITE, libc::MAP_SHARED);
        // SAFETY: both pages are mapped.
        unsafe {
            bytes.add(PAGE).write_volatile(1);
            assert_eq!(libc::msync(bytes.cast(), PAGE, MS_SYNC), -1);
        }
    });
    assert!(mount.take_escapes()[0].contains("leaves other changes"));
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
