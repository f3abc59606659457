//! `--old-or-new`: each file that was there survives under some name, or what replaces it is
//! complete. No command runs: the contents of files are compared on the simulated disk.
//!
//! That is too much to ask of a file that the program repairs when it starts again. `history` tells
//! such files by how they are written, and the report lists them as left out.

mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use afterimage_disk::disk::{Entry, Kind, SimFs};
use afterimage_disk::lines::printable;
use afterimage_disk::numbers::plural;

use super::Verdict;
use super::message::Failure;
use crate::recording::Recording;
use history::{Fate, History};

/// At most this many files are named for each reason to leave them out.
const NAMED_MAX: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Content {
    len: u64,
    hash: u64,
}

/// A complete file, at the path where the program has put it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Version {
    path: String,
    content: Content,
}

/// What must hold for one of the initial files.
struct Rule {
    old: Version,
    /// It may be gone if all files of one of these sets are there.
    replacements: Vec<Vec<Version>>,
}

pub(crate) struct OldOrNew {
    rules: Vec<Rule>,
    old_contents: BTreeSet<Content>,
    /// How many of the rules are for files that the program changes.
    pub changed: usize,
    /// The files that have no rule, by the reason.
    left_out: BTreeMap<&'static str, Vec<String>>,
}

impl OldOrNew {
    pub fn of(recording: &Recording) -> io::Result<Self> {
        let mut all = OldOrNew {
            rules: Vec::new(),
            old_contents: BTreeSet::new(),
            changed: 0,
            left_out: BTreeMap::new(),
        };
        for (old, fate) in History::of(recording)?.fates() {
            let replacements = match fate {
                Fate::Untouched => Vec::new(),
                Fate::Replaced(replacements) => {
                    all.changed += 1;
                    replacements
                }
                Fate::Unknown(why) => {
                    all.left_out.entry(why).or_default().push(old.path);
                    continue;
                }
            };
            all.old_contents.insert(old.content);
            all.rules.push(Rule { old, replacements });
        }
        Ok(all)
    }

    /// What is not tested, as clauses for the report.
    pub fn left_out(&self) -> Vec<String> {
        if self.changed == 0 && self.left_out.is_empty() {
            let all = "all crash states: the program changes no file that was there before it. \
                       Put its files there with --copy, or test new ones with --observe";
            return vec![all.to_owned()];
        }
        let clauses = self.left_out.iter().map(|(why, paths)| {
            let mut named = paths[..paths.len().min(NAMED_MAX)].join(", ");
            if let more @ 1.. = paths.len().saturating_sub(NAMED_MAX) {
                named += &format!(" and {}", plural(more as u64, "more file"));
            }
            format!("{named}: {why}. To test that, give --observe a command that prints the data")
        });
        clauses.collect()
    }

    pub(super) fn check(&self, disk: &SimFs) -> Verdict {
        let entries = disk.entries();
        let files = files(&entries);
        let is_in_place = |file: &Version| files.get(&*file.path) == Some(&file.content);
        // A file stands in for one other at most: of two with the same bytes, both must survive.
        let mut claimed = BTreeSet::new();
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
        for rule in displaced {
            let is_spare = |file: &Version| spare.get(&file.content).is_some_and(|left| *left > 0);
            let is_there = |file: &Version| is_in_place(file) || is_spare(file);
            let Some(set) = rule.choices().find(|set| set.iter().all(is_there)) else {
                // A report shows only the last line of a message, and a name may have several.
                let loss = printable(&rule.loss(&files)).replace('\n', "\\n");
                return Err(Failure::new(&loss));
            };
            for file in set.iter().filter(|file| !is_in_place(file)) {
                let left = spare.entry(file.content).or_default();
                *left = left.saturating_sub(1);
            }
        }
        Ok(())
    }
}

impl Rule {
    fn choices(&self) -> impl Iterator<Item = &[Version]> {
        let replacements = self.replacements.iter().map(Vec::as_slice);
        std::iter::once(std::slice::from_ref(&self.old)).chain(replacements)
    }

    fn loss(&self, files: &BTreeMap<&str, Content>) -> String {
        let old = &self.old.path;
        let mut new = self.replacements.last().into_iter().flatten();
        let Some(new) = new.find(|new| files.get(&*new.path) != Some(&new.content)) else {
            return format!("the old {old} is lost");
        };
        let state = match files.get(&*new.path) {
            None => "is missing".to_owned(),
            // With the same words for an empty file, one rewrite in place is one finding.
            Some(found) if found.len < new.content.len => {
                format!("has {} of {} bytes", found.len, new.content.len)
            }
            Some(_) => "has wrong bytes".to_owned(),
        };
        if new.path == *old {
            format!("the old {old} is lost, and the new one {state}")
        } else {
            format!("the old {old} is lost, and {} {state}", new.path)
        }
    }
}

/// The regular files, by path.
fn files(entries: &[Entry]) -> BTreeMap<&str, Content> {
    let files = entries.iter().filter_map(|entry| match entry.kind {
        Kind::File { len, hash } => Some((&*entry.path, Content { len, hash })),
        _ => None,
    });
    files.collect()
}
