//! Keeps the segments of System V shared memory from one start to the next, as Linux does until a reboot.
//!
//! They live in an IPC namespace, which the next start enters. Only a process of the user namespace that
//! owns the IPC namespace may do that, so both are kept.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::tracee::Tracee;

pub struct Segments {
    user_namespace: File,
    ipc_namespace: File,
    /// The process that has created each segment. The real kernel can't name one of an earlier start.
    pub creators: BTreeMap<i32, i32>,
}

impl Segments {
    pub fn of(process: Tracee) -> io::Result<Self> {
        Ok(Segments {
            user_namespace: File::open(process.caller().proc("ns/user"))?,
            ipc_namespace: File::open(process.caller().proc("ns/ipc"))?,
            creators: BTreeMap::new(),
        })
    }

    /// The caller must be the only thread of its process. This allocates nothing.
    pub(super) fn enter(&self) -> rustix::io::Result<()> {
        move_into_link_name_space(self.user_namespace.as_fd(), Some(LinkNameSpaceType::User))?;
        let kind = LinkNameSpaceType::InterProcessCommunication;
        move_into_link_name_space(self.ipc_namespace.as_fd(), Some(kind))
    }
}
