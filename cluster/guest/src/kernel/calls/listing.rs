//! The entries of a directory, in an order that the seed chooses.
//!
//! As in ext4, entries are sorted by a salted hash of their names, and the position in the directory
//! is such a hash. So a listing misses no entry when others are added or removed meanwhile.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Handled, require};
use crate::kernel::{Kernel, State};

/// The position after the last entry. Some versions of tmpfs can't seek much further.
const END: u64 = 1 << 30;

impl Kernel<'_> {
    /// `getdents` and `getdents64`.
    pub(super) fn list_dir(&mut self, Call { number, args }: Call) -> Handled {
        let [descriptor, at, capacity, ..] = args;
        let opened = self.opened(descriptor)?;
        let dir = opened.real.metadata()?;
        if !dir.is_dir() || dir.nlink() == 0 || !self.is_listed_by_seed(dir.dev())? {
            return Ok(State::Continues);
        }
        let (path, position) = (opened.path(), opened.position()?);
        let mut names = vec![OsString::from("."), OsString::from("..")];
        for entry in fs::read_dir(&path)? {
            names.push(entry?.file_name());
        }
        let salt = self.system.listing_salt;
        let with_hash = |name: OsString| (xxh3_64_with_seed(name.as_bytes(), salt) % END, name);
        let mut entries = Vec::from_iter(names.into_iter().map(with_hash));
        entries.retain(|(hash, _)| *hash >= position);
        entries.sort_unstable();
        let (mut bytes, mut next) = (Vec::new(), position);
        // No position lies between entries with one hash, so they are returned together.
        let mut groups = entries.chunk_by(|a, b| a.0 == b.0).peekable();
        while let Some(group) = groups.next() {
            let after = groups.peek().map_or(END, |later| later[0].0);
            let mut records = Vec::new();
            for (_, name) in group {
                let status = path.join(name).symlink_metadata()?;
                let inode = self.system.shown_inode(status.dev(), status.ino());
                records.extend(record(number, inode, after, status.mode(), name.as_bytes()));
            }
            if bytes.len() + records.len() > capacity as c_uint as usize {
                require(!bytes.is_empty(), Errno::INVAL)?;
                break;
            }
            bytes.extend(records);
            next = after;
        }
        self.memory().write(at, &bytes)?;
        opened.set_position(next)?;
        Ok(State::Returns(bytes.len() as i64))
    }

    /// Only the host's read-only directories keep their own order.
    fn is_listed_by_seed(&self, device: u64) -> Handled<bool> {
        let device_of = |dir| self.system.sandbox.on_host(Path::new(dir)).metadata();
        Ok(device == self.system.data.device
            || self.system.is_in_container(device)
            || device == device_of("/tmp")?.dev()
            || device == device_of("/dev/shm")?.dev())
    }
}

/// A `linux_dirent64`, or for the older call a `linux_dirent`, which has the type in its last byte.
fn record(number: c_long, inode: u64, next: u64, mode: mode_t, name: &[u8]) -> Vec<u8> {
    const BYTES_BESIDES_NAME: usize = 20;
    let len = (BYTES_BESIDES_NAME + name.len()).next_multiple_of(8);
    let entry_type = ((mode & S_IFMT) >> 12) as u8;
    let mut record = [inode, next].map(u64::to_ne_bytes).concat();
    record.extend((len as u16).to_ne_bytes());
    record.extend((number == SYS_getdents64).then_some(entry_type));
    record.extend(name);
    record.resize(len, 0);
    if number == SYS_getdents {
        record[len - 1] = entry_type;
    }
    record
}
