//! Builds recordings, by hand or at random.

use std::collections::BTreeMap;

use afterimage_disk::recording::{By, Event, Existing, FileId, Node, Op, Recording};
use afterimage_disk::rng::SimRng;

#[derive(Default)]
pub struct Program {
    pub recording: Recording,
    names: BTreeMap<String, FileId>,
    lens: Vec<usize>,
}

pub fn event(op: Op) -> Event {
    Event {
        op,
        stack: None,
        process: None,
        continues: false,
    }
}

impl Program {
    pub fn op(&mut self, op: Op) -> &mut Self {
        self.recording.events.push(event(op));
        self
    }

    fn new_file(&mut self, path: &str, len: usize) -> FileId {
        let file = FileId(self.lens.len() as u64);
        self.lens.push(len);
        self.names.insert(path.to_owned(), file);
        file
    }

    fn bytes(&mut self, byte: u8, len: usize) -> std::ops::Range<usize> {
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
        let file = self.open(path);
        let known = &mut self.lens[file.0 as usize];
        *known = (*known).max(offset + len);
        let data = self.bytes(byte, len);
        self.op(Op::Write {
            file,
            offset: offset as u64,
            data,
            by: By::Call,
        })
    }

    pub fn append(&mut self, path: &str, byte: u8, len: usize) -> &mut Self {
        let file = self.open(path);
        self.write(path, self.lens[file.0 as usize], byte, len)
    }

    /// Overwrites the first byte of the last `len`.
    fn mark(&mut self, path: &str, len: usize) -> &mut Self {
        let file = self.open(path);
        self.write(path, self.lens[file.0 as usize] - len, b'!', 1)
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

    pub fn sync_dir(&mut self) -> &mut Self {
        let path = String::new();
        self.op(Op::SyncDir { path })
    }

    pub fn ack(&mut self) -> &mut Self {
        let line = "done".to_owned();
        self.op(Op::Print { line })
    }
}

/// A few random operations on three files. `with_log`: it also appends to the file `log`.
pub fn random(seed: u64, names: [&str; 3], with_log: bool) -> Recording {
    let mut rng = SimRng::new(seed, "program");
    let mut program = Program::default();
    program.existing(names[0], 600).existing("log", 10);
    for byte in (b'a'..).take(3 + rng.below(4) as usize) {
        let index = rng.below(3) as usize;
        let (path, len) = (names[index], *rng.pick(&[10, 10, 600, 5_000]));
        match rng.below(14) {
            0..=2 => program.append(path, byte, len),
            // A record in two writes, and one with a commit mark that is set afterwards.
            12 => program.append(path, byte, 2_500).append(path, byte, len),
            13 => program.append(path, byte, len).mark(path, len),
            3 | 4 => program.write(path, 0, byte, len),
            5 => program.truncate(path),
            6 => program.rename(path, names[(index + 1) % 3]),
            7 => program.unlink(path),
            8 => program.sync(path),
            9 => program.sync_dir(),
            _ => program.ack(),
        };
        if with_log && byte % 2 == 0 {
            program.append("log", byte, 10);
        }
    }
    program.ack();
    program.recording
}
