//! Makes a [`Diagnostic`] of each finding. It states facts of the recording, and a fix only if
//! [`Fixes`] has verified it. Otherwise it names the manual's section on such failures.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::entries::{EntryKind, is_within};
use super::finding::{Finding, FindingKind, Missing};
use super::fixes::{Fixes, Trial};
use super::new_directory::NewDirectory;
use super::patterns::{Edit, Pattern};
use super::remedy::Remedy;
use super::rewrites::Rewrite;
use super::sqlite::Databases;
use super::teller::Teller;
use crate::diagnostic::{Diagnostic, Topic, render_all};
use crate::numbers::plural;
use crate::recording::Origin;
use crate::recording::{Op, Recording, named, role};

/// How many files or source lines a finding names.
const NAMED_MAX: usize = 6;
const ATTACHED: &str = "an attached database has its own setting, PRAGMA NAME.synchronous";

/// All findings of one recording, as text. It has no proof of them, and so states no fix.
pub struct FindingsText<'a> {
    pub recording: &'a Recording,
    pub findings: &'a [Finding],
}

impl fmt::Display for FindingsText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&render_all(
            Fixes::default().diagnostics(self.recording, self.findings),
        ))
    }
}

impl Fixes {
    /// One for each finding, in the same order.
    pub fn diagnostics(&self, recording: &Recording, findings: &[Finding]) -> Vec<Diagnostic> {
        self.diagnostics_with_numbers(recording, findings, &[])
    }

    /// With these numbers for the events, in place of the recording's own.
    pub(crate) fn diagnostics_with_numbers(
        &self,
        recording: &Recording,
        findings: &[Finding],
        numbers: &[Option<u32>],
    ) -> Vec<Diagnostic> {
        let mut teller = Teller::new(recording);
        for (step, number) in teller.outline.steps.iter_mut().zip(numbers) {
            step.number = *number;
        }
        let databases = LazyCell::new(|| Databases::of(recording));
        let known = sqlite_patterns(recording, findings);
        let directories = NewDirectory::all(recording, findings);
        let groups = groups(recording, findings);
        // The findings of a group share a fix.
        let fixed = (0..findings.len()).filter(|index| self.has_fix(&findings[*index]));
        let fixed = fixed.map(|at| match &known[at] {
            Some((_, database)) => Ok(&**database),
            None => groups[at].as_deref().ok_or(at),
        });
        let fixed = BTreeSet::from_iter(fixed).len();
        let diagnostic = |(index, found): (usize, &Finding)| {
            let own = &known[index];
            let (mut it, mut topic) = (teller.facts(found), teller.topic(found));
            if let Some((pattern, path)) = own {
                topic = pattern.topic;
                // Which of SQLite's files was written last says nothing to its user.
                if found.kind != FindingKind::MissingSync {
                    let crash = if found.kill { "a crash" } else { "a power cut" };
                    it.title = format!("{crash} can leave the database {path} partly updated");
                }
                it.note("cause", pattern.cause(path));
                // A report shows only one finding of a group, whose fix must do for all of them.
                let group = findings.iter().zip(&known).filter(|(_, other)| {
                    other
                        .as_ref()
                        .is_some_and(|it| it.0.name == pattern.name && it.1 == *path)
                });
                let group = Vec::from_iter(group.map(|it| it.0));
                let places = group.iter().flat_map(|member| databases.of_places(member));
                let others = BTreeSet::from_iter(places.flatten().filter(|it| *it != &**path));
                let fix = pattern.fix(path) + &teller.likewise(&Vec::from_iter(others));
                let has_fix = self.has_fix(found);
                it.note(if has_fix { "fix" } else { "missing" }, fix);
                if pattern.edit == Edit::AddSyncs && databases.are_several {
                    it.note("note", ATTACHED);
                }
                for member in group {
                    // No setting covers what the program does by itself.
                    if databases.of_places(member).any(|it| it.is_none()) {
                        teller.add_syncs(&mut it, member, has_fix);
                    }
                }
            } else if let Some(directory) = directories.iter().find(|it| it.has(index)) {
                teller.add_syncs_of_directory(&mut it, directory, findings, self.has_fix(found));
            } else if found.kind == FindingKind::MissingSync {
                teller.add_syncs(&mut it, found, self.has_fix(found));
            } else if !self.rewrites_of(found).is_empty() {
                topic = self.add_rewrites(&mut it, &teller, found);
            } else if found.unexplained {
                it.note(
                    "note",
                    "the cause is unknown, and so is whether an fsync helps",
                );
            } else if !found.kill && !teller.is_between_pages(found) {
                it.note(
                    "note",
                    "no fsync helps: it also fails with all earlier changes synced",
                );
            }
            if let Some(remedy) = teller.remedy(found)
                && own.is_none()
                && !self.has_fix(found)
            {
                remedy.add_to(&mut it);
            }
            let is_setting = own.as_ref().is_some_and(|it| it.0.edit == Edit::AddSyncs);
            if let Some(proof) = self
                .proof(fixed, is_setting)
                .filter(|_| self.has_fix(found))
            {
                it.note("verified", proof);
            }
            // Without a line, the program is probably somebody else's, and may have a setting.
            let origin = subject(found).map(|event| Origin::of_event(recording, event));
            let is_settled = self.has_fix(found)
                && origin.is_some_and(Origin::has_line)
                && found.too_early.is_none();
            if !is_settled && !found.unexplained {
                it.note("see", topic);
            }
            it
        };
        findings.iter().enumerate().map(diagnostic).collect()
    }

