//! Builds recordings, one operation at a time.

use std::collections::BTreeMap;
use std::ops::Range;

use afterimage_disk::recording::{By, Detail, Event, Existing, FileId, Node, Op, Recording};

const PAGE: usize = 4096;
const SECTOR: usize = 512;

#[derive(Default)]
pub struct Program {
    pub recording: Recording,
    names: BTreeMap<String, FileId>,
    lens: Vec<usize>,
    /// For [`Recording::details`], once the recording is complete.
    pub details: Vec<Detail>,
}

impl Program {
    pub fn op(&mut self, op: Op) -> &mut Self {
        self.recording.events.push(Event {
            op,
            stack: None,
            process: None,
            continues: false,
        });
        self
    }

    fn new_file(&mut self, path: &str, len: usize) -> FileId {
        let file = FileId(self.lens.len() as u64);
        self.lens.push(len);
        self.names.insert(path.to_owned(), file);
        file
    }

    fn bytes(&mut self, byte: u8, len: usize) -> Range<usize> {
        let data = &mut self.recording.data;
        data.resize(data.len() + len, byte);
        data.len() - len..data.len()
    }

    /// A file from before the start, filled with `0`.
    pub fn existing(&mut self, path: &str, len: usize) -> &mut Self {
        let node = Node::File {
            file: self.new_file(path, len),
            len: len as u64,
            extents: vec![(0, self.bytes(b'0', len))],
        };
        let (path, mode) = (path.to_owned(), 0o644);
        self.recording.before.push(Existing { path, mode, node });
        self
    }

    pub fn existing_dir(&mut self, path: &str) -> &mut Self {
        let (path, mode, node) = (path.to_owned(), 0o755, Node::Dir);
        self.recording.before.push(Existing { path, mode, node });
        self
    }

    pub fn mkdir(&mut self, path: &str) -> &mut Self {
        let (path, mode) = (path.to_owned(), 0o755);
        self.op(Op::CreateDir { path, mode })
    }

    /// The file, which is created if need be.
    fn open(&mut self, path: &str) -> FileId {
        if !self.names.contains_key(path) {
            let file = self.new_file(path, 0);
            let (path, mode) = (path.to_owned(), 0o644);
            self.op(Op::Create { path, file, mode });
        }
        self.names[path]
    }

    pub fn write(&mut self, path: &str, offset: usize, byte: u8, len: usize) -> &mut Self {
        self.write_by(By::Call, path, offset, byte, len)
    }

    fn write_by(&mut self, by: By, path: &str, offset: usize, byte: u8, len: usize) -> &mut Self {
        let file = self.open(path);
        let known = &mut self.lens[file.0 as usize];
        *known = (*known).max(offset + len);
        let data = self.bytes(byte, len);
        self.op(Op::Write {
            file,
            offset: offset as u64,
            data,
            by,
        })
    }

    pub fn append(&mut self, path: &str, byte: u8, len: usize) -> &mut Self {
        let file = self.open(path);
        self.write(path, self.lens[file.0 as usize], byte, len)
    }

    /// Overwrites `len` bytes, beginning `back` bytes before the end.
    pub fn overwrite_end(&mut self, path: &str, back: usize, len: usize) -> &mut Self {
        let file = self.open(path);
        self.write(path, self.lens[file.0 as usize] - back, b'!', len)
    }

    /// Stores to the first sector of these pages of a memory map. The file is extended if need be.
    pub fn store(&mut self, path: &str, pages: &[usize], byte: u8) -> &mut Self {
        let file = self.open(path);
        let end = pages.iter().max().unwrap() * PAGE + SECTOR;
        if self.lens[file.0 as usize] < end {
            let len = end as u64;
            self.op(Op::SetLen { file, len });
        }
        for page in pages {
            self.write_by(By::Map, path, page * PAGE, byte, SECTOR);
        }
        self
    }

    pub fn msync(&mut self, path: &str, pages: Range<usize>) -> &mut Self {
        let (file, data_only) = (self.open(path), true);
        self.op(Op::Sync { file, data_only });
        let range = (pages.start * PAGE) as u64..(pages.end * PAGE) as u64;
        let (at, bytes) = (self.recording.events.len(), vec![range]);
        self.details.push(Detail::Ranges { at, bytes });
        self
    }

    pub fn truncate(&mut self, path: &str) -> &mut Self {
        let file = self.open(path);
        self.lens[file.0 as usize] = 0;
        self.op(Op::SetLen { file, len: 0 })
    }

    pub fn rename(&mut self, from: &str, to: &str) -> &mut Self {
        let file = self.open(from);
        self.names.remove(from);
        self.names.insert(to.to_owned(), file);
        let (from, to) = (from.to_owned(), to.to_owned());
        self.op(Op::Rename { from, to })
    }

    pub fn rename_dir(&mut self, from: &str, to: &str) -> &mut Self {
        let moved = |(path, file): (String, FileId)| match path.strip_prefix(&format!("{from}/")) {
            Some(name) => (format!("{to}/{name}"), file),
            None => (path, file),
        };
        self.names = std::mem::take(&mut self.names)
            .into_iter()
            .map(moved)
            .collect();
        let (from, to) = (from.to_owned(), to.to_owned());
        self.op(Op::Rename { from, to })
    }

    pub fn unlink(&mut self, path: &str) -> &mut Self {
        self.open(path);
        self.names.remove(path);
        let path = path.to_owned();
        self.op(Op::Unlink { path })
    }

    pub fn sync(&mut self, path: &str) -> &mut Self {
        let (file, data_only) = (self.open(path), false);
        self.op(Op::Sync { file, data_only })
    }

    pub fn failed_sync(&mut self, path: &str) -> &mut Self {
        let file = self.open(path);
        self.op(Op::SyncFailed { file })
    }

    pub fn sync_dir(&mut self, path: &str) -> &mut Self {
        let path = path.to_owned();
        self.op(Op::SyncDir { path })
    }

    pub fn ack(&mut self) -> &mut Self {
        let line = "done".to_owned();
        self.op(Op::Print { line })
    }
}
