//! Finds out from a recording what the program does with each initial file, and what replaces it.

mod others;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use afterimage_disk::disk::{Kind, SimFs};

use super::successors::{Candidates, Successors, Written};
use super::{Content, FILE, OldOrNew, Rule, Untestable, Version, files};
use crate::check::compare::{Played, replay};
use crate::recording::{By, FileId, FileNames, Node, Op, Recording};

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
    /// The initial entries that are not regular files.
    others: Vec<Version>,
    /// The event that has made each new link, by the link's target.
    links: BTreeMap<Content, (usize, String)>,
    /// The paths from which such an entry has gone.
    vacated: BTreeSet<String>,
    /// The entries at the end, by path.
    new: BTreeMap<String, (Content, Option<FileId>)>,
    changes: BTreeMap<FileId, Changes>,
    /// What each file had when it was last seen under a name.
    last_contents: BTreeMap<FileId, Content>,
    /// By path: each file that was moved away from it, deleted or replaced, with that event.
    departures: BTreeMap<String, Vec<(usize, FileId)>>,
    /// By path: what it held whenever the program was done with a version, in order.
    saved: BTreeMap<String, Vec<Content>>,
    names: FileNames,
}

impl History {
    pub fn of(recording: &Recording) -> io::Result<(Self, Played)> {
        let mut history = History {
            names: FileNames::at(recording, 0),
            ..History::default()
        };
        let played = replay(recording, recording.events.len(), |at, disk| {
            if at == 0 {
                history.begin(recording, disk);
            }
            match recording.events.get(at) {
                Some(event) => history.follow(at, &event.op, disk),
                None => history.end(disk),
            }
        })?;
        Ok((history, played))
    }

