//! Finds the *rewrites* of a recording: the runs of operations that give a path its whole content
//! in several steps, so that a crash can come between them.
//!
//! | how | events |
//! |---|---|
//! | truncation | truncate to 0, write |
//! | overwriting | write from offset 0 over all old bytes, or truncate those that remain |
//! | removal | delete or rename the old file; then create and write, or rename another file in |
//! | an early rename | rename a file that is being written, and write the rest |
//! | a new file | create, write |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::events::SECTOR;
use crate::recording::{By, FileId, FileNames, Node, Op, Recording};

#[derive(Debug, Clone, Default)]
pub(super) struct Rewrite {
    pub path: Arc<str>,
    /// In order, and never empty.
    pub events: Vec<usize>,
    /// The old file, if the first event deletes or renames it.
    pub removed: Option<FileId>,
    /// The first event renames the unfinished file to the path.
    pub is_renamed_early: bool,
    /// The path had data before.
    pub replaces: bool,
    /// New data has arrived. After an I/O error, it may not.
    pub has_data: bool,
    /// The file gets further writes later, as a log does.
    pub is_continued: bool,
    /// The old bytes that are still there.
    old: std::ops::Range<u64>,
}

impl Rewrite {
    fn has_content(&self) -> bool {
        self.has_data || self.is_renamed_early
    }

    pub fn first(&self) -> usize {
        self.events[0]
    }

    pub fn last(&self) -> usize {
        self.events[self.events.len() - 1]
    }
}

#[derive(Debug, Default)]
pub(super) struct Rewrites {
    /// In the order of their first events.
    pub all: Vec<Rewrite>,
    by_event: BTreeMap<usize, usize>,
}

impl Rewrites {
    pub fn of(recording: &Recording) -> Self {
        let mut all = Self::with_unfinished(recording).all;
        // A small database may happen to have all of its pages overwritten.
        let is_truncation =
            |event: &usize| matches!(recording.events[*event].op, Op::SetLen { .. });
        let is_paged = |it: &Rewrite| {
            it.old.end > 0
                && it.old.start.is_multiple_of(SECTOR)
                && !it.events.iter().any(is_truncation)
        };
        all.retain(|rewrite| rewrite.old.is_empty() && !is_paged(rewrite));
        Self::new(all)
    }

    /// Also those that have overwritten only the beginning of a file.
    pub fn with_unfinished(recording: &Recording) -> Self {
        let mut scan = Scan {
            names: FileNames::at(recording, 0),
            ..Scan::default()
        };
        for existing in &recording.before {
            if let Node::File { file, len, .. } = existing.node {
                scan.grow(file, len);
            }
        }
        for (at, event) in recording.events.iter().enumerate() {
            scan.follow(at, &event.op);
            scan.names.follow(&event.op);
        }
        // Temporary files and journals come and go, and nobody expects them to be whole.
        let names = [FileNames::at(recording, 0), scan.names];
        let lasts = |path: &str| names.iter().any(|names| names.get(path).is_some());
        scan.all.retain(|it| lasts(&it.path));
        // A rename is early only if a write follows. It then removes nothing.
        let early = scan
            .all
            .iter()
            .filter(|it| it.is_renamed_early && it.has_data);
        let early = BTreeSet::from_iter(early.map(Rewrite::first));
        scan.all
            .retain(|it| early.contains(&it.first()) == it.is_renamed_early);
        Self::new(scan.all)
    }

    pub fn new(all: Vec<Rewrite>) -> Self {
        let mut by_event = BTreeMap::new();
        for (index, rewrite) in all.iter().enumerate() {
            by_event.extend(rewrite.events.iter().map(|event| (*event, index)));
        }
        Rewrites { all, by_event }
    }

    pub fn with_event(&self, event: usize) -> Option<&Rewrite> {
        Some(&self.all[*self.by_event.get(&event)?])
    }
}

/// The numbers are indexes into `all`.
#[derive(Default)]
struct Scan {
    all: Vec<Rewrite>,
    names: FileNames,
    lens: BTreeMap<FileId, u64>,
    /// The paths whose file was removed.
    vacant: BTreeMap<Arc<str>, usize>,
    /// The files that are being written, until an acknowledgement or a write after a sync.
    open: BTreeMap<FileId, usize>,
    synced: BTreeSet<usize>,
    latest: BTreeMap<FileId, usize>,
}

