//! Edits a recording into that of a program which makes its rewrites atomic, each with the
//! [`Edit`] of its pattern. [`Pattern::steps`] must tell the user of each thing that is done here.

use std::collections::BTreeMap;

use super::entries::{Entries, EntryId, destination, is_within};
use super::events::parent;
use super::patterns::{Edit, Pattern};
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
        original,
        entries: Entries::initial(original),
        rights: original.rights(),
        next_file: original.next_file(),
        successors: BTreeMap::new(),
        temporary: BTreeMap::new(),
        deferred: BTreeMap::new(),
    };
    let mut recording = original.until(0);
    let mut origins = Vec::new();
    let later = &original.details[recording.details.len()..];
    let mut later = later.iter().cloned().peekable();
    for (at, event) in original.events[..end].iter().enumerate() {
        let rewrite = rewrites.with_event(at);
        let (mut ops, own) = editor.edit(at, event.op.clone(), rewrite);
        while let Some(mut detail) = later.next_if(|detail| detail.at() <= at + 1) {
            match &mut detail {
                Detail::File { file, .. } => *file = editor.successor(*file),
                Detail::Path { path, .. } => editor.redirect(path),
                _ => (),
            }
            *detail.at_mut() = origins.len() + ops.len() + 1;
            recording.details.extend(own.is_some().then_some(detail));
        }
        ops.extend(own);
        editor.entries.follow(&event.op);
        if let Some(rewrite) = rewrite.filter(|it| it.has_data && it.last() == at) {
            ops.extend(editor.commit(&rewrite.path));
        }
        origins.extend(ops.iter().map(|_| at));
        let events = ops.into_iter().map(|op| Event {
            op,
            ..event.clone()
        });
        recording.events.extend(events);
    }
    Replaced { recording, origins }
}

struct Editor<'a> {
    original: &'a Recording,
    /// As in the original recording.
    entries: Entries,
    rights: Rights<'a>,
    next_file: FileId,
    /// The file that takes the place of one that was changed in place.
    successors: BTreeMap<FileId, FileId>,
    /// The temporary name of each new version, by the path that it is to get.
    temporary: BTreeMap<String, String>,
    /// For each path that is to be exchanged: its backup, and what the program does to the old version.
    deferred: BTreeMap<String, (Option<String>, Vec<Op>)>,
}

