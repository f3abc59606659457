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
//! | a link or a directory | delete or rename the old one; then make or rename in the new one |

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::entries::{Entries, EntryId, EntryKind, is_within};
use super::events::{SECTOR, changes_content, changes_name};
use super::finding::{Finding, FindingKind};
use super::sqlite::Databases;
use crate::recording::{By, FileId, Node, Op, Outline, Recording};

#[derive(Debug, Clone, Default)]
pub(super) struct Rewrite {
    pub path: Arc<str>,
    /// In order, and never empty.
    pub events: Vec<usize>,
    /// That of the new entry, or `Directory` if the old one is a directory.
    pub kind: EntryKind,
    /// The old entry, if it is deleted or renamed first.
    pub removed: Option<EntryId>,
    /// Where it is renamed to.
    pub backup: Option<Arc<str>>,
    /// The event that gives the path an entry again.
    pub arrival: Option<usize>,
    /// The new content is written into the old file.
    pub keeps_file: bool,
    /// The new entry is a symbolic link, whatever the old one is.
    pub is_link: bool,
    /// The new version is a file that the program has neither created nor rewritten.
    pub is_moved_in: bool,
    /// Entries are moved from the old directory into the new one.
    pub takes_over: bool,
    /// The program takes a lock on the path.
    pub is_locked: bool,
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

    /// Whether a crash in the middle destroys data of the old version.
    pub fn is_destructive(&self) -> bool {
        self.backup.is_none() && matches!(self.kind, EntryKind::File | EntryKind::Directory)
    }

    /// Whether the operation is on the backup, or on something in it.
    pub fn is_on_backup(&self, op: &Op) -> bool {
        let is_on = |backup: &Arc<str>| op.paths().iter().any(|it| is_within(it, backup));
        self.backup.as_ref().is_some_and(is_on)
    }

    /// Whether the operation moves an entry from the backup into the new version.
    pub fn is_take_over(&self, op: &Op) -> bool {
        matches!(op, Op::Rename { to, .. } if self.is_on_backup(op) && is_within(to, &self.path))
    }

    /// Adds the events that empty the old directory and fill the new one, before the event `end`.
    fn widen(&mut self, recording: &Recording, outline: &Outline, initial: &Entries, end: usize) {
        let (op, path) = (
            |at: usize| &recording.events[at].op,
            |at: usize| &*outline.steps[at].path,
        );
        let is_own = |at: &usize| {
            let mut paths = op(*at).paths().into_iter().chain([path(*at)]);
            paths.any(|it| is_within(it, &self.path))
        };
        let is_removal = |at: &usize| {
            matches!(
                op(*at),
                Op::Unlink { .. } | Op::RemoveDir { .. } | Op::Mode { .. }
            )
        };
        let (mut first, mut last) = (self.first(), self.last());
        if self.backup.is_none() {
            let removals = (0..first).rev().filter(is_own).take_while(is_removal);
            first = removals.last().unwrap_or(first);
        }
        // What is renamed into place is complete. After an acknowledgement, the program has gone on
        // to other work, unless it makes another of the old entries again.
        let is_made = self.arrival.is_some() && !matches!(op(last), Op::Rename { .. });
        let mut is_filling = true;
        for at in (last..end).take_while(|_| is_made) {
            is_filling &= !op(at).is_print();
            if !is_removal(&at) && is_own(&at) {
                is_filling |= changes_name(op(at)) && initial.get(path(at)).is_some();
                if is_filling && (changes_name(op(at)) || changes_content(op(at))) {
                    last = at;
                }
            }
        }
        let events = (first..=last).filter(|at| is_own(at) || self.is_on_backup(op(*at)));
        self.events = events.collect();
        self.takes_over = self.events.iter().any(|at| self.is_take_over(op(*at)));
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
            entries: Entries::initial(recording),
            ..Scan::default()
        };
        for existing in &recording.before {
            if let Node::File { file, len, .. } = existing.node {
                scan.grow(file, len);
            }
        }
        for (at, event) in recording.events.iter().enumerate() {
            scan.follow(at, &event.op);
        }
        // Temporary files and journals come and go, and nobody expects them to be whole.
        let (initial, databases) = (Entries::initial(recording), Databases::of(recording));
        let lasts = |path: &str| initial.get(path).or(scan.entries.get(path)).is_some();
        (scan.all).retain(|it| lasts(&it.path) && !it.events.iter().any(|at| databases.have(*at)));
        // A rename is early only if a write follows. It then removes nothing.
        let early = scan
            .all
            .iter()
            .filter(|it| it.is_renamed_early && it.has_data);
        let early = BTreeSet::from_iter(early.map(Rewrite::first));
        scan.all
            .retain(|it| early.contains(&it.first()) == it.is_renamed_early);
        for rewrite in &mut scan.all {
            rewrite.is_locked = recording.has_locked(&rewrite.path);
        }
        Self::new(with_whole_directories(recording, &initial, scan.all))
    }

    pub fn new(all: Vec<Rewrite>) -> Self {
        let mut by_event = BTreeMap::new();
        // A rename may end one rewrite and begin another. It belongs to the later one that has data.
        let (whole, rest): (Vec<_>, _) = all.iter().enumerate().partition(|it| it.1.has_data);
        for (index, rewrite) in rest.into_iter().chain(whole) {
            by_event.extend(rewrite.events.iter().map(|event| (*event, index)));
        }
        Rewrites { all, by_event }
    }

    pub fn with_event(&self, event: usize) -> Option<&Rewrite> {
        Some(&self.all[*self.by_event.get(&event)?])
    }

    /// The one that the crash interrupts, or whose backup it has just deleted.
    pub fn of_finding(&self, recording: &Recording, found: &Finding) -> Option<&Rewrite> {
        let fatal = found.fatal?;
        let op = &recording.events[fatal].op;
        let mut earlier = self.all.iter().filter(|it| it.last() < fatal);
        let discarded =
            || earlier.rfind(|it| found.kind == FindingKind::InPlace && it.is_on_backup(op));
        self.with_event(fatal).or_else(discarded)
    }
}

