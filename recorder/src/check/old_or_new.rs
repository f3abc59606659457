//! `--old-or-new`: a path that exists before and after the program always holds the old version
//! or a completely saved one, be it a file, a link or a directory. Any other file survives under some name, or what replaces it is
//! complete. No command runs: the contents of files are compared on the simulated disk.
//!
//! That is too much to ask of a file that the program repairs when it starts again. `history` tells
//! such files by how they are written, and the report lists them as left out.

mod history;
mod successors;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use afterimage_disk::disk::{Entry, Kind, SimFs};
use afterimage_disk::explain::Finding;
use afterimage_disk::fs::File;
use afterimage_disk::lines::printable;
use afterimage_disk::numbers::plural;
use xxhash_rust::xxh3::xxh3_64;

use super::compare::Played;
use super::executor::{Cache, Executor};
use super::message::Rejection;
use super::oracle::{Attempt, Caveats, Halt, Oracle};
use super::{Checking, Trouble, Verdict};
use crate::omission::{Omission, Untestable};
use crate::originals::named;
use crate::recording::{Op, Recording};
use crate::tmpdir;
use history::History;
use successors::Written;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Content {
    /// 0 for all but a regular file: the others have no data to lose.
    len: u64,
    hash: u64,
    kind: &'static str,
}

const FILE: &str = "file";
const LINK: &str = "link";

impl Content {
    fn of(kind: &Kind) -> Self {
        let (len, hash, kind) = match kind {
            Kind::File { len, hash } => (*len, *hash, FILE),
            Kind::Symlink { target } => (0, xxh3_64(target.as_bytes()), LINK),
            Kind::Dir => (0, 0, "directory"),
            Kind::Fifo => (0, 0, "FIFO"),
            Kind::Socket => (0, 0, "socket"),
        };
        Content { len, hash, kind }
    }

    /// An empty file is a step on the way.
    fn may_be_complete(self) -> bool {
        self.len > 0 || self.kind != FILE
    }
}

/// A complete file, at the path where the program has put it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Version {
    path: String,
    content: Content,
}

type Files<'a> = BTreeMap<&'a str, Content>;

/// What must hold for one of the initial files.
struct Rule {
    old: Version,
    /// What its path may hold in place of the old content, the final one last. Empty if the path
    /// has no file at the end.
    saved: Vec<Content>,
    /// Its content may be gone if all files of one of these sets are there.
    replacements: Vec<Vec<Version>>,
    /// Or if so many of the written files are, unless this is 0.
    earlier: usize,
    /// Another initial file that the program moves to its path, as in a rotation.
    moved_in: Option<Content>,
}

#[derive(Default)]
pub(crate) struct OldOrNew {
    rules: Vec<Rule>,
    written: Vec<Written>,
    old_contents: BTreeSet<Content>,
    /// The initial entries that are not regular files.
    others: Vec<Version>,
    /// By path: what it held whenever the program was done with a version, in order.
    saved: BTreeMap<String, Vec<Content>>,
    /// Whether a rule is about a change of something other than a regular file.
    has_other_kinds: bool,
    allows_backups: bool,
    has_copies: bool,
    /// How many of the rules are for files that the program changes.
    changed: usize,
    left_out: BTreeMap<Untestable, Vec<String>>,
    /// The files in caches that the program changes.
    ignored: Vec<String>,
    /// What the rules ignore, if the user has not asked for them.
    unaccepted: Vec<Omission>,
    pub(super) played: Option<Played>,
}

impl<'a> Oracle<'a> for OldOrNew {
    fn check(&self, disk: &SimFs, _interval: usize, _cache: Cache) -> Result<Verdict, Halt> {
        let entries = disk.entries();
        let files = files(&entries);
        let harm = self
            .lost(&files, disk)
            .or_else(|| self.out_of_place(&files));
        // A report shows only the last line of a message, and a name may have several.
        let harm = harm.map(|harm| Rejection::new(&printable(&harm).replace('\n', "\\n")));
        Ok(harm.map_or(Ok(()), Err))
    }

