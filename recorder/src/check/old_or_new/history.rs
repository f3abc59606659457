//! Finds out from a recording what the program does with each initial file, and what replaces it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use afterimage_disk::disk::SimFs;

use super::{Content, Version, files};
use crate::check::compare::replay;
use crate::recording::{By, FileId, FileNames, Node, Op, Recording};

const RECOVERS: &str = "changed in place as by a program that has a recovery of its own";
const APPENDED: &str = "only appended to, and only its reader can tell whether a part will do";
const DROPPED: &str = "deleted or emptied, and no new file clearly takes the place";

pub(super) enum Fate {
    Untouched,
    /// By all files of any one of these sets. There is none if the file is only moved.
    Replaced(Vec<Vec<Version>>),
    /// With the reason.
    Unknown(&'static str),
}

/// How the bytes of a file are changed. The numbers are those of events.
#[derive(Default)]
struct Changes {
    first: usize,
    last: usize,
    /// The lowest offset that is written, or to which the file is truncated.
    lowest: u64,
    is_emptied: bool,
    is_mapped: bool,
    is_synced: bool,
    /// A write follows a sync: the order of the writes matters to the program.
    is_ordered: bool,
}

impl Changes {
    fn only_appends(&self, old: &Version) -> bool {
        self.lowest >= old.content.len && !self.is_emptied
    }
}

#[derive(Default)]
pub(super) struct History {
    old: Vec<(Version, FileId)>,
    /// The files at the end, by path.
    new: BTreeMap<String, (Content, Option<FileId>)>,
    changes: BTreeMap<FileId, Changes>,
    /// What each file had when it was last seen under a name.
    last_contents: BTreeMap<FileId, Content>,
    /// By path: each file that was moved away from it, deleted or replaced, with that event.
    departures: BTreeMap<String, Vec<(usize, FileId, Content)>>,
    names: FileNames,
}

impl History {
    pub fn of(recording: &Recording) -> io::Result<Self> {
        let mut history = History {
            names: FileNames::at(recording, 0),
            ..History::default()
        };
        replay(recording, recording.events.len(), |at, disk| {
            if at == 0 {
                history.begin(recording, disk);
            }
            match recording.events.get(at) {
                Some(event) => history.follow(at, &event.op, disk),
                None => history.end(disk),
            }
        })?;
        Ok(history)
    }

    fn begin(&mut self, recording: &Recording, disk: &SimFs) {
        let entries = disk.entries();
        let contents = files(&entries);
        for old in &recording.before {
            if let (Node::File { file, .. }, Some(&content)) = (&old.node, contents.get(&*old.path))
            {
                let path = old.path.clone();
                self.old.push((Version { path, content }, *file));
            }
        }
    }

    /// `disk`: before the event.
    fn follow(&mut self, at: usize, op: &Op, disk: &SimFs) {
        match op {
            Op::Write {
                file, offset, by, ..
            } => {
                let changes = self.change(at, *file, *offset);
                changes.is_mapped |= *by == By::Map;
                changes.is_ordered |= changes.is_synced;
            }
            Op::SetLen { file, len } => self.change(at, *file, *len).is_emptied |= *len == 0,
            Op::Allocate { file, offset, .. } => drop(self.change(at, *file, *offset)),
            Op::Sync { file, .. } => {
                if let Some(changes) = self.changes.get_mut(file) {
                    changes.is_synced = true;
                }
            }
            Op::Unlink { path } => self.depart(at, &[path], disk),
            Op::Rename { from: a, to: b } | Op::Exchange { a, b } => self.depart(at, &[a, b], disk),
            _ => (),
        }
        self.names.follow(op);
    }

    fn change(&mut self, at: usize, file: FileId, offset: u64) -> &mut Changes {
        let changes = self.changes.entry(file).or_insert(Changes {
            first: at,
            lowest: offset,
            ..Changes::default()
        });
        changes.last = at;
        changes.lowest = changes.lowest.min(offset);
        changes
    }