    fn begin(&mut self, recording: &Recording, disk: &SimFs) {
        let entries = disk.entries();
        let contents = files(&entries);
        for old in &recording.before {
            let path = old.path.clone();
            match (&old.node, contents.get(&*path)) {
                (Node::File { file, .. }, Some(&content)) => {
                    self.old.push((Version { path, content }, *file));
                }
                (_, Some(&content)) => self.others.push(Version { path, content }),
                _ => (),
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
            Op::SetLen { file, len } => {
                self.change(at, *file, *len).is_emptied |= *len == 0;
                let path = self.names.last(*file);
                if *len == 0 && self.names.get(&path) == Some(*file) {
                    self.note_saved(&path, disk);
                }
            }
            Op::Allocate { file, offset, .. } => drop(self.change(at, *file, *offset)),
            Op::Sync { file, .. } => {
                if let Some(changes) = self.changes.get_mut(file) {
                    changes.is_synced = true;
                }
            }
            Op::Symlink { target, .. } => {
                let content = Content::of(&Kind::Symlink {
                    target: target.clone(),
                });
                self.links.entry(content).or_insert((at, target.clone()));
            }
            Op::Unlink { path } | Op::RemoveDir { path } => self.depart(at, &[path], disk),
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

    /// Takes the files at this path and below it as complete, and returns them.
    fn note_saved(&mut self, path: &str, disk: &SimFs) -> Vec<(String, Content)> {
        let entries = disk.entries_at(path);
        let files = Vec::from_iter(
            files(&entries)
                .into_iter()
                .map(|(path, it)| (path.to_owned(), it)),
        );
        for (path, content) in files.iter().filter(|it| it.1.may_be_complete()) {
            self.saved.entry(path.clone()).or_default().push(*content);
        }
        files
    }

    fn depart(&mut self, at: usize, paths: &[&String], disk: &SimFs) {
        for top in paths {
            for (path, content) in self.note_saved(top, disk) {
                if let Some(file) = self.names.get(&path) {
                    self.last_contents.insert(file, content);
                    self.departures.entry(path).or_default().push((at, file));
                } else {
                    self.vacated.insert(path);
                }
            }
        }
    }

    fn end(&mut self, disk: &SimFs) {
        for (path, content) in self.note_saved("", disk) {
            let file = self.names.get(&path);
            self.last_contents.extend(file.map(|file| (file, content)));
            self.new.insert(path, (content, file));
        }
    }

    /// The files that the program has made and left at a path that had nothing.
    pub fn new_files(&self) -> impl Iterator<Item = &String> {
        let old_files = BTreeSet::from_iter(self.old.iter().map(|(_, file)| *file));
        let old = self.old.iter().map(|(old, _)| old).chain(&self.others);
        let old_paths = BTreeSet::from_iter(old.map(|old| &old.path));
        self.new.iter().filter_map(move |(path, (content, file))| {
            let is_moved = file.is_some_and(|file| old_files.contains(&file));
            (content.kind == FILE && !is_moved && !old_paths.contains(path)).then_some(path)
        })
    }

    /// The rules for the initial files, except for those in caches.
    pub fn rules(mut self, recording: &Recording, is_in_cache: &dyn Fn(&str) -> bool) -> OldOrNew {
        let mut all = OldOrNew::default();
        let cached = self
            .old
            .iter()
            .filter(|(old, file)| is_in_cache(&old.path) && self.is_touched(old, *file));
        all.ignored = cached.map(|(old, _)| old.path.clone()).collect();
        self.old.retain(|(old, _)| !is_in_cache(&old.path));
        (self.changes).retain(|file, _| !is_in_cache(&self.names.last(*file)));
        let written = self.written();
        let transient = self.departures.iter().flat_map(|(path, all)| {
            let changed = all.iter().map(|(at, file)| (at, self.changes.get(file)));
            changed.filter_map(|(at, changes)| Some((&**path, changes?.first..*at)))
        });
        let (candidates, recovered) = (Candidates::new(&written, transient), self.recovered());
        let kept = BTreeSet::from_iter(self.new.values().filter_map(|(_, file)| *file));
        // An empty file that is deleted, such as a lock, has nothing to lose.
        let matters = |old: &Version| old.content.len > 0 || self.new.contains_key(&old.path);
        for (old, file) in self.old.iter().filter(|(old, _)| matters(old)) {
            let is_touched = self.is_touched(old, *file);
            // `db-wal` goes with `db`.
            let mut starts = (1..=old.path.len()).filter_map(|len| old.path.get(..len));
            let is_appended = self
                .changes
                .get(file)
                .is_some_and(|it| it.only_appends(old));
            let rule = if is_touched && starts.any(|main| recovered.contains(main)) {
                Err(Untestable::Recovered)
            } else if is_appended && kept.contains(file) {
                Err(Untestable::Appended)
            } else {
                self.rule(old, *file, &candidates)
            };
            all.changed += usize::from(is_touched && rule.is_ok());
            match rule {
                Ok(rule) => all.rules.push(rule),
                Err(why) => all.left_out.entry(why).or_default().push(old.path.clone()),
            }
        }
        self.add_other_rules(&mut all, recording, &written, is_in_cache);
        (all.saved, all.others) = (self.saved, self.others);
        OldOrNew { written, ..all }
    }

    /// What the path holds whenever the program is done with a version, the final one last. Empty
    /// if the path does not last.
    fn versions(&self, path: &str) -> Vec<Content> {
        let saved = self.saved.get(path).into_iter().flatten().copied();
        let last = self.new.get(path).map(|(last, _)| saved.chain([*last]));
        last.into_iter().flatten().collect()
    }

    /// The final content of the path, if another file has brought it there without any write.
    fn moved_in(&self, path: &str, old: FileId) -> Option<Content> {
        let (content, new) = *self.new.get(path)?;
        let is_moved = new.is_some_and(|new| new != old && !self.changes.contains_key(&new));
        (is_moved && content.len > 0).then_some(content)
    }

    fn is_touched(&self, old: &Version, file: FileId) -> bool {
        self.departures.contains_key(&old.path) || self.changes.contains_key(&file)
    }

    fn written(&self) -> Vec<Written> {
        let written = self.new.iter().filter_map(|(path, (content, file))| {
            let changes = self.changes.get(file.as_ref()?)?;
            let (path, content) = (path.clone(), *content);
            (content.len > 0).then_some(Written {
                version: Version { path, content },
                events: changes.first..changes.last,
                is_synced: changes.is_synced,
            })
        });
        let mut written = Vec::from_iter(written);
        written.sort_by_key(|file| file.events.start);
        written
    }

    /// The files that are updated like a database: through a memory map, in place and in a certain
    /// order, or after a journal. A mere copy of the old or the new content is no journal.
    fn recovered(&self) -> BTreeSet<&str> {
        let new_of = |old: &Version| self.new.get(&old.path).map(|(content, _)| *content);
        let contents = self.old.iter();
        let contents = contents.flat_map(|(old, _)| [Some(old.content), new_of(old)]);
        let contents: BTreeSet<Content> = contents.flatten().filter(|it| it.len > 0).collect();
        let kept = self.new.values().filter(|(content, _)| content.len > 0);
        let kept: BTreeSet<FileId> = kept.filter_map(|(_, file)| *file).collect();
        let old_files = BTreeMap::from_iter(self.old.iter().map(|(old, file)| (&*old.path, *file)));
        let old_ids = BTreeSet::from_iter(old_files.values());
        // Many programs that rewrite a file in place also write a log or a cache. So only a file
        // that is synced and then discarded counts as the journal of a rewrite.
        let first_change = |file: &FileId, is_of_rewrite: bool| {
            let of = self.changes.get(file)?;
            (!is_of_rewrite || of.is_synced && !kept.contains(file)).then_some(of.first)
        };
        let is_copy = |file| {
            self.last_contents
                .get(file)
                .is_some_and(|it| contents.contains(it))
        };
        let new = self
            .changes
            .keys()
            .filter(|file| !old_ids.contains(file) && !is_copy(file));
        let first_new = [false, true].map(|is_of_rewrite| {
            new.clone()
                .filter_map(|file| first_change(file, is_of_rewrite))
                .min()
        });
        let recovered = self.old.iter().filter(|(old, file)| {
            let Some(changes) = self.changes.get(file) else {
                return false;
            };
            let after = old_files.range(&*old.path..);
            let named_after = after.take_while(|(path, _)| path.starts_with(&old.path));
            let journals = named_after.map(|(_, other)| first_change(other, changes.is_emptied));
            let journals = journals.chain([first_new[usize::from(changes.is_emptied)]]);
            let has_journal = journals.flatten().any(|first| first < changes.first);
            let is_ordered = changes.is_ordered && !changes.is_emptied;
            changes.is_mapped || !changes.only_appends(old) && (has_journal || is_ordered)
        });
        recovered.map(|(old, _)| &*old.path).collect()
    }

    fn rule(
        &self,
        old: &Version,
        file: FileId,
        candidates: &Candidates<'_>,
    ) -> Result<Rule, Untestable> {
        let saved_at = |path: &str| self.saved.get(path).into_iter().flatten().copied();
        let has_data = |path: &str| self.new.get(path).is_some_and(|(new, _)| new.len > 0);
        // The path may get several versions in turn, and so may the one to which the file moves.
        let moved_to = self.names.last(file);
        let has_moved = self.new.contains_key(&*moved_to) && !has_data(&old.path);
        let path = if has_moved && old.content.len > 0 {
            &*moved_to
        } else {
            &*old.path
        };
        // A link keeps none of the data.
        let versions = saved_at(path).filter(|it| it.len > 0 || old.content.len == 0);
        let version = |content| {
            let path = path.to_owned();
            vec![Version { path, content }]
        };
        let mut rule = Rule {
            old: old.clone(),
            saved: self.versions(&old.path),
            replacements: versions.map(version).collect(),
            earlier: 0,
            moved_in: self.moved_in(&old.path, file),
        };
        if old.content.len > 0 && !has_data(path) {
            let departure = self.departures.get(&old.path).and_then(|all| all.last());
            let emptied = self.changes.get(&file).map(|changes| changes.last);
            match candidates.of(old, departure.map(|(at, _)| *at).or(emptied).unwrap_or(0)) {
                Successors::These(files) => rule.replacements.push(files),
                Successors::Earlier(count) => rule.earlier = count,
                // The program has put an entry of another kind in its place.
                Successors::Unclear if rule.saved.last().is_some_and(|it| it.kind != FILE) => {
                    let others = rule.saved.iter().filter(|it| it.kind != FILE);
                    rule.replacements.extend(others.copied().map(version));
                }
                Successors::Unclear => return Err(Untestable::Dropped),
            }
        }
        Ok(rule)
    }
}
