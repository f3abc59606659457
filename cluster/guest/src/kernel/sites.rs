//! Tells `call_sites` what the threads do, in the runs that look for sites.

use afterimage_disk::disk::SyncTarget;
use afterimage_syscalls::Call;

use super::{Kernel, Thread};
use crate::call_sites::Caller;

/// How the name of each thread of tokio begins, unless the program has chosen another.
const POOL_THREAD_PREFIX: &str = "tokio-";

impl Thread {
    fn caller(&self) -> Caller {
        Caller {
            tracee: self.tracee,
            id: self.id,
        }
    }
}

impl Kernel<'_> {
    /// The current thread begins an operation of the disk, or ends a sync.
    pub(super) fn note_site(&mut self, is_sync: bool) {
        let caller = self.thread().caller();
        match &mut self.hardware.sites {
            Some(sites) if is_sync => _ = sites.pool.work(caller.id),
            Some(sites) => sites.note(caller, self.system.data.disk.next_op_number()),
            None => {}
        }
    }

    pub(super) fn notes_activity(&self) -> bool {
        (self.hardware.sites.as_ref()).is_some_and(|sites| sites.activity.is_some())
    }

    /// The current thread begins or ends a sync.
    pub(super) fn note_sync(&mut self, target: SyncTarget) {
        let caller = self.thread().caller();
        if let Some(sites) = &mut self.hardware.sites {
            sites.note_sync(caller, target);
        }
    }

    /// This call of the current thread may have moved data through one of the objects.
    pub(super) fn note_transfer(&mut self, call: Call) {
        if !self.notes_activity() {
            return;
        }
        let caller = self.thread().caller();
        let descriptor = call.args[0] as libc::c_int;
        if let Some(socket) = self.process().objects.get(&descriptor).copied()
            && let Some(peer) = self.hardware.objects.tcp_peer(socket)
            && let Some(sites) = &mut self.hardware.sites
        {
            match call.number {
                libc::SYS_read
                | libc::SYS_readv
                | libc::SYS_preadv2
                | libc::SYS_recvfrom
                | libc::SYS_recvmsg => {
                    sites.note_receive(socket);
                }
                libc::SYS_write
                | libc::SYS_writev
                | libc::SYS_pwritev2
                | libc::SYS_sendto
                | libc::SYS_sendmsg => {
                    sites.note_send(caller, socket, peer);
                }
                _ => {}
            }
        }
    }

    /// The current thread wakes the thread at this index. Other runtimes wake threads too often to unwind each call.
    pub(super) fn note_wake_up(&mut self, woken: usize) {
        self.note_end_of_job();
        let woken_name = || self.system.threads[woken].tracee.name();
        if self.hardware.sites.is_some()
            && woken_name().is_ok_and(|name| name.starts_with(POOL_THREAD_PREFIX))
        {
            self.note_hand_off(woken);
        }
    }

    /// The current thread may have work for the thread at this index.
    pub(super) fn note_hand_off(&mut self, helper: usize) {
        let caller = self.thread().caller();
        if let Some(sites) = &mut self.hardware.sites {
            sites.note_hand_off(caller, self.system.threads[helper].id);
        }
    }

    /// The current thread waits, or wakes another by a futex or a descriptor.
    pub(super) fn note_end_of_job(&mut self) {
        let id = self.thread().id;
        if let Some(sites) = &mut self.hardware.sites {
            sites.pool.end(id);
        }
    }
}
