//! The rules for the initial entries that are not regular files.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::explain::{destination, is_within};

use super::super::LINK;
use super::{Content, FILE, History, OldOrNew, Recording, Rule, Untestable, Version, Written};

impl History {
    pub(super) fn add_other_rules(
        &self,
        all: &mut OldOrNew,
        recording: &Recording,
        written: &[Written],
        is_in_cache: &dyn Fn(&str) -> bool,
    ) {
        // An entry that stays has no event that a crash could lose.
        let is_touched =
            |old: &&Version| self.vacated.contains(&old.path) && !is_in_cache(&old.path);
        let touched = self.others.iter().filter(is_touched);
        let (lasting, mut gone): (Vec<_>, Vec<_>) =
            touched.partition(|it| self.new.contains_key(&it.path));
        // Of the entries that go for good, only a link has something to lose: its target.
        gone.retain(|it| it.content.kind == LINK);
        // Links count as moved if there are as many new ones with their target.
        let initial = self.others.iter().chain(self.old.iter().map(|it| &it.0));
        let initial = BTreeSet::from_iter(initial.map(|it| &it.path));
        let made = self.new.iter().filter(|it| !initial.contains(it.0));
        let mut surplus: BTreeMap<Content, isize> = BTreeMap::new();
        for (content, count) in made
            .map(|it| (it.1.0, 1))
            .chain(gone.iter().map(|it| (it.content, -1)))
        {
            *surplus.entry(content).or_default() += count;
        }
        for old in gone.extract_if(.., |it| surplus[&it.content] < 0) {
            let dropped = all.left_out.entry(Untestable::Dropped).or_default();
            dropped.push(old.path.clone());
        }
        for old in lasting.into_iter().chain(gone) {
            all.changed += 1;
            all.rules.push(self.rule_of_other(recording, old, written));
        }
        let is_other = |it: &Content| it.kind != FILE;
        let mut rules = all.rules.iter();
        all.has_other_kinds =
            rules.any(|it| is_other(&it.old.content) || it.saved.iter().any(is_other));
    }

    /// A new link is complete only with the files that were written for it to lead to.
    fn rule_of_other(&self, recording: &Recording, old: &Version, written: &[Written]) -> Rule {
        let saved = self.versions(&old.path);
        let with_files = |&content: &Content| {
            let path = old.path.clone();
            let link = self.links.get(&content);
            let link = link.and_then(|(at, to)| Some((*at, destination(recording, &path, to)?)));
            let files = written.iter().filter(|file| {
                link.as_ref().is_some_and(|(made, top)| {
                    file.events.end < *made && is_within(&file.version.path, top)
                })
            });
            let files = files.map(|file| file.version.clone());
            [Version { path, content }]
                .into_iter()
                .chain(files)
                .collect()
        };
        Rule {
            old: old.clone(),
            replacements: saved.iter().map(with_files).collect(),
            saved,
            earlier: 0,
            moved_in: None,
        }
    }
}