    fn interval(&self, _acknowledged: usize, _events: usize) -> usize {
        0
    }

    /// Earlier versions had no such rules, so the verdicts in their checkpoints must not be reused.
    fn context(&self) -> u64 {
        self.has_other_kinds.into()
    }

    fn executor(&self) -> Option<&Executor<'a>> {
        None
    }

    fn begin(&self, _files: &SimFs, _verdict: Attempt<'_>) -> Result<(), Trouble> {
        Ok(())
    }

    fn caveats(&self, _findings: &[Finding]) -> Result<Caveats, Trouble> {
        let mut caveats = Caveats::default();
        for (why, paths) in &self.left_out {
            caveats.left_out.push(Omission::Files(paths.clone(), *why));
        }
        if self.is_vacuous() && self.left_out.is_empty() {
            caveats.left_out.push(if self.has_copies {
                Omission::NoOldFileChanged
            } else {
                Omission::NoOldFiles
            });
        }
        if !self.is_vacuous() {
            caveats.left_out.extend_from_slice(&self.unaccepted);
        }
        if !self.ignored.is_empty() {
            let ignored = named(self.ignored.iter());
            caveats.notes = vec![format!("ignored as caches (--caches): {ignored}")];
        }
        Ok(caveats)
    }

    fn played(&self) -> Option<&Played> {
        self.played.as_ref()
    }

    fn is_vacuous(&self) -> bool {
        self.changed == 0
    }
}

impl OldOrNew {
    pub fn of(recording: &Recording, checking: &Checking) -> io::Result<Self> {
        let is_ignored = |path: &str| checking.is_in_cache(path) || tmpdir::contains(path);
        let (history, played) = History::of(recording)?;
        let new = Vec::from_iter(history.new_files().filter(|it| !is_ignored(it)).cloned());
        let mut all = history.rules(recording, &is_ignored);
        if checking.is_implied {
            let ops = recording.events.iter().map(|event| &event.op);
            if ops.skip_while(|op| op.is_print()).any(Op::is_print) {
                all.unaccepted.push(Omission::IgnoresLines);
            }
            if !new.is_empty() {
                all.unaccepted.push(Omission::IgnoresNewFiles(new));
            }
        }
        all.old_contents = all.rules.iter().map(|rule| rule.old.content).collect();
        all.played = Some(played);
        all.allows_backups = checking.allow_backups;
        all.has_copies = recording.has_copies();
        Ok(all)
    }

    /// Describes a path that holds neither its old file nor a saved one.
    fn out_of_place(&self, files: &Files<'_>) -> Option<String> {
        let is_wrong = |Rule { old, saved, .. }: &&Rule| {
            let found = files.get(&*old.path);
            !saved.is_empty() && !found.is_some_and(|it| *it == old.content || saved.contains(it))
        };
        let rules = self.rules.iter().filter(|_| !self.allows_backups);
        // A file says more than the directory that it is in.
        let Rule { old, .. } = rules
            .filter(is_wrong)
            .min_by_key(|it| it.old.content.len == 0)?;
        let (path, state) = (&old.path, self.state(&old.path, old, files));
        Some(match old.content.len {
            0 => format!("{path} {state}, which --allow-backups accepts here"),
            _ => format!(
                "{path} {state}. The data is under another name, which --allow-backups accepts"
            ),
        })
    }

