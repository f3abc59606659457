//! The byte-range locks of `fcntl`. A node is one process, so conflicts need a lock that belongs to
//! an open file description (`F_OFD_SETLK`).

use std::io::Seek;
use std::ops::Range;
use std::thread::{self, ThreadId};

use afterimage_disk::std_fs::raw;
use libc::*;

use super::call::Call;
use super::descriptors::Description;
use super::escape::{Answer, errno};
use super::{lock, locks};

/// The end of a lock that covers the rest of the file, however long it gets.
const ENDLESS: i128 = 1 << 63;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Owner {
    Process,
    /// By its `raw::lock_holder`.
    Description(u64),
}

#[derive(Clone)]
struct RecordLock {
    inode: u64,
    owner: Owner,
    bytes: Range<i128>,
    /// `F_RDLCK` or `F_WRLCK`; in a request also `F_UNLCK`.
    kind: c_int,
    taker: ThreadId,
}

#[derive(Default)]
pub(super) struct RecordLocks(Vec<RecordLock>);

impl RecordLocks {
    /// Returns whether there was such a lock.
    pub fn release(&mut self, inode: u64, owner: Owner) -> bool {
        let is_meant = |held: &mut RecordLock| (held.inode, held.owner) == (inode, owner);
        self.0.extract_if(.., is_meant).count() > 0
    }

    fn conflict(&self, new: &RecordLock) -> Option<&RecordLock> {
        self.0.iter().find(|held| {
            let overlaps = held.bytes.start < new.bytes.end && new.bytes.start < held.bytes.end;
            let excludes = new.kind != F_UNLCK && [held.kind, new.kind].contains(&F_WRLCK);
            held.inode == new.inode && held.owner != new.owner && overlaps && excludes
        })
    }

    fn set(&mut self, new: RecordLock) -> Result<(), ThreadId> {
        if let Some(held) = self.conflict(&new) {
            return Err(held.taker);
        }
        let is_own = |held: &mut RecordLock| (held.inode, held.owner) == (new.inode, new.owner);
        for held in self.0.extract_if(.., is_own).collect::<Vec<_>>() {
            let Range { start, end } = held.bytes;
            let rests = [
                start..end.min(new.bytes.start),
                start.max(new.bytes.end)..end,
            ];
            let rests = rests.into_iter().filter(|bytes| !bytes.is_empty());
            self.0
                .extend(rests.map(|bytes| RecordLock { bytes, ..held }));
        }
        self.0.extend((new.kind != F_UNLCK).then_some(new));
        Ok(())
    }
}

pub(super) fn control(call: &Call, open: &Description) -> Answer {
    let command = call.int(1);
    // SAFETY: all commands for locks take this structure.
    let mut request: flock = unsafe { call.get(2) }?;
    let new = RecordLock {
        inode: open.inode,
        owner: match command {
            F_GETLK | F_SETLK | F_SETLKW => Owner::Process,
            _ => open.as_owner(),
        },
        bytes: bytes(&request, open)?,
        kind: request.l_type.into(),
        taker: thread::current().id(),
    };
    if ![F_RDLCK, F_WRLCK, F_UNLCK].contains(&new.kind) {
        return errno(EINVAL);
    }
    let lacks_access = matches!(
        (new.kind, open.flags & O_ACCMODE),
        (F_RDLCK, O_WRONLY) | (F_WRLCK, O_RDONLY)
    );
    let table = &open.process().locks;
    if !matches!(command, F_GETLK | F_OFD_GETLK) {
        if lacks_access {
            return errno(EBADF);
        }
        let waits = matches!(command, F_SETLKW | F_OFD_SETLKW);
        locks::acquire(open, waits, || lock(table).set(new.clone()))?;
        if new.kind != F_WRLCK {
            raw::announce_release(&open.disk);
        }
        return Ok(0);
    }
    locks::release_unmapped(open);
    match lock(table).conflict(&new) {
        None => request.l_type = F_UNLCK as c_short,
        Some(held) => {
            let Range { start, end } = held.bytes;
            request = flock {
                l_type: held.kind as c_short,
                l_whence: SEEK_SET as c_short,
                l_start: start as i64,
                l_len: if end == ENDLESS { 0 } else { end - start } as i64,
                l_pid: if held.owner == Owner::Process {
                    std::process::id() as pid_t
                } else {
                    -1
                },
            };
        }
    }
    // SAFETY: the two queries answer in the same structure.
    unsafe { call.put(2, request) }
}

fn bytes(request: &flock, open: &Description) -> Answer<Range<i128>> {
    let base = match request.l_whence.into() {
        SEEK_SET => 0,
        SEEK_CUR => (&open.file).stream_position()?,
        SEEK_END => open.file.metadata()?.len(),
        _ => return errno(EINVAL),
    };
    let start = i128::from(base) + i128::from(request.l_start);
    let bytes = match i128::from(request.l_len) {
        0 => start..ENDLESS,
        len @ 1.. => start..start + len,
        len => start + len..start,
    };
    match bytes {
        _ if bytes.start < 0 => errno(EINVAL),
        _ if bytes.end > ENDLESS => errno(EOVERFLOW),
        bytes => Ok(bytes),
    }
}
