//! The FUSE session of a `Mount`: answers the kernel's requests in the background until `end`.

use std::io;
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Mutex, PoisonError};
use std::thread::Builder;
use std::time::Duration;

use fuser::{Filesystem, SessionUnmounter};

/// How long to wait for the session to end after the unmount. It lasts while files are open, and a
/// process that the recorder did not start may hold some.
const END_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Session {
    unmounter: SessionUnmounter,
    /// Receives the session's result. The mutex only makes this type `Sync`.
    ended: Mutex<Receiver<io::Result<()>>>,
}

impl Session {
    pub fn start<F: Filesystem>(mut session: fuser::Session<F>) -> io::Result<Session> {
        let unmounter = session.unmount_callable();
        let (end, ended) = channel();
        Builder::new()
            .name("afterimage-mount".into())
            .spawn(move || {
                // The receiver may have stopped waiting.
                let _ = end.send(session.run());
            })?;
        Ok(Session {
            unmounter,
            ended: Mutex::new(ended),
        })
    }

    /// Unmounts, and waits up to `END_TIMEOUT` for the remaining requests to be answered.
    pub fn end(mut self, mount_point: &Path) -> io::Result<()> {
        self.unmounter.unmount()?;
        // Mount namespaces, such as those of another search's checks, keep their copy of the mount
        // until its mount point is gone. If this fails, `MountPoint` tries again.
        let _ = std::fs::remove_dir(mount_point);
        let ended = self
            .ended
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner);
        match ended.recv_timeout(END_TIMEOUT) {
            Ok(result) => result,
            // The filesystem is no longer mounted, and ends with this process at the latest.
            Err(_) => Ok(()),
        }
    }
}
