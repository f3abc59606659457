//! Finds out whether it is the program that keeps a deleted file open.
//!
//! A lease only says that some process does. That may be a virus scanner, or a child of another
//! thread, which has the recorder's own descriptors until its `exec`. The free space that a fault
//! hook sees must not depend on those.

use std::fs;
use std::path::{Path, PathBuf};

use afterimage_syscalls::Caller;

use super::mirror::{Identity, Mirror, Pin, identity};
use crate::sys;

impl Mirror {
    /// To be called by the tracer's thread. The files stay pinned, because `/proc` does not show a
    /// descriptor that is on its way through a socket.
    pub fn discount_files_of_others(&mut self, caller: &Caller) {
        let tree = &mut self.tree;
        tree.space.uncounted.clear();
        if !tree.faults.has_hook() {
            return;
        }
        for (&node, pin) in &mut self.pins {
            if tree.node(node).is_ok_and(|of| of.names.is_empty()) && !pin.may_be_held(caller) {
                tree.space.uncounted.push(node);
            }
        }
    }
}

impl Pin {
    fn may_be_held(&mut self, caller: &Caller) -> bool {
        let Ok(file) = self.file.metadata().as_ref().map(identity) else {
            return true;
        };
        // Without leases, closed files stay pinned, and each call would search for all of them.
        if self.holder.as_ref().is_some_and(|it| leads_to(it, file))
            || sys::has_other_users(&self.file).is_none()
        {
            return true;
        }
        self.holder = link_to(file, caller)
            .or_else(|| traced_threads().find_map(|thread| link_to(file, &thread)));
        self.holder.is_some()
    }
}

/// The link in `/proc` of a descriptor or a map of the file.
fn link_to(file: Identity, thread: &Caller) -> Option<PathBuf> {
    numbers_in(thread.proc("fd"))
        .map(|number| thread.descriptor(number.into()))
        .find(|link| leads_to(link, file))
        .or_else(|| thread.map_of_inode(file.1))
}

fn leads_to(link: &Path, file: Identity) -> bool {
    match link.metadata() {
        Ok(metadata) => identity(&metadata) == file,
        // The map is still there, but only root may follow its link.
        Err(error) => error.raw_os_error() == Some(libc::EPERM),
    }
}

/// The tracer's own list lacks a new process until its first stop.
fn traced_threads() -> impl Iterator<Item = Caller> {
    let line = format!("\nTracerPid:\t{}\n", rustix::thread::gettid().as_raw_pid());
    let is_traced = move |process: &Caller| {
        let status = fs::read(process.proc("status"));
        status.is_ok_and(|status| String::from_utf8_lossy(&status).contains(&line))
    };
    let processes = numbers_in("/proc".into()).map(Caller::new);
    processes
        .filter(is_traced)
        .flat_map(|process| numbers_in(process.proc("task")).map(Caller::new))
}

/// A process that has ended meanwhile has no entries.
fn numbers_in(dir: PathBuf) -> impl Iterator<Item = u32> {
    let entries = fs::read_dir(dir).into_iter().flatten();
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}