impl Scan {
    fn follow(&mut self, at: usize, op: &Op) {
        match op {
            Op::Unlink { path } => self.remove(at, path),
            Op::Rename { from, to } => match (self.names.get(from), self.arrive(to)) {
                // The file was only moved away and back.
                (Some(file), Some(index)) if self.all[index].removed == Some(file) => {
                    self.open.remove(&file);
                }
                (Some(file), Some(index)) => {
                    self.open.remove(&file);
                    self.all[index].events.push(at);
                    self.all[index].has_data = true;
                }
                (file, _) => {
                    let is_open = |file: &FileId| {
                        self.open
                            .get(file)
                            .is_some_and(|it| !self.synced.contains(it))
                    };
                    let unfinished = file.filter(is_open);
                    self.remove(at, from);
                    if let Some(file) = unfinished {
                        let index = self.begin(to);
                        self.all[index].is_renamed_early = true;
                        self.open.insert(file, index);
                        self.extend(at, file);
                    }
                }
            },
            Op::Create { path, file, .. } => {
                let vacant = self.arrive(path);
                let index = vacant.unwrap_or_else(|| self.begin(path));
                self.open.insert(*file, index);
                self.extend(at, *file);
            }
            Op::SetLen { file, len } => {
                if *len == 0
                    && self
                        .open
                        .get(file)
                        .is_none_or(|it| self.all[*it].has_content())
                {
                    self.begin_in_place(*file);
                }
                if let Some(rewrite) = self.extend(at, *file) {
                    rewrite.old.end = rewrite.old.end.min(*len);
                }
                self.lens.insert(*file, *len);
            }
            Op::Write {
                file,
                offset,
                data,
                by,
            } => {
                if *by == By::Map
                    || self
                        .open
                        .get(file)
                        .is_some_and(|it| self.synced.contains(it))
                {
                    self.open.remove(file);
                }
                if *offset == 0 && *by != By::Map && !self.open.contains_key(file) {
                    self.begin_in_place(*file);
                }
                let end = offset.saturating_add(data.len() as u64);
                if let Some(rewrite) = self.extend(at, *file) {
                    rewrite.has_data = true;
                    if *offset <= rewrite.old.start {
                        rewrite.old.start = rewrite.old.start.max(end);
                    }
                }
                self.grow(*file, end);
            }
            Op::Allocate { file, .. } => _ = self.extend(at, *file),
            Op::Sync { file, .. } => {
                let written = self.open.get(file).filter(|it| self.all[**it].has_data);
                self.synced.extend(written);
            }
            Op::Print { .. } => self.open.retain(|_, index| !self.all[*index].has_content()),
            _ => (),
        }
    }

    fn len(&self, file: FileId) -> u64 {
        self.lens.get(&file).copied().unwrap_or(0)
    }

    fn grow(&mut self, file: FileId, len: u64) {
        self.lens.insert(file, self.len(file).max(len));
    }

    fn begin(&mut self, path: &str) -> usize {
        self.all.push(Rewrite {
            path: path.into(),
            replaces: self.names.get(path).is_some_and(|old| self.len(old) > 0),
            ..Rewrite::default()
        });
        self.all.len() - 1
    }

    fn begin_in_place(&mut self, file: FileId) {
        let path = self.names.last(file);
        if self.names.get(&path) == Some(file) {
            let index = self.begin(&path);
            self.all[index].old = 0..self.len(file);
            self.open.insert(file, index);
        }
    }

    /// Another file takes this path. Returns the rewrite that was waiting for one.
    fn arrive(&mut self, path: &str) -> Option<usize> {
        if let Some(old) = self.names.get(path) {
            self.open.remove(&old);
        }
        self.vacant.remove(path)
    }

    fn remove(&mut self, at: usize, path: &str) {
        if let Some(file) = self.names.get(path) {
            self.open.remove(&file);
            let index = self.begin(path);
            self.all[index].removed = Some(file);
            self.all[index].events.push(at);
            self.vacant.insert(path.into(), index);
        }
    }

    /// Adds a change of the file to its rewrite, if one is under way.
    fn extend(&mut self, at: usize, file: FileId) -> Option<&mut Rewrite> {
        let Some(&index) = self.open.get(&file) else {
            self.all[*self.latest.get(&file)?].is_continued = true;
            return None;
        };
        self.latest.insert(file, index);
        self.all[index].events.push(at);
        Some(&mut self.all[index])
    }
}