    fn has_fix(&self, found: &Finding) -> bool {
        let is_replaced =
            matches!(self.replacement, Trial::Passed) && !self.rewrites_of(found).is_empty();
        self.verified.is_some_and(|it| it.profile == found.profile)
            && (found.kind == FindingKind::MissingSync || is_replaced)
    }

    /// `fixed`: how many findings have a fix. They were applied together. `is_setting`: this one
    /// was applied by adding the syncs that a setting stands for.
    fn proof(&self, fixed: usize, is_setting: bool) -> Option<String> {
        let verified = self.verified?;
        let fixes = match fixed {
            ..=1 if is_setting => "the missing syncs".to_owned(),
            _ if is_setting => "the missing syncs and the other fixes".to_owned(),
            ..=1 => "this fix".to_owned(),
            2 => "this and the other fix".to_owned(),
            more => format!("all {more} fixes"),
        };
        let shard = if self.is_shard { " of one shard" } else { "" };
        let states = plural(verified.states, "crash state") + shard;
        let rest = match (verified.has_rest, verified.has_suppressed) {
            (false, false) => return Some(format!("replayed with {fixes}, all {states} pass")),
            (true, false) => "the other failures",
            (false, true) => "the suppressed known failures",
            (true, true) => "the other failures and the suppressed known ones",
        };
        Some(format!(
            "replayed with {fixes}, only {rest} remain in {states}"
        ))
    }

