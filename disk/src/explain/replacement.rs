//! Edits a recording into that of a program which replaces its files atomically: it writes a
//! temporary file, syncs it, renames it over the old one, and syncs the directory.

use std::collections::{BTreeMap, BTreeSet};

use super::events::parent;
use super::rewrites::{Rewrite, Rewrites};
use crate::recording::{By, Detail, Event, FileId, FileNames, Op, Recording, Rights};

pub(super) struct Replaced {
    pub recording: Recording,
    /// For each event, that of the original recording which it stands for.
    pub origins: Vec<usize>,
}

/// The first `end` events, with these rewrites made atomic. One without data is never renamed.
pub(super) fn replaced(original: &Recording, rewrites: &Rewrites, end: usize) -> Replaced {
    let mut editor = Editor {
        names: FileNames::at(original, 0),
        rights: original.rights(),
        next_file: original.next_file(),
        successors: BTreeMap::new(),
        temporary: BTreeMap::new(),
    };
    let mut recording = original.until(0);
    let has_details = recording.written().len() < recording.data.len();
    let (mut details, mut origins) = (recording.take_details(), Vec::new());
    let mut later = original.details().skip(details.len()).peekable();
    for (at, event) in original.events[..end].iter().enumerate() {
        let rewrite = rewrites.with_event(at);
        let (mut ops, own) = editor.edit(at, event.op.clone(), rewrite);
        while let Some(mut detail) = later.next_if(|detail| detail.at() <= at + 1) {
            if let Detail::File { file, .. } = &mut detail {
                *file = editor.successor(*file);
            }
            *detail.at_mut() = origins.len() + ops.len() + 1;
            details.extend(own.is_some().then_some(detail));
        }
        ops.extend(own);
        if let Some(rewrite) = rewrite.filter(|it| it.has_data && it.last() == at) {
            ops.extend(editor.commit(&rewrite.path));
        }
        editor.names.follow(&event.op);
        origins.extend(ops.iter().map(|_| at));
        let events = ops.into_iter().map(|op| Event {
            op,
            ..event.clone()
        });
        recording.events.extend(events);
    }
    if has_details {
        recording.set_details(&details);
    }
    Replaced { recording, origins }
}

struct Editor<'a> {
    /// As in the original recording.
    names: FileNames,
    rights: Rights<'a>,
    next_file: FileId,
    /// The file that takes the place of one that was changed in place.
    successors: BTreeMap<FileId, FileId>,
    /// By the path that it is to get: each temporary file and its own path.
    temporary: BTreeMap<String, (FileId, String)>,
}

impl Editor<'_> {
    fn successor(&self, file: FileId) -> FileId {
        self.successors.get(&file).copied().unwrap_or(file)
    }

    fn file_at(&self, path: &str) -> FileId {
        self.successor(self.names.get(path).expect("only files are rewritten"))
    }

    /// The operations to add before this one, and what becomes of it.
    fn edit(&mut self, at: usize, mut op: Op, rewrite: Option<&Rewrite>) -> (Vec<Op>, Option<Op>) {
        let mut added = Vec::new();
        match (&op, rewrite) {
            (Op::Unlink { .. }, Some(_)) => return (added, None),
            (Op::Rename { from, to }, Some(rewrite)) if rewrite.is_renamed_early => {
                let (from, to) = (from.clone(), self.hide(to, self.file_at(from)));
                op = Op::Rename { from, to };
            }
            // The old file stays where it is, so its backup is a second link.
            (Op::Rename { from, to }, Some(rewrite)) if rewrite.first() == at => {
                let (file, to) = (self.file_at(from), to.clone());
                let path = temporary_path(&to, file);
                op = Op::Rename {
                    from: path.clone(),
                    to,
                };
                added.push(Op::Link { file, path });
            }
            (Op::Rename { from, .. }, Some(_)) => added.push(sync(self.file_at(from))),
            (Op::Create { path, file, mode }, Some(_)) => op = self.create(path, *file, *mode),
            (Op::SetLen { file, .. } | Op::Write { file, .. }, Some(it)) if it.first() == at => {
                let mode = self.rights.modes.get(&it.path).copied().unwrap_or(0o644);
                added.push(self.create(&it.path, self.next_file, mode));
                self.successors.insert(*file, self.next_file);
                self.next_file.0 += 1;
            }
            _ => (),
        }
        match &mut op {
            Op::Link { file, .. }
            | Op::Write { file, .. }
            | Op::SetLen { file, .. }
            | Op::Allocate { file, .. }
            | Op::Sync { file, .. }
            | Op::SyncFailed { file }
            | Op::SyncRange { file, .. } => *file = self.successor(*file),
            Op::Mode { path, .. } => {
                if let Some((_, temporary)) = self.temporary.get(path) {
                    path.clone_from(temporary);
                }
            }
            _ => (),
        }
        (added, Some(op))
    }

    fn create(&mut self, target: &str, file: FileId, mode: u32) -> Op {
        let path = self.hide(target, file);
        Op::Create { path, file, mode }
    }

    /// The path of a file until it is renamed to `target`.
    fn hide(&mut self, target: &str, file: FileId) -> String {
        let path = temporary_path(target, file);
        self.temporary
            .insert(target.to_owned(), (file, path.clone()));
        path
    }

    fn commit(&mut self, target: &str) -> Vec<Op> {
        let (to, path) = (target.to_owned(), parent(target).to_owned());
        // There is none if the program has renamed a file of its own.
        let temporary = self.temporary.remove(target);
        let renamed = temporary.map(|(file, from)| [sync(file), Op::Rename { from, to }]);
        renamed
            .into_iter()
            .flatten()
            .chain([Op::SyncDir { path }])
            .collect()
    }
}

fn temporary_path(beside: &str, file: FileId) -> String {
    let path = format!("{}/.afterimage-{}.tmp", parent(beside), file.0);
    path.trim_start_matches('/').to_owned()
}

fn sync(file: FileId) -> Op {
    let data_only = false;
    Op::Sync { file, data_only }
}

/// A run whose call on the path `failed` fails after `at` events, as it goes if the program writes
/// a temporary file and stops there. Also returns the path that it was rewriting, if there was one.
pub fn abandoned_rewrite(
    run: &Recording,
    without_fault: &Recording,
    at: usize,
    failed: &str,
) -> Option<(Recording, String)> {
    let mut cut = run.until(at);
    // The write that has failed may be all that shows a rewrite.
    if let Some(file) = FileNames::at(run, at).get(failed) {
        let (offset, data, by) = (1, 0..0, By::Call);
        let (op, last) = (
            Op::Write {
                file,
                offset,
                data,
                by,
            },
            cut.events.last()?.clone(),
        );
        cut.events.push(Event { op, ..last });
    }
    // Only the run without the fault shows which files the program writes as a whole.
    let mut whole = Rewrites::of(without_fault).all;
    whole.retain(|it| it.has_data && (it.replaces || !it.is_continued));
    let whole = BTreeSet::from_iter(whole.into_iter().map(|it| it.path));
    let mut begun = Rewrites::with_unfinished(&cut).all;
    begun.retain(|rewrite| whole.contains(&rewrite.path));
    // A read of the source may fail too, while the latest file is written.
    let own = begun.iter().rfind(|rewrite| *rewrite.path == *failed);
    let mut rewrite = own.or(begun.last()).filter(|it| !it.is_continued)?.clone();
    rewrite.has_data = false;
    let path = rewrite.path.to_string();
    Some((
        replaced(run, &Rewrites::new(vec![rewrite]), at).recording,
        path,
    ))
}

#[cfg(test)]
mod tests;