    /// Notes the files at these paths and below them.
    fn depart(&mut self, at: usize, paths: &[&String], disk: &SimFs) {
        for (path, content) in files(&disk.entries()) {
            if paths.iter().any(|top| Path::new(path).starts_with(top))
                && let Some(file) = self.names.get(path)
            {
                self.last_contents.insert(file, content);
                let departures = self.departures.entry(path.to_owned()).or_default();
                departures.push((at, file, content));
            }
        }
    }

    fn end(&mut self, disk: &SimFs) {
        for (path, content) in files(&disk.entries()) {
            let file = self.names.get(path);
            self.last_contents.extend(file.map(|file| (file, content)));
            self.new.insert(path.to_owned(), (content, file));
        }
    }

    pub fn fates(&self) -> Vec<(Version, Fate)> {
        let recovered = self.recovered();
        // An empty file that is deleted, such as a lock, has nothing to lose.
        let matters = |old: &Version| old.content.len > 0 || self.new.contains_key(&old.path);
        let old = self.old.iter().filter(|(old, _)| matters(old));
        let fates = old.map(|(old, file)| {
            let changes = self.changes.get(file);
            let stays = !self.departures.contains_key(&old.path);
            let fate = if stays && changes.is_none() {
                Fate::Untouched
            } else if recovered.iter().any(|main| old.path.starts_with(main)) {
                // `db-wal` goes with `db`.
                Fate::Unknown(RECOVERS)
            } else if changes.is_some_and(|it| it.only_appends(old))
                && self.new.values().any(|(_, new)| *new == Some(*file))
            {
                Fate::Unknown(APPENDED)
            } else {
                self.replacements(old, *file)
            };
            (old.clone(), fate)
        });
        fates.collect()
    }

    /// The files that are updated like a database: through a memory map, in place and in a certain
    /// order, or after a journal. A mere copy of the old or the new content is no journal.
    fn recovered(&self) -> Vec<&str> {
        let old_paths = self.old.iter().map(|(old, file)| (*file, &*old.path));
        let old_paths: BTreeMap<FileId, &str> = old_paths.collect();
        let new_of = |old: &Version| self.new.get(&old.path).map(|(content, _)| *content);
        let contents = self
            .old
            .iter()
            .flat_map(|(old, _)| [Some(old.content), new_of(old)]);
        let contents: BTreeSet<Content> = contents.flatten().filter(|it| it.len > 0).collect();
        let kept = self.new.values().filter(|(content, _)| content.len > 0);
        let kept: BTreeSet<FileId> = kept.filter_map(|(_, file)| *file).collect();
        let recovered = self.old.iter().filter(|(old, file)| {
            let Some(changes) = self.changes.get(file) else {
                return false;
            };
            let is_journal = |other: &FileId| match old_paths.get(other) {
                Some(path) => path.starts_with(&old.path),
                None => !self
                    .last_contents
                    .get(other)
                    .is_some_and(|it| contents.contains(it)),
            };
            let earlier = self
                .changes
                .iter()
                .filter(|(_, of)| of.first < changes.first);
            let mut journals = earlier.filter(|(other, _)| is_journal(other));
            if changes.is_mapped {
                true
            } else if changes.is_emptied {
                // Many programs that rewrite a file in place also write a log or a cache.
                journals.any(|(other, of)| of.is_synced && !kept.contains(other))
            } else {
                !changes.only_appends(old) && (changes.is_ordered || journals.next().is_some())
            }
        });
        recovered.map(|(old, _)| &*old.path).collect()
    }

    fn replacements(&self, old: &Version, file: FileId) -> Fate {
        // The path may get several versions in turn, and so may the one to which the file moves.
        let moved_to = self.names.last(file);
        let has_moved = self.new.contains_key(&*moved_to) && *moved_to != old.path;
        let is_replaced = self.new.get(&old.path).is_some_and(|(new, _)| new.len > 0);
        let path = if has_moved && !is_replaced && old.content.len > 0 {
            &*moved_to
        } else {
            &*old.path
        };
        let mut versions = self.versions(path);
        if old.content.len == 0 || self.new.get(path).is_some_and(|(new, _)| new.len > 0) {
            return Fate::Replaced(versions);
        }
        let successors = self.successors(old, file);
        if successors.is_empty() {
            return Fate::Unknown(DROPPED);
        }
        versions.push(successors);
        Fate::Replaced(versions)
    }