    /// Returns the topic of the rewrite that the finding shows.
    fn add_rewrites(&self, it: &mut Diagnostic, teller: &Teller<'_>, found: &Finding) -> Topic {
        let rewrites = self.rewrites_of(found);
        let all = self.rewritten.as_ref().map(|it| &it.1);
        let shown = all.and_then(|all| all.of_finding(teller.recording, found));
        let shown = shown.unwrap_or(&rewrites[0]);
        let origin = |it: &Rewrite| Origin::of_event(teller.recording, it.first()).describe();
        it.sources.clear();
        for source in [shown].into_iter().chain(rewrites).filter_map(origin) {
            if it.sources.len() < NAMED_MAX && !it.sources.contains(&source) {
                it.sources.push(source);
            }
        }
        // A path is missing for a moment, as in a rotation, but no state with data lost is known.
        if found.kill
            && rewrites
                .iter()
                .all(|it| it.backup.is_some() || it.is_moved_in && it.kind == EntryKind::File)
        {
            (it.rank, it.label) = (2, "crash bug".to_owned());
        }
        for (index, (steps, group)) in by_fix(shown, rewrites).iter().enumerate() {
            let (first, has_fix, mut seen) = (group[0], self.has_fix(found), BTreeSet::new());
            let paths = group.iter().map(|it| &*it.path);
            let others = Vec::from_iter(paths.filter(|path| seen.insert(*path)).skip(1));
            let cause = Pattern::of_rewrite(first).cause(&first.path);
            if !has_fix {
                it.note("note", cause + &teller.likewise(&others));
                continue;
            }
            // A new file is changed with others of its role, but was not shown to be a cause.
            let is_cause = index == 0 || first.replaces;
            it.note(if is_cause { "cause" } else { "note" }, cause);
            let mut fix = steps.replace("{}", &first.path);
            if !others.is_empty() {
                fix += &format!(". Do likewise for {}", teller.list(&others));
            }
            let is_repeated = |it: &&Rewrite| seen.contains(&*it.path);
            if rewrites.iter().filter(is_repeated).count() > seen.len() {
                fix += ". Do so each time";
            }
            it.note("fix", fix);
        }
        let tried = "an atomic replacement";
        match &self.replacement {
            Trial::Passed | Trial::Unfit => (),
            Trial::HardLink { path, other } => it.note(
                "note",
                format!(
                    "{path} and {other} are hard links to one file, so the rewrite changes both"
                ),
            ),
            Trial::Failed => it.note(
                "note",
                format!("{tried} was tried, and the check still fails"),
            ),
            Trial::Stopped => it.note("note", "the search ended before a fix was verified"),
            Trial::Error(why) => it.note("note", format!("{tried} could not be tried: {why}")),
        }
        Pattern::of_rewrite(shown).topic
    }
}

/// For each finding, a key that it shares with the others that have the same cause and fix.
pub fn groups(recording: &Recording, findings: &[Finding]) -> Vec<Option<String>> {
    let directories = NewDirectory::all(recording, findings);
    let known = sqlite_patterns(recording, findings).into_iter().enumerate();
    let keys = known.map(|(index, known)| {
        if let Some((pattern, path)) = known {
            return Some(format!("{}:{path}", pattern.name));
        }
        let directory = directories.iter().find(|directory| directory.has(index))?;
        let profile = findings[index].profile;
        Some(format!("new-directory:{profile}:{}", role(&directory.path)))
    });
    keys.collect()
}

/// For each finding, its pattern and its database.
fn sqlite_patterns(
    recording: &Recording,
    findings: &[Finding],
) -> Vec<Option<(&'static Pattern, Arc<str>)>> {
    let databases = LazyCell::new(|| Databases::of(recording));
    let pattern = |found| {
        let failure = databases.failure(found, findings)?;
        Some((Pattern::of_sqlite(&failure)?, failure.database))
    };
    findings.iter().map(pattern).collect()
}

fn add_sync_note(it: &mut Diagnostic, syncs: String, is_verified: bool) {
    if is_verified {
        it.note("fix", syncs);
    } else {
        it.note("missing", syncs);
        it.note(
            "note",
            "that prevents this crash state; it is not verified for all others",
        );
    }
}

/// The event whose source line a finding shows.
fn subject(found: &Finding) -> Option<usize> {
    found
        .missing
        .first()
        .map(|first| first.after)
        .or(found.fatal)
}

/// The rewrites that each fix is for, beginning with `shown`.
fn by_fix<'r>(shown: &'r Rewrite, all: &'r [Rewrite]) -> Vec<(String, Vec<&'r Rewrite>)> {
    let (mut seen, mut groups) = (BTreeSet::new(), Vec::<(String, Vec<_>)>::new());
    let (old, new): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.replaces);
    for rewrite in [shown].into_iter().chain(old).chain(new) {
        // The fix for a later version of a file also does for its first one.
        if seen.insert(&rewrite.path) || rewrite.replaces {
            let steps = Pattern::steps(rewrite);
            match groups.iter_mut().find(|it| it.0 == steps) {
                Some((_, group)) => group.push(rewrite),
                None => groups.push((steps, vec![rewrite])),
            }
        }
    }
    groups
}