    /// Describes a file that is under no name, and has no complete replacement.
    fn lost(&self, files: &Files<'_>, disk: &SimFs) -> Option<String> {
        let is_in_place = |file: &Version| files.get(&*file.path) == Some(&file.content);
        // A file stands in for one other at most: of two with the same bytes, both must survive.
        let unmoved = self.others.iter().filter(|it| is_in_place(it));
        let mut claimed = BTreeSet::from_iter(unmoved.map(|it| &*it.path));
        let mut displaced = Vec::new();
        for rule in &self.rules {
            match rule.choices().find(|set| set.iter().all(is_in_place)) {
                Some(set) => {
                    // In a rotation, what replaces one old file is another, which survives by that.
                    let is_own = |file: &&Version| {
                        **file == rule.old || !self.old_contents.contains(&file.content)
                    };
                    claimed.extend(set.iter().filter(is_own).map(|file| &*file.path));
                }
                None => displaced.push(rule),
            }
        }
        let mut spare: BTreeMap<Content, usize> = BTreeMap::new();
        for (_, content) in files.iter().filter(|(path, _)| !claimed.contains(*path)) {
            *spare.entry(*content).or_default() += 1;
        }
        let written = self.written.iter().map(|file| &file.version);
        let complete = written.take_while(|it| is_in_place(it) || spare.contains_key(&it.content));
        let complete = complete.count();
        // The loss of data comes first.
        displaced.sort_by_key(|rule| rule.old.content.len == 0);
        let contents = LazyCell::new(|| BTreeSet::from_iter(files.values()));
        for rule in displaced {
            // The oldest file of a rotation is dropped on purpose, and its successor is complete.
            let is_awaited = !files.contains_key(&*rule.old.path)
                && rule.moved_in.is_some_and(|it| contents.contains(&it));
            if is_awaited || (1..=complete).contains(&rule.earlier) {
                continue;
            }
            let is_spare = |file: &Version| spare.get(&file.content).is_some_and(|left| *left > 0);
            let is_there = |file: &Version| is_in_place(file) || is_spare(file);
            let Some(set) = rule.choices().find(|set| set.iter().all(is_there)) else {
                let earlier = self.written[..rule.earlier].iter().map(|it| &it.version);
                // Of several versions, the one that is partly there is being saved.
                let mut sets = rule.replacements.iter();
                let begun = sets.rfind(|set| set.first().is_some_and(is_in_place));
                let mut new =
                    earlier.chain(begun.or(rule.replacements.last()).into_iter().flatten());
                return Some(self.loss(&rule.old, new.find(|it| !is_there(it)), files, disk));
            };
            for file in set.iter().filter(|file| !is_in_place(file)) {
                let left = spare.entry(file.content).or_default();
                *left = left.saturating_sub(1);
            }
        }
        None
    }

    /// `new`: a replacement of `old` that is not complete.
    fn loss(
        &self,
        old: &Version,
        new: Option<&Version>,
        files: &Files<'_>,
        disk: &SimFs,
    ) -> String {
        let (name, path) = (&old.path, new.map_or(&old.path, |it| &it.path));
        if let Some(more) = appended(disk, old) {
            let more = plural(more, "more byte");
            return format!("{name} has its old bytes and {more}, which is no complete version");
        }
        let state = self.state(path, old, files);
        match new {
            _ if path == name && old.content.len == 0 => format!("{name} {state}"),
            None => format!("the old {name} is lost"),
            Some(_) if path == name => format!("the old {name} is lost, and the new one {state}"),
            Some(_) if old.content.len == 0 => format!("{name} has changed, but {path} {state}"),
            Some(_) => format!("the old {name} is lost, and {path} {state}"),
        }
    }

    /// Says how `path` differs from the versions that the program saves there in place of `old`.
    fn state(&self, path: &str, old: &Version, files: &Files<'_>) -> String {
        let Some(found) = files.get(path) else {
            return "is missing".to_owned();
        };
        let saved = self.saved.get(path).into_iter().flatten();
        let saved = saved.filter(|it| it.kind == FILE);
        // The old version is among them if it was complete when the program removed it.
        let is_new = |it: &&Content| path != old.path || **it != old.content;
        let has_new = saved.clone().any(|it| is_new(&it));
        let lens = BTreeSet::from_iter(saved.filter(|it| !has_new || is_new(it)).map(|it| it.len));
        // With the same words for an empty file, one rewrite in place is one finding.
        match Vec::from_iter(lens)[..] {
            _ if found.kind != FILE => format!("is another {}", found.kind),
            [len] if found.len < len => format!("has {} of {len} bytes", found.len),
            ref lens if lens.is_empty() || lens.contains(&found.len) => {
                "has wrong bytes".to_owned()
            }
            _ => format!(
                "has {}, unlike any saved version",
                plural(found.len, "byte")
            ),
        }
    }
}