    /// The complete contents that a path has had, in order. An empty file replaces nothing.
    fn versions(&self, path: &str) -> Vec<Vec<Version>> {
        let departed = self.departures.get(path).into_iter().flatten();
        let contents = departed.map(|(.., content)| *content);
        let contents = contents.chain(self.new.get(path).map(|(content, _)| *content));
        let versions = contents.filter(|content| content.len > 0).map(|content| {
            let path = path.to_owned();
            vec![Version { path, content }]
        });
        versions.collect()
    }

    /// The files that take the place of one that is deleted or emptied: a copy of it, or else those
    /// named like it, or else all that were written before, if they were finished and treated alike.
    fn successors(&self, old: &Version, file: FileId) -> Vec<Version> {
        let departure = self.departures.get(&old.path).and_then(|all| all.last());
        let changes = self.changes.get(&file);
        let gone = departure.map(|(at, ..)| *at).or(changes.map(|it| it.last));
        let gone = gone.unwrap_or(0);
        let written = self.new.iter().filter_map(|(path, (content, file))| {
            let changes = self.changes.get(file.as_ref()?)?;
            let (path, content) = (path.clone(), *content);
            (content.len > 0).then_some((Version { path, content }, changes))
        });
        let written: Vec<(Version, &Changes)> = written.collect();
        let select = |is_wanted: &dyn Fn(&Version, &Changes) -> bool| -> Vec<Version> {
            let wanted = written.iter().filter(|(new, how)| is_wanted(new, how));
            wanted.map(|(new, _)| new.clone()).collect()
        };
        // `a.txt.gz` follows `a.txt`, and the other way round; so does `a.md`.
        let stems = |path: &str| {
            [
                Path::new(path).to_owned(),
                Path::new(path).with_extension(""),
            ]
        };
        let ([whole, stem], old_stems) = (stems(&old.path), BTreeSet::from(stems(&old.path)));
        let is_extended =
            |new: &Version| stems(&new.path)[1] == whole || stem == Path::new(&new.path);
        let is_alike = |path: &str| stems(path).iter().any(|it| old_stems.contains(it));
        let is_same_name = |new: &Version| Path::new(&new.path).file_name() == whole.file_name();
        let earlier = written.iter().filter(|(_, how)| how.first < gone);
        let synced: BTreeSet<bool> = earlier.clone().map(|(_, how)| how.is_synced).collect();
        // A store syncs its tables but not its log of messages, and only it knows which it needs.
        let is_unclear = synced.len() > 1 || earlier.clone().any(|(_, how)| gone < how.last);
        let mut copies = select(&|new, _| new.content == old.content);
        copies.sort_by_key(|copy| !is_same_name(copy));
        copies.truncate(1);
        // A conversion in two steps has the data in a file that is gone by the end. A lock file
        // looks the same.
        let mut alike = self.departures.iter().filter(|(path, _)| is_alike(path));
        let is_between = |(at, file, _): &(usize, FileId, Content)| {
            *at > gone && self.changes.get(file).is_some_and(|how| how.first < gone)
        };
        if earlier.count() == 0 && alike.any(|(_, all)| all.iter().any(is_between)) {
            return Vec::new();
        }
        let choices = [
            copies,
            select(&|new, how| is_extended(new) || is_alike(&new.path) && how.first < gone),
            select(&|_, how| how.first < gone && !is_unclear),
            select(&|new, _| is_alike(&new.path)),
        ];
        let mut choices = choices.into_iter();
        choices.find(|files| !files.is_empty()).unwrap_or_default()
    }
}