/// Makes the rewrite of each directory take the place of those within it.
fn with_whole_directories(
    recording: &Recording,
    initial: &Entries,
    mut all: Vec<Rewrite>,
) -> Vec<Rewrite> {
    let mut left = Vec::from_iter(all.extract_if(.., |it| it.kind == EntryKind::Directory));
    // A directory that is gone for good leaves the files in it to their own rewrites.
    left.retain(|it| it.has_data || it.backup.is_some());
    // The outer ones are taken first, and of one path the latest.
    left.sort_by_key(|it| std::cmp::Reverse(it.path.len()));
    let (outline, mut next) = (LazyCell::new(|| Outline::of(recording)), BTreeMap::new());
    while let Some(mut outer) = left.pop() {
        let end = next.get(&outer.path).copied();
        outer.widen(
            recording,
            &outline,
            initial,
            end.unwrap_or(recording.events.len()),
        );
        next.insert(outer.path.clone(), outer.first());
        let is_apart = |it: &Rewrite| {
            it.last() < outer.first()
                || outer.last() < it.first()
                || !is_within(&it.path, &outer.path)
        };
        left.retain(is_apart);
        all.retain(is_apart);
        all.push(outer);
    }
    all.sort_by_key(Rewrite::first);
    all
}

/// The numbers are indexes into `all`.
#[derive(Default)]
struct Scan {
    all: Vec<Rewrite>,
    entries: Entries,
    lens: BTreeMap<FileId, u64>,
    /// The paths whose entry was removed.
    vacant: BTreeMap<Arc<str>, usize>,
    /// The files that are being written, until an acknowledgement or a write after a sync.
    open: BTreeMap<FileId, usize>,
    synced: BTreeSet<usize>,
    latest: BTreeMap<FileId, usize>,
}

impl Scan {
    fn follow(&mut self, at: usize, op: &Op) {
        match op {
            Op::Unlink { path } | Op::RemoveDir { path } => self.remove(at, path, None),
            Op::Rename { from, to } => {
                let is_open = |file: &FileId| {
                    let open = self.open.get(file);
                    open.is_some_and(|it| !self.synced.contains(it))
                };
                let unfinished = self.entries.files.get(from).filter(is_open);
                let (entry, was_vacant) = (self.entries.get(from), self.vacant.contains_key(&**to));
                self.remove(at, from, Some(to));
                self.complete(at, to, entry);
                if let Some(file) = unfinished.filter(|_| !was_vacant) {
                    let index = self.begin(to);
                    self.all[index].is_renamed_early = true;
                    self.open.insert(file, index);
                    self.extend(at, file);
                }
            }
            Op::Link { path, file } => self.complete(at, path, Some(EntryId::File(*file))),
            Op::CreateDir { path, .. }
            | Op::Symlink { path, .. }
            | Op::Fifo { path, .. }
            | Op::Socket { path, .. } => {
                self.entries.follow(op);
                return self.complete(at, path, self.entries.get(path));
            }
            Op::Create { path, file, .. } => {
                let vacant = self.arrive(at, path);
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
        self.entries.follow(op);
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
            replaces: self.entries.get(path).is_some_and(|old| match old {
                EntryId::File(file) => self.len(file) > 0,
                EntryId::Other(_) => true,
            }),
            ..Rewrite::default()
        });
        self.all.len() - 1
    }

    fn begin_in_place(&mut self, file: FileId) {
        let path = self.entries.files.last(file);
        if self.entries.files.get(&path) == Some(file) {
            let index = self.begin(&path);
            self.all[index].keeps_file = true;
            self.all[index].old = 0..self.len(file);
            self.open.insert(file, index);
        }
    }

    /// Another entry takes this path. Returns the rewrite that was waiting for one.
    fn arrive(&mut self, at: usize, path: &str) -> Option<usize> {
        if let Some(old) = self.entries.files.get(path) {
            self.open.remove(&old);
        }
        let index = self.vacant.remove(path)?;
        self.all[index].arrival = Some(at);
        Some(index)
    }

    /// The same for an entry that needs no write.
    fn complete(&mut self, at: usize, path: &str, new: Option<EntryId>) {
        if let (Some(index), Some(new)) = (self.arrive(at, path), new) {
            let rewrite = &mut self.all[index];
            // Otherwise it was only moved away and back.
            if rewrite.removed != Some(new) {
                rewrite.events.push(at);
                rewrite.has_data = true;
                rewrite.is_link = self.entries.kind(new) == EntryKind::Link;
                rewrite.is_moved_in =
                    matches!(new, EntryId::File(file) if !self.latest.contains_key(&file));
                rewrite.kind = rewrite.kind.max(self.entries.kind(new));
            }
        }
    }

    fn remove(&mut self, at: usize, path: &str, backup: Option<&str>) {
        let Some(old) = self.entries.get(path) else {
            return;
        };
        if let EntryId::File(file) = old {
            self.open.remove(&file);
        }
        let index = self.begin(path);
        let rewrite = &mut self.all[index];
        (rewrite.removed, rewrite.backup) = (Some(old), backup.map(Arc::from));
        rewrite.events.push(at);
        if self.entries.kind(old) == EntryKind::Directory {
            rewrite.kind = EntryKind::Directory;
        }
        self.vacant.insert(path.into(), index);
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