impl Teller<'_> {
    /// Names further files at the end of a sentence.
    fn likewise(&self, paths: &[&str]) -> String {
        if paths.is_empty() {
            return String::new();
        }
        format!("; likewise {}", self.list(paths))
    }

    fn list(&self, paths: &[&str]) -> String {
        let named = paths[..paths.len().min(NAMED_MAX)].join(", ");
        match paths.len().saturating_sub(NAMED_MAX) {
            0 => named,
            more if self.recording.is_of_library() => format!("{named} and {more} more"),
            more => format!("{named} and {more} more (see --json)"),
        }
    }

    fn facts(&self, found: &Finding) -> Diagnostic {
        let is_print = |sync: &Missing| self.recording.events[sync.before].op.is_print();
        // Damage to old data is worse than the loss of the latest change, and a kill is likelier
        // than a power cut.
        let (rank, label) = match found.kind {
            _ if found.unexplained => (5, "crash bug"),
            FindingKind::InPlace => (0, "data loss"),
            FindingKind::MissingSync if found.missing.iter().all(is_print) => (4, "data loss"),
            FindingKind::MissingSync => (1, "data loss"),
            FindingKind::Torn | FindingKind::Logic => (if found.kill { 2 } else { 3 }, "crash bug"),
        };
        let origin = subject(found).map(|event| Origin::of_event(self.recording, event));
        let mut it = Diagnostic {
            rank,
            label: label.to_owned(),
            title: self.title(found),
            sources: Vec::from_iter(origin.and_then(Origin::describe)),
            evidence: self.evidence(found),
            message: found.says.clone(),
            ..Diagnostic::default()
        };
        if found.crash.write_backs().next().is_some() {
            it.note(
                "note",
                "this needs earlier changes to have reached the disk",
            );
        }
        it
    }

    fn add_syncs(&self, it: &mut Diagnostic, found: &Finding, is_verified: bool) {
        add_sync_note(it, self.syncs(found), is_verified);
    }

    fn syncs(&self, found: &Finding) -> String {
        let others = found.other_paths(self.recording, &self.outline);
        let mut syncs = Vec::from_iter(found.missing.iter().map(|missing| self.sync(missing)));
        // An alternative was verified with other paths of its own, which the finding does not have.
        if !others.is_empty() {
            syncs.truncate(found.sync_count());
        }
        let mut text = syncs.join(if found.one_is_enough {
            "; or "
        } else {
            "; and "
        });
        text += &self.likewise(&Vec::from_iter(others.iter().map(|path| named(path))));
        if found.places.len() > found.sync_count() + others.len() {
            text += ", each time";
        }
        text
    }

    /// A report shows only one finding of the directory, whose fix must do for all of them.
    fn add_syncs_of_directory(
        &self,
        it: &mut Diagnostic,
        directory: &NewDirectory,
        findings: &[Finding],
        is_verified: bool,
    ) {
        let path = &directory.path;
        it.note(
            "cause",
            format!("the files of the new directory {path} are not synced"),
        );
        let mut files = Vec::from_iter(directory.files.iter().map(|index| &findings[*index]));
        let mut sentences = Vec::new();
        // The earliest deadline also does for each other file that is complete by then.
        while let Some(first) = (0..files.len()).min_by_key(|at| files[*at].missing[0].before) {
            let deadline = files[first].missing[0].before;
            let is_ready = |found: &Finding| {
                let sync = &found.missing[0];
                sync.after < deadline && self.is_complete_in(path, &sync.path, deadline)
            };
            if is_ready(files[first]) && files.iter().filter(|found| is_ready(found)).count() > 1 {
                let ready = Vec::from_iter(files.extract_if(.., |found| is_ready(found)));
                sentences.push(self.syncs_of_files(path, &ready, deadline));
            } else {
                sentences.push(self.syncs(files.remove(first)));
            }
        }
        let mut text = sentences.join(". Also ") + ". Do so in each such directory";
        for index in &directory.entries {
            text += &format!(". Also {}", self.syncs(&findings[*index]));
        }
        add_sync_note(it, text, is_verified);
    }

    /// One sentence for the syncs of files in `directory` that are complete before `deadline`.
    fn syncs_of_files(&self, directory: &str, files: &[&Finding], deadline: usize) -> String {
        let mut paths = Vec::from_iter(files.iter().map(|found| found.missing[0].path.clone()));
        paths.extend(
            files
                .iter()
                .flat_map(|found| found.other_paths(self.recording, &self.outline)),
        );
        // The same files in the directories of later saves are named once.
        let mut roles = BTreeSet::new();
        paths.retain(|file| roles.insert(role(file)) || is_within(file, directory));
        let paths = paths.iter().map(|file| &**file);
        let (complete, others): (Vec<&str>, Vec<&str>) =
            paths.partition(|file| self.is_complete_in(directory, file, deadline));
        let prefix = format!("{directory}/");
        let names = complete
            .iter()
            .filter_map(|file| file.strip_prefix(&prefix));
        format!(
            "fsync {prefix}{{{}}}, each after its last write and before {}{}",
            Vec::from_iter(names).join(", "),
            self.refer_briefly(deadline),
            self.likewise(&others),
        )
    }

    /// Whether `file` is in `directory`, and the save writes it only before the event `deadline`.
    fn is_complete_in(&self, directory: &str, file: &str, deadline: usize) -> bool {
        is_within(file, directory)
            && (0..deadline).any(|event| self.changes(event, file))
            && !self.is_changed_again(file, deadline)
    }

    /// For a failure that no sync prevents.
    fn remedy(&self, found: &Finding) -> Option<Remedy<'_>> {
        if found.kind == FindingKind::MissingSync || found.unexplained {
            return None;
        }
        let event = found.lost.last().map(|loss| loss.event).or(found.fatal)?;
        let step = &self.outline.steps[event];
        let is_write = matches!(self.recording.events[event].op, Op::Write { .. });
        if found.kind == FindingKind::Torn && is_write && !step.in_place {
            return Some(Remedy::for_torn_append(&step.path));
        }
        Remedy::for_lock(&step.path)
    }

    /// The evidence shows the event with its number and path.
    fn refer_briefly(&self, event: usize) -> String {
        match self.outline.steps[event].number {
            Some(number) => format!("the {} ({number})", self.recording.events[event].op.kind()),
            None => self.refer(event),
        }
    }

    pub(super) fn sync(&self, missing: &Missing) -> String {
        let path = named(&missing.path);
        let call = match missing {
            Missing { dir: true, .. } => format!("fsync the directory \"{path}\""),
            Missing { pages: true, .. } => format!("msync {path}"),
            _ => format!("fsync {path}"),
        };
        format!(
            "{call} after {}, before {}",
            self.refer_briefly(missing.after),
            self.refer_briefly(missing.before)
        )
    }

    pub(super) fn topic(&self, found: &Finding) -> Topic {
        match found.kind {
            FindingKind::MissingSync => Topic::MissingSyncs,
            _ if found.crash.damage().any(|it| it.part.is_garbage()) => Topic::StaleData,
            _ if self.is_between_pages(found) => Topic::MemoryMaps,
            FindingKind::Torn => Topic::TornWrites,
            FindingKind::InPlace => Topic::InPlace,
            FindingKind::Logic => Topic::UnsafeSteps,
        }
    }

    /// Whether one page of a memory map persisted without another.
    fn is_between_pages(&self, found: &Finding) -> bool {
        let page = |event: usize| self.recording.events[event].op.page();
        let fatal = found.fatal.and_then(page);
        let mut lost = found.lost.iter().filter_map(|loss| page(loss.event));
        fatal.is_some_and(|fatal| lost.any(|lost| lost != fatal))
    }
}
