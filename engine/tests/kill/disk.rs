//! A real ext4 on a loop device, which `parent.rs` shuts down while the child writes. Data that has
//! not reached the device by then is lost, as in a power cut. Mounting needs root.

#![allow(unsafe_code, reason = "an ioctl is")]

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::ioctl::{Setter, ioctl, opcode};

const IMAGE_BYTES: u64 = 256 << 20;
/// `EXT4_IOC_SHUTDOWN`, which other filesystems know, too.
const SHUTDOWN: rustix::ioctl::Opcode = opcode::read::<u32>(b'X', 125);
/// The flag to shut down without flushing the journal.
const NO_LOG_FLUSH: u32 = 2;

/// A mounted ext4.
pub struct Disk {
    image: PathBuf,
    at: PathBuf,
}

fn run(program: &str, args: &[&Path]) {
    let status = Command::new(program).args(args).status();
    assert!(status.expect(program).success(), "{program} {args:?}");
}

impl Disk {
    /// Formats and mounts a new image. The image and the mount point are created in `dir`.
    pub fn create(dir: &Path) -> Self {
        let (image, at) = (dir.join("image"), dir.join("disk"));
        std::fs::create_dir(&at).expect("a directory");
        let options = std::fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .open(&image);
        options
            .and_then(|file| file.set_len(IMAGE_BYTES))
            .expect("an image");
        run("mkfs.ext4", &["-q".as_ref(), &image]);
        let disk = Disk { image, at };
        disk.mount();
        disk
    }

    pub fn path(&self) -> &Path {
        &self.at
    }

    fn mount(&self) {
        run(
            "mount",
            &["-o".as_ref(), "loop".as_ref(), &self.image, &self.at],
        );
    }

    pub fn shut_down(&self) {
        let dir = rustix::fs::open(
            &self.at,
            rustix::fs::OFlags::RDONLY,
            rustix::fs::Mode::empty(),
        );
        // SAFETY: this operation reads one u32, and keeps nothing.
        let done = unsafe {
            ioctl(
                dir.expect("it is mounted"),
                Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH),
            )
        };
        done.expect("ext4 can be shut down");
    }

    /// Remounts the filesystem after `shut_down`, as a reboot would.
    pub fn start_again(&self) {
        run("umount", &[&self.at]);
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Ignore errors: the test may already be panicking.
        let _ = Command::new("umount").arg(&self.at).status();
    }
}
