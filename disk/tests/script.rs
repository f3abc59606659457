//! Recordings that a test writes event by event.

use std::collections::BTreeMap;
use std::ops::Range;

use afterimage_disk::recording::{By, Detail, Disks, Event, Existing, FileId, Node, Op, Recording};

/// Puts a recording together. It begins with the directories `a` and `b`.
#[derive(Clone)]
pub struct Script {
    pub recording: Recording,
    details: Vec<Detail>,
    pub files: BTreeMap<String, FileId>,
}

impl Script {
    pub fn new() -> Self {
        let dir = |path: &str| Existing {
            path: path.into(),
            mode: 0o755,
            node: Node::Dir,
        };
        let recording = Recording {
            before: vec![dir("a"), dir("b")],
            ..Recording::default()
        };
        Script {
            recording,
            details: Vec::new(),
            files: BTreeMap::new(),
        }
    }

    pub fn op(&mut self, op: Op) -> &mut Self {
        self.recording.events.push(Event {
            op,
            stack: None,
            process: None,
            continues: false,
        });
        self
    }

    pub fn within(&mut self, path: Option<&str>) -> &mut Self {
        let (at, path) = (self.recording.events.len(), path.map(str::to_owned));
        self.details.push(Detail::Within { at, path });
        self
    }

    /// Creates the file if it does not exist.
    pub fn file(&mut self, path: &str) -> FileId {
        if !self.files.contains_key(path) {
            let (path, file, mode) = (path.to_owned(), self.recording.next_file(), 0o644);
            self.files.insert(path.clone(), file);
            self.op(Op::Create { path, file, mode });
        }
        self.files[path]
    }

    pub fn write(&mut self, path: &str, offset: u64, bytes: &[u8]) -> &mut Self {
        let (file, start) = (self.file(path), self.recording.data.len());
        self.recording.data.extend(bytes);
        let (data, by) = (start..start + bytes.len(), By::Call);
        self.op(Op::Write {
            file,
            offset,
            data,
            by,
        })
    }

    pub fn sync(&mut self, path: &str) -> &mut Self {
        let (file, data_only) = (self.file(path), false);
        self.op(Op::Sync { file, data_only })
    }

    /// Limits the latest sync to these bytes.
    pub fn only(&mut self, bytes: Range<u64>) -> &mut Self {
        let (at, bytes) = (self.recording.events.len(), vec![bytes]);
        self.details.push(Detail::Ranges { at, bytes });
        self
    }

    pub fn rename(&mut self, from: &str, to: &str) -> &mut Self {
        let (file, from, to) = (self.file(from), from.to_owned(), to.to_owned());
        self.files.remove(&from);
        self.files.insert(to.clone(), file);
        self.op(Op::Rename { from, to })
    }

    pub fn on(&self, disks: &[&str]) -> Result<Recording, String> {
        let mut recording = self.recording.clone();
        recording.details.clone_from(&self.details);
        recording.auto_da_alloc = true;
        let set = Disks::new(disks).and_then(|disks| recording.set_disks(&disks));
        set.map(|()| recording).map_err(|error| error.to_string())
    }
}
