//! Records `sync`, `syncfs` and `sync_file_range` where a program makes the system call itself, as
//! Go, rustix and static programs do. Neither FUSE nor the preloaded library sees those, so a
//! `Listener` holds them. The library's own calls pass.

use std::io;
use std::path::Path;

use afterimage_syscalls::seccomp::{ARCHS, Hold, IS_X86, Only};
use fuser::INodeNo;
use libc::seccomp_notif;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use super::aio::NextStep;
use super::codes::REPORTED;
use super::shared::Shared;
use super::turns::Turns;
use crate::capture::log::Caller;

#[derive(Clone, Copy)]
enum Call {
    Sync,
    Syncfs,
    SyncFileRange,
}

/// The calls that are held, by architecture and number.
const CALLS: [(u32, u32, Call); 5] = [
    (ARCHS[0], if IS_X86 { 162 } else { 81 }, Call::Sync),
    (ARCHS[0], if IS_X86 { 306 } else { 267 }, Call::Syncfs),
    (ARCHS[0], if IS_X86 { 277 } else { 84 }, Call::SyncFileRange),
    (ARCHS[1], 36, Call::Sync),
    (ARCHS[1], if IS_X86 { 344 } else { 373 }, Call::Syncfs),
];

pub fn holds() -> Vec<Hold> {
    let hold = |(arch, number, _)| (arch, number, Only::Unmarked(REPORTED));
    CALLS.map(hold).into()
}

type Device = (u32, u32);

/// The device and the inode number, from the kernel's cache: this makes no FUSE request.
pub fn identify(path: &Path) -> io::Result<(Device, INodeNo)> {
    let stat = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::INO)?;
    let device = (stat.stx_dev_major, stat.stx_dev_minor);
    Ok((device, INodeNo(stat.stx_ino)))
}

pub fn record(shared: &Shared, device: Device, held: &seccomp_notif) {
    let (thread, [file, offset, len, ..]) = (held.pid, held.data.args);
    let is_held = |(arch, number, _): &_| (*arch, *number) == (held.data.arch, held.data.nr as u32);
    let Some((_, _, call)) = CALLS.into_iter().find(is_held) else {
        return;
    };
    let ino = match call {
        Call::Sync => INodeNo::ROOT,
        _ => match identify(format!("/proc/{thread}/fd/{}", file as i32).as_ref()) {
            Ok((on, ino)) if on == device => ino,
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let note = format!("a syncfs or sync_file_range is not seen: {error}");
                return shared.trees().note_in_all(&note);
            }
            // It is about another filesystem, or will fail.
            _ => return,
        },
    };
    shared.note_overtaken(thread, NextStep::Other);
    let stack = shared.stack_reader.get().and_then(|read| read(thread));
    // This thread answers no requests, so none has to stand in for it.
    let process = shared.processes.name(thread, &Turns::default());
    let caller = Caller::new(thread, stack, process);
    shared.flush_memory_maps();
    let mut trees = shared.trees();
    trees.caller = caller;
    match call {
        Call::Sync | Call::Syncfs => trees.sync_all(ino),
        // It is an error only for what is not a regular file, where the call does nothing.
        Call::SyncFileRange => drop(trees.sync_range(ino, offset, len)),
    }
}
