//! A real ext4 on a loop device, which `parent.rs` shuts down while the child writes. Data that has
//! not reached the device by then is lost, as in a power cut. Mounting needs root.

#![allow(unsafe_code, reason = "the shutdown is an ioctl")]

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{Mode, OFlags, open};
use rustix::ioctl::{Setter, ioctl, opcode};

const IMAGE_BYTES: u64 = 256 << 20;
/// `EXT4_IOC_SHUTDOWN`, which other filesystems know, too.
const SHUTDOWN: rustix::ioctl::Opcode = opcode::read::<u32>(b'X', 125);
/// The flag to shut down without flushing the journal.
const NO_LOG_FLUSH: u32 = 2;

/// A mounted ext4.
pub struct Disk {
    image: PathBuf,
    mount_point: PathBuf,
}

fn run(program: &str, args: &[&Path]) {
    let status = Command::new(program).args(args).status();
    assert!(status.expect(program).success(), "{program} {args:?}");
}

impl Disk {
    /// Formats and mounts a new image. The image and the mount point are created in `dir`.
    pub fn create(dir: &Path) -> Self {
        let (image, mount_point) = (dir.join("image"), dir.join("disk"));
        std::fs::create_dir(&mount_point).expect("a directory");
        let file = std::fs::File::create_new(&image).expect("an image");
        file.set_len(IMAGE_BYTES).expect("space for the image");
        run("mkfs.ext4", &["-q".as_ref(), &image]);
        let disk = Disk { image, mount_point };
        disk.mount();
        disk
    }

    pub fn path(&self) -> &Path {
        &self.mount_point
    }

    fn mount(&self) {
        run(
            "mount",
            &[
                "-o".as_ref(),
                "loop".as_ref(),
                &self.image,
                &self.mount_point,
            ],
        );
    }

    pub fn shut_down(&self) {
        let dir = open(&self.mount_point, OFlags::RDONLY, Mode::empty()).expect("it is mounted");
        // SAFETY: this operation reads one u32, and keeps nothing.
        let done = unsafe { ioctl(dir, Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH)) };
        done.expect("ext4 can be shut down");
    }

    /// Remounts the filesystem after `shut_down`, as a reboot would.
    pub fn remount(&self) {
        run("umount", &[&self.mount_point]);
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Ignore errors: the test may already be panicking.
        let _ = Command::new("umount").arg(&self.mount_point).status();
    }
}