impl Editor<'_> {
    fn successor(&self, file: FileId) -> FileId {
        self.successors.get(&file).copied().unwrap_or(file)
    }

    /// The operations to add before this one, and what becomes of it.
    fn edit(&mut self, at: usize, mut op: Op, rewrite: Option<&Rewrite>) -> (Vec<Op>, Option<Op>) {
        let mut added = Vec::new();
        let is_kept = rewrite.is_none_or(|it| match Pattern::of_rewrite(it).edit {
            Edit::Exchange => self.prepare_exchange(at, &op, it, &mut added),
            _ => self.prepare_rename(at, &mut op, it, &mut added),
        });
        self.redirect_all(added.iter_mut().chain([&mut op]));
        (added, is_kept.then_some(op))
    }

    /// Returns whether the operation stays where it is. `added` gets those that come before it.
    fn prepare_exchange(&mut self, at: usize, op: &Op, of: &Rewrite, added: &mut Vec<Op>) -> bool {
        self.hide(&of.path, at);
        let mut later = vec![op.clone()];
        match op {
            // After the exchange, the old version has the temporary name.
            _ if of.arrival.is_none_or(|it| at < it) => self.redirect_all(&mut later),
            // The old version must stay whole, so what the new one takes over is linked.
            Op::Rename { from, to } if of.is_take_over(op) => {
                (*added, later) = self.copy_and_delete(from, to);
            }
            _ if of.is_on_backup(op) => (),
            _ => later.clear(),
        }
        let is_kept = later.is_empty();
        let (backup, deferred) = self.deferred.entry(of.path.to_string()).or_default();
        *backup = of.backup.as_deref().map(str::to_owned);
        deferred.append(&mut later);
        is_kept
    }

    /// The operations that copy a tree with hard links, and those that then delete it.
    fn copy_and_delete(&self, from: &str, to: &str) -> (Vec<Op>, Vec<Op>) {
        let entries = &self.entries;
        let others = entries
            .others
            .within(from)
            .map(|(path, it)| (path, entries.made[it].clone()));
        let link = |file| Op::Link {
            file,
            path: String::new(),
        };
        let files = entries
            .files
            .within(from)
            .map(|(path, file)| (path, link(file)));
        let (copy, mut delete): (_, Vec<_>) = others
            .chain(files)
            .map(|(path, mut op)| {
                *op.paths_mut()[0] = format!("{to}{}", &path[from.len()..]);
                let path = path.to_string();
                match op {
                    Op::CreateDir { .. } => (op, Op::RemoveDir { path }),
                    _ => (op, Op::Unlink { path }),
                }
            })
            .unzip();
        delete.reverse();
        (copy, delete)
    }

    /// Like `prepare_exchange`, for a fix that renames.
    fn prepare_rename(
        &mut self,
        at: usize,
        op: &mut Op,
        of: &Rewrite,
        added: &mut Vec<Op>,
    ) -> bool {
        match op {
            Op::Unlink { .. } => return false,
            Op::Rename { .. } if of.is_renamed_early => self.hide(&of.path, at),
            // The old entry stays where it is, so its backup is a second link or a copy.
            Op::Rename { from, to } if of.first() == at => {
                let path = temporary_path(to, at);
                added.push(match of.removed.expect("the rename removes it") {
                    EntryId::File(file) => {
                        let path = path.clone();
                        Op::Link { file, path }
                    }
                    EntryId::Other(made) => {
                        let mut copy = self.entries.made[made].clone();
                        copy.paths_mut()[0].clone_from(&path);
                        copy
                    }
                });
                *from = path;
            }
            Op::Rename { from, .. } => *added = self.syncs(from),
            Op::SetLen { file, .. } | Op::Write { file, .. } if of.first() == at => {
                self.successors.insert(*file, self.next_file);
                self.next_file.0 += 1;
                self.hide(&of.path, at);
                let mode = self.rights.modes.get(&of.path).copied().unwrap_or(0o644);
                let (path, file) = (of.path.to_string(), *file);
                added.push(Op::Create { path, file, mode });
            }
            _ if of.first() == at || of.arrival == Some(at) => self.hide(&of.path, at),
            _ => (),
        }
        true
    }

    /// From now on, operations on `path` go to a temporary name.
    fn hide(&mut self, path: &str, at: usize) {
        (self.temporary.entry(path.to_owned())).or_insert_with(|| temporary_path(path, at));
    }

    fn redirect(&self, path: &mut String) {
        let mut ends = path.match_indices('/').map(|it| it.0).chain([path.len()]);
        if let Some((end, to)) = ends.find_map(|end| Some((end, self.temporary.get(&path[..end])?)))
        {
            path.replace_range(..end, to);
        }
    }

    fn redirect_all<'o>(&self, ops: impl IntoIterator<Item = &'o mut Op>) {
        for op in ops {
            for path in op.paths_mut() {
                self.redirect(path);
            }
            if let Some(file) = op.file_mut() {
                *file = self.successor(*file);
            }
        }
    }

    /// Those that make durable what is at this path and below it, or what a link there leads to.
    fn syncs(&self, path: &str) -> Vec<Op> {
        let (entries, data_only) = (&self.entries, false);
        let linked = entries
            .others
            .get(path)
            .and_then(|it| match &entries.made[it] {
                Op::Symlink { target, .. } => destination(self.original, path, target),
                _ => None,
            });
        let top = linked.as_deref().unwrap_or(path);
        let is_dir = |made: &usize| matches!(entries.made[*made], Op::CreateDir { .. });
        let below = entries.others.within(top).filter(|(_, made)| is_dir(made));
        let above = linked
            .iter()
            .flat_map(|it| it.match_indices('/').map(|(end, _)| &it[..end]));
        let above = above.filter(|dir| entries.others.get(dir).is_some_and(|it| is_dir(&it)));
        let dirs = below
            .map(|it| &**it.0)
            .chain(above)
            .chain(linked.as_ref().map(|_| ""));
        let files = entries.files.within(top);
        let files = files.map(|(_, file)| Op::Sync { file, data_only });
        let dirs = dirs.map(|path| Op::SyncDir {
            path: path.to_owned(),
        });
        files.chain(dirs).collect()
    }

    /// Puts the new version in place.
    fn commit(&mut self, path: &str) -> Vec<Op> {
        let mut ops = Vec::new();
        // There is none if the program has renamed a file of its own.
        if self.temporary.contains_key(path) {
            ops = self.syncs(path);
            self.redirect_all(&mut ops);
        }
        let (temporary, to) = (self.temporary.remove(path), path.to_owned());
        let exchanged = self.deferred.remove(path);
        ops.extend(temporary.map(|from| match exchanged {
            Some(_) => Op::Exchange { a: from, b: to },
            None => Op::Rename { from, to },
        }));
        let path = parent(path).to_owned();
        ops.push(Op::SyncDir { path });
        let (backup, mut deferred) = exchanged.unwrap_or_default();
        self.redirect_all(&mut deferred);
        ops.append(&mut deferred);
        // The old version has just become the new version of its backup.
        if let Some(backup) = backup.filter(|it| self.deferred.contains_key(it)) {
            ops.extend(self.commit(&backup));
        }
        ops
    }
}

fn temporary_path(beside: &str, event: usize) -> String {
    let path = format!("{}/.afterimage-{event}.tmp", parent(beside));
    path.trim_start_matches('/').to_owned()
}

/// A run whose call on the path `failed` fails after `at` events, as it goes if the program writes
/// a temporary file and stops there. Also returns the path that it was rewriting, and that fix.
pub fn abandoned_rewrite(
    run: &Recording,
    without_fault: &Recording,
    at: usize,
    failed: &str,
) -> Option<(Recording, String, String)> {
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
    let whole = BTreeMap::from_iter(whole.iter().map(|it| (&it.path, it)));
    let mut begun = Rewrites::with_unfinished(&cut).all;
    begun.retain(|rewrite| whole.contains_key(&rewrite.path));
    // A read of the source may fail too, while the latest file is written.
    let own = begun
        .iter()
        .rfind(|rewrite| is_within(failed, &rewrite.path));
    let mut rewrite = own.or(begun.last()).filter(|it| !it.is_continued)?.clone();
    rewrite.has_data = false;
    let path = rewrite.path.to_string();
    let fix = Pattern::steps(whole[&rewrite.path]).replace("{}", &path);
    let edited = replaced(run, &Rewrites::new(vec![rewrite]), at);
    Some((edited.recording, path, fix))
}

#[cfg(test)]
mod tests;
