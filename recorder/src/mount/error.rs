//! Why the recorder's FUSE filesystem can't be mounted, and what the user can do about it.

use std::io;

/// The `docker run` options that allow a FUSE mount.
const CONTAINER: &str = "--device /dev/fuse --cap-add SYS_ADMIN --security-opt apparmor:unconfined";

#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error(
        "FUSE is missing: there is no /dev/fuse. Load the kernel's module with `modprobe fuse`; \
         a container needs `{CONTAINER}`"
    )]
    NoDevice,
    #[error(
        "/dev/fuse can't be opened: {0}. Let root do `chmod 666 /dev/fuse`; a container \
         needs `{CONTAINER}`"
    )]
    Device(io::Error),
    #[error(
        "mounting needs the program fusermount3: install the package fuse3, or start this \
         command with `unshare -Urm` before it"
    )]
    NoHelper,
    #[error("mounting is not permitted, not even to root: a container needs `{CONTAINER}`")]
    NotPermitted,
    #[error("mounting failed: {0}")]
    Failed(String),
    #[error("no directory for the recorded files: {0}")]
    Directory(io::Error),
    #[error("the mount does not work: {0}")]
    Io(#[from] io::Error),
}

impl MountError {
    /// Diagnoses a failed mount by probing `/dev/fuse` and the user's privileges.
    pub(super) fn explain(error: io::Error) -> MountError {
        let device = std::fs::OpenOptions::new()
            .read(true)
            .write(true)
            .open("/dev/fuse");
        let is_root = rustix::process::geteuid().is_root();
        match device {
            Err(error) if error.kind() == io::ErrorKind::NotFound => MountError::NoDevice,
            Err(error) => MountError::Device(error),
            Ok(_) if is_root && refused(&error) => MountError::NotPermitted,
            Ok(_) if error.kind() == io::ErrorKind::NotFound => MountError::NoHelper,
            Ok(_) => MountError::Failed(error.to_string().trim().to_owned()),
        }
    }
}

/// Whether `error` means that root may not mount. When the kernel refuses, `fusermount3` is tried
/// next, so the error comes from that helper: it is either refused too, or not installed.
fn refused(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.to_string().contains("not permitted")
}
