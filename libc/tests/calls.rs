//! What the comparison with the kernel can't show: durability, faults, and whose disk it is.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use afterimage_disk::disk::{FailTrigger, Fates, FaultKind, SimFs};
use afterimage_disk::explore::Explore;
use afterimage_disk::std_fs;
use afterimage_libc::mount;

use crate::on;

#[test]
fn the_functions_of_std_work() -> io::Result<()> {
    let (_mount, disk) = (mount("/sim"), SimFs::new(1));
    on(&disk, || {
        fs::create_dir_all("/sim/a/b")?;
        fs::write("/sim/a/x", "hi")?;
        assert!(Path::new("/sim/a/x").exists() && !Path::new("/sim/x").exists());
        fs::copy("/sim/a/x", "/sim/copy")?;
        fs::copy("Cargo.toml", "/sim/a/fixture")?;
        assert_eq!(fs::read("/sim/a/fixture")?, fs::read("Cargo.toml")?);
        assert_eq!(fs::canonicalize("//sim/a/b/.././x")?, Path::new("/sim/a/x"));
        assert!(fs::canonicalize("src")?.ends_with("src"));
        let file = File::open("/sim/copy")?;
        file.try_clone()?.lock()?;
        file.set_modified(std::time::UNIX_EPOCH)?;
        assert!(File::open("/sim/copy")?.try_lock().is_err());
        // More than one buffer of `readdir`.
        for n in 0..200 {
            File::create(format!("/sim/a/b/{n:0255}"))?;
        }
        assert_eq!(fs::read_dir("/sim/a/b")?.count(), 200);
        let long = File::create(format!("/sim/{:0256}", 0)).unwrap_err();
        assert_eq!(long.raw_os_error(), Some(libc::ENAMETOOLONG));
        fs::remove_dir_all("/sim/a")
    })?;
    assert_eq!(disk.cached_files(), [("copy".into(), b"hi".into())].into());
    Ok(())
}

#[test]
fn the_streams_of_c_work_and_a_disk_tells_its_space() {
    let (_mount, disk) = (mount("/sim"), SimFs::new(1));
    // SAFETY: the calls get C strings, an open stream, and a structure of their type.
    on(&disk, || unsafe {
        for (mode, position) in [(c"w", 0), (c"a", 5)] {
            let stream = libc::fopen(c"/sim/log".as_ptr(), mode.as_ptr());
            assert!(!stream.is_null());
            assert_eq!(libc::ftell(stream), position);
            libc::fputs(c"line\n".as_ptr(), stream);
            assert_eq!(libc::fclose(stream), 0);
        }
        assert!(libc::fopen(c"/sim/log".as_ptr(), c"wx".as_ptr()).is_null());
        disk.limit_space(Some(8192));
        let mut space: libc::statvfs = std::mem::zeroed();
        assert_eq!(libc::statvfs(c"/sim".as_ptr(), &raw mut space), 0);
        assert_eq!(space.f_bavail * space.f_frsize, 8192);
    });
    assert_eq!(disk.cached_files()["log"], b"line\nline\n");
}

#[test]
fn a_relative_mount_is_the_same_place_by_any_path_and_for_std_fs() -> io::Result<()> {
    let _mount = mount("data");
    let absolute = std::path::absolute("data/data/x")?;
    on(&SimFs::new(1), || {
        std_fs::create_dir("data/data")?;
        fs::write("./src/../data/data/x", "x")?;
        assert_eq!(fs::read(&absolute)?, std_fs::read("data/data/x")?);
        assert_eq!(std_fs::canonicalize("data/data/x")?, absolute);
        assert!(!fs::exists("src/data")? && !fs::exists("data2")?);
        Ok(())
    })
}

#[test]
fn only_a_synchronous_write_is_durable_and_the_inode_outlasts_the_cut() -> io::Result<()> {
    let _mount = mount("/sim");
    for (flags, left) in [
        (0, ""),
        (libc::O_DIRECT, ""),
        (libc::O_DSYNC, "x"),
        (libc::O_SYNC, "x"),
    ] {
        let disk = SimFs::new(1);
        let mut file = on(&disk, || {
            let file = File::options()
                .write(true)
                .create_new(true)
                .custom_flags(flags)
                .open("/sim/f");
            File::open("/sim")?.sync_all().and(file)
        })?;
        file.write_all(b"x")?;
        let inode = file.metadata()?.ino();
        disk.power_cut(&Fates::Lose);
        assert_eq!(
            file.write(b"y").unwrap_err().raw_os_error(),
            Some(libc::EIO)
        );
        assert_eq!(on(&disk, || fs::read_to_string("/sim/f"))?, left);
        assert_eq!(on(&disk, || fs::metadata("/sim/f"))?.ino(), inode);
    }
    Ok(())
}

#[test]
fn an_injected_error_has_its_errno() {
    let _mount = mount("/sim");
    for (fault, errnos) in [
        (FaultKind::Eio, [Some(libc::EIO), None]),
        (FaultKind::Enospc, [Some(libc::ENOSPC), None]),
        (FaultKind::Erofs, [Some(libc::EIO), Some(libc::EROFS)]),
    ] {
        let (disk, pattern) = (SimFs::new(1), "write".parse().unwrap());
        disk.arm_fail(FailTrigger {
            pattern,
            nth: 1,
            fault,
        });
        let write = |path| fs::write(path, "x").err()?.raw_os_error();
        assert_eq!(on(&disk, || ["/sim/a", "/sim/b"].map(write)), errnos);
    }
}

#[test]
fn explore_names_the_callers_line_with_any_number_of_jobs() {
    let _mount = mount("/sim");
    let place = format!("calls.rs:{}", line!() + 1);
    let create = || File::create("/sim/done");
    let [one, four] = [1, 4].map(|jobs| {
        let explored = Explore::new().jobs(jobs).run(
            |_, acks| Ok(create().map(|_| acks.ack(()))?),
            |_, acked| {
                assert!(Path::new("/sim/done").exists() || acked.is_empty());
                Ok(())
            },
        );
        explored.failure.unwrap().to_string()
    });
    assert!(one.contains(&place), "{one}");
    assert_eq!(one, four);
}