/// If the file at the path of `old` has all of its bytes and then more: how many more.
fn appended(disk: &SimFs, old: &Version) -> Option<u64> {
    let content = |disk: &SimFs| Some(Content::of(&disk.entries_at(&old.path).first()?.kind));
    let more = content(disk)?.len.checked_sub(old.content.len)?;
    let copy = disk.fork();
    let file = copy.process().open_file(old.path.as_ref()).ok()?;
    file.set_len(old.content.len).ok()?;
    (old.content.len > 0 && content(&copy)? == old.content).then_some(more)
}

impl Rule {
    fn choices(&self) -> impl Iterator<Item = &[Version]> {
        let replacements = self.replacements.iter().map(Vec::as_slice);
        std::iter::once(std::slice::from_ref(&self.old)).chain(replacements)
    }
}

/// The entries of all kinds, by path.
fn files(entries: &[Entry]) -> Files<'_> {
    let entries = entries.iter().filter(|it| !tmpdir::contains(&it.path));
    entries
        .map(|it| (&*it.path, Content::of(&it.kind)))
        .collect()
}

#[cfg(test)]
mod tests {
    use afterimage_disk::disk::Profile;

    use super::*;
    use crate::recording::{By, Event, Existing, FileId, Node, finished};

    /// Each old file is moved to a backup, and deleted once its successor is written.
    fn conversion(files: u64, successor: &str) -> Recording {
        let mut recording = Recording::default();
        recording.data.push(1);
        for n in 0..files {
            let (old, backup, mode) = (format!("{n}.txt"), format!("{n}.bak"), 0o644);
            let (file, len, extents) = (FileId(n), n + 2, Vec::new());
            let (path, node) = (old.clone(), Node::File { file, len, extents });
            recording.before.push(Existing { path, mode, node });
            let (path, file) = (format!("{n}{successor}"), FileId(files + n));
            let ops = [
                Op::Rename {
                    from: old,
                    to: backup.clone(),
                },
                Op::Create { path, file, mode },
                Op::Write {
                    file,
                    offset: 0,
                    data: 0..1,
                    by: By::Call,
                },
                Op::Unlink { path: backup },
            ];
            recording.events.extend(ops.map(|op| Event {
                op,
                stack: None,
                process: None,
                continues: false,
            }));
        }
        recording
    }

    #[test]
    fn a_checkpoint_from_before_the_rules_for_links_holds_only_without_them() {
        let mut recording = conversion(1, ".txt");
        let context = |it: &Recording| OldOrNew::of(it, &Checking::default()).unwrap().context();
        assert_eq!(context(&recording), 0);
        let (path, target) = ("0.txt".to_owned(), "elsewhere".to_owned());
        recording.events.truncate(2);
        recording.events[1].op = Op::Symlink { path, target };
        assert_ne!(context(&recording), 0);
    }

    /// Listing a file or comparing its name allocates, and allocations can be counted exactly.
    #[test]
    fn the_analysis_and_a_check_take_linear_work() {
        for successor in [".txt", ".txt.gz", "-unrelated"] {
            let [few, many] = [100, 400].map(|files| {
                let recording = conversion(files, successor);
                let end = finished(&recording, Profile::EXT4_ORDERED).unwrap();
                let allocations = allocation_counter::measure(|| {
                    let rules = OldOrNew::of(&recording, &Checking::default()).unwrap();
                    // Nothing is written before the first file goes, so it may have no rule.
                    assert!(rules.changed as u64 >= files - 1);
                    assert!(matches!(rules.check(&end, 0, Cache::Use), Ok(Ok(()))));
                });
                allocations.count_total
            });
            assert!(many < 5 * few, "{successor}: {few}, then {many}");
        }
    }
}
