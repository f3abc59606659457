//! Reads the data structures of a runtime from another process, for one sample.

use std::collections::BTreeMap;

use crate::source::memory::{Holds, Process};
use crate::source::module::Modules;

/// Memory is read and cached in blocks of this size. It divides the size of a page, so a block is
/// readable as a whole or not at all.
const BLOCK: usize = 1024;

/// A longer name or table is taken for garbage.
const LEN_MAX: u64 = 4 << 20;

/// Other threads change a list while it is read, so it may seem to have no end.
const LIST_LEN_MAX: usize = 4096;

pub(in crate::source) struct Reader<'a> {
    process: &'a Process,
    modules: &'a Modules,
    blocks: BTreeMap<u64, Vec<u8>>,
}

impl<'a> Reader<'a> {
    pub fn new(process: &'a Process, modules: &'a Modules) -> Reader<'a> {
        Reader {
            process,
            modules,
            blocks: BTreeMap::new(),
        }
    }

    /// Reads the memory as it is now, past the cache.
    pub fn fresh(&self, at: u64, len: u64) -> Option<Vec<u8>> {
        if len > LEN_MAX {
            return None;
        }
        if len == 0 {
            return Some(Vec::new());
        }
        // The cached maps may be older than an `munmap`.
        let is_mounted = |holds: Option<&Holds>| matches!(holds, Some(Holds::Mounted));
        if is_mounted(self.process.maps().holds(at))
            && is_mounted(self.process.read_maps(self.modules).holds(at))
        {
            return None;
        }
        let mut bytes = vec![0; len as usize];
        self.process.read_exact(at, &mut bytes).then_some(bytes)
    }

    /// The bytes from `at` to the end of its block.
    fn rest_of_block(&mut self, at: u64) -> Option<&[u8]> {
        let offset = at % BLOCK as u64;
        let start = at - offset;
        if !self.blocks.contains_key(&start) {
            let block = self.fresh(start, BLOCK as u64)?;
            self.blocks.insert(start, block);
        }
        Some(&self.blocks[&start][offset as usize..])
    }

    pub fn bytes(&mut self, at: u64, len: u64) -> Option<Vec<u8>> {
        if len > BLOCK as u64 {
            return self.fresh(at, len);
        }
        let mut bytes = vec![0; len as usize];
        self.fill(at, &mut bytes)?;
        Some(bytes)
    }

    fn fill(&mut self, mut at: u64, mut to: &mut [u8]) -> Option<()> {
        while !to.is_empty() {
            let from = self.rest_of_block(at)?;
            let len = from.len().min(to.len());
            to[..len].copy_from_slice(&from[..len]);
            (at, to) = (at + len as u64, &mut to[len..]);
        }
        Some(())
    }

    /// An unsigned number of `LEN` bytes.
    pub fn number<const LEN: usize>(&mut self, at: u64) -> Option<u64> {
        let mut bytes = [0; 8];
        self.fill(at, &mut bytes[..LEN])?;
        Some(u64::from_le_bytes(bytes))
    }

    /// An address or a size. `None` if it is too large for one, so adding offsets can't overflow.
    pub fn word(&mut self, at: u64) -> Option<u64> {
        self.number::<8>(at).filter(|word| *word < 1 << 56)
    }

    /// Like `word`, but also `None` for a null pointer.
    pub fn pointer(&mut self, at: u64) -> Option<u64> {
        self.word(at).filter(|word| *word != 0)
    }

    /// The elements of a linked list. `next` is the offset of the link in each.
    pub fn list(&mut self, head: u64, next: u64) -> Vec<u64> {
        let first = self.pointer(head);
        let all = std::iter::successors(first, |element| self.pointer(element + next));
        all.take(LIST_LEN_MAX).collect()
    }

    /// A string that ends with a zero byte, and is no longer than a path can be.
    pub fn c_string(&mut self, at: u64) -> Option<String> {
        let mut bytes = Vec::new();
        while bytes.len() <= libc::PATH_MAX as usize {
            let more = self.rest_of_block(at + bytes.len() as u64)?;
            if let Some(end) = more.iter().position(|byte| *byte == 0) {
                bytes.extend_from_slice(&more[..end]);
                return Some(String::from_utf8_lossy(&bytes).into_owned());
            }
            bytes.extend_from_slice(more);
        }
        None
    }
}
