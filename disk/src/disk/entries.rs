//! Lists the files and directories that a process sees on a simulated disk, for example to copy
//! them to a real filesystem.

use std::ops::ControlFlow;

use super::SimFs;
use super::group::{GROUP, GROUP_BYTES, Group};
use super::image::{SECTOR, start_of};
use super::tree::{Node, Special};

/// A path, and what it leads to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Relative to the disk's root, without a slash before it.
    pub path: String,
    /// The inode number. It stays the same across renames, forks of the disk and crashes. Two paths
    /// with the same number are hard links.
    pub id: u64,
    pub kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    Dir,
    File {
        /// The length in bytes.
        len: u64,
        /// Files of one length with the same hash have the same bytes.
        hash: u64,
    },
    Symlink {
        target: String,
    },
    Fifo,
    Socket,
}

impl SimFs {
    /// The part of [`SimFs::entries`] that is at this path or below it.
    pub fn entries_at(&self, path: &str) -> Vec<Entry> {
        let state = self.disk.state();
        let mut entries = Vec::new();
        state.names.cache.walk_from(path, &mut |path, node| {
            let kind = match node {
                Node::Dir(_) => Kind::Dir,
                Node::File(id) => {
                    let file = state.file(*id);
                    let (len, hash) = (file.cache_len, file.cache.hash());
                    Kind::File { len, hash }
                }
                Node::Special(_, Special::Symlink(target)) => Kind::Symlink {
                    target: target.to_string(),
                },
                Node::Special(_, Special::Fifo) => Kind::Fifo,
                Node::Special(_, Special::Socket) => Kind::Socket,
            };
            let (path, id) = (path.to_owned(), node.id());
            entries.push(Entry { path, id, kind });
        });
        entries
    }

    /// Every path that a process sees now, except the root. A directory comes before its entries.
    /// The cost depends on the number of paths, not on their contents.
    pub fn entries(&self) -> Vec<Entry> {
        self.entries_at("")
    }

    /// `len` bytes of the file with this [`Entry::id`]. Unlike a read, it pages nothing in.
    pub(crate) fn bytes_at(&self, file: u64, offset: u64, len: usize) -> Vec<u8> {
        let image = self.disk.state().file(file).cache.clone();
        let (first, skipped) = (offset / GROUP_BYTES as u64, offset as usize % GROUP_BYTES);
        let mut groups = vec![[0; GROUP_BYTES]; (skipped + len).div_ceil(GROUP_BYTES)];
        for (number, bytes) in (first as u32..).zip(&mut groups) {
            if let Some(group) = image.group(number) {
                group.read(bytes);
            }
        }
        groups.as_flattened()[skipped..][..len].to_vec()
    }

    /// Calls `visit(offset, bytes)` for each run of non-zero sectors in the file with this
    /// [`Entry::id`]. Runs longer than `max` bytes are split between sectors. The last one is cut
    /// at the end of the file.
    ///
    /// `visit` may use this disk. If it breaks, its value is returned. Bytes that a scratch file
    /// does not give are left out, so ask [`SimFs::verify_bytes`] afterwards.
    ///
    /// # Panics
    ///
    /// If no file has this number.
    pub fn extents<B>(
        &self,
        file: u64,
        max: usize,
        mut visit: impl FnMut(u64, &[u8]) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let (image, len) = {
            let state = self.disk.state();
            let file = state.file(file);
            (file.cache.clone(), file.cache_len)
        };
        let mut extent = Vec::new();
        let mut from = 0;
        let mut stored = [0; GROUP_BYTES];
        for (number, group) in image.groups() {
            if let Group::Stored(_) = group {
                group.read(&mut stored);
            }
            for index in 0..GROUP as usize {
                let bytes = match group {
                    Group::Resident(sectors) => match &sectors[index] {
                        Some(data) if !data.is_zero() => data.bytes(),
                        _ => continue,
                    },
                    Group::Stored(_) => match &stored.as_chunks().0[index] {
                        bytes if *bytes != [0; SECTOR] => bytes,
                        _ => continue,
                    },
                };
                let offset = start_of(number * GROUP + index as u32);
                if offset >= len {
                    break;
                }
                let bytes = &bytes[..(len - offset).min(SECTOR as u64) as usize];
                let next = from + extent.len() as u64;
                if !extent.is_empty() && (next != offset || extent.len() + bytes.len() > max) {
                    visit(from, &extent)?;
                    extent.clear();
                }
                if extent.is_empty() {
                    from = offset;
                }
                extent.extend_from_slice(bytes);
            }
        }
        if extent.is_empty() {
            ControlFlow::Continue(())
        } else {
            visit(from, &extent)
        }
    }
}
