//! Finds signs that the program prints a line before it has saved what the line stands for. The mark
//! at such a line lacks that data, so no crash state is blamed for lacking it too.
//!
//! The rule: an acknowledgement promises all data that has changed since the previous one, and none
//! that changes later. So each change up to the clean exit has to belong to the line that follows it.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::__private::{changed_paths, ignored_kind, kind_of};
use afterimage_disk::recording::quoted;

use super::diff::{added_lines, lines_added};
use super::kinds::{Kinds, first_word};
use super::{Moment, Observer};
use crate::capture::acks::AckTexts;
use crate::check::probe::lines_of_each_kind;
use crate::omission::Omission;
use crate::tmpdir;

/// How many acknowledgements were seen to add nothing to the data: they may come too early.
pub fn idle_lines(observer: &Observer<'_>) -> usize {
    let pairs = observer.marks[..observer.marks.len() - 1].windows(2);
    let is_idle = |pair: &&[Moment]| {
        let before = pair[0].seen.get();
        before.is_some() && before == pair[1].seen.get()
    };
    pairs.filter(is_idle).count()
}

/// The first line of a kind that has files of its own, and never adds to the observer's output.
pub fn unshown_kind<'a>(observer: &Observer<'a>) -> Option<&'a str> {
    let marks = &observer.marks;
    let lines = Vec::from_iter(observer.recording.printed());
    let probed = lines_of_each_kind(&lines);
    let save = |line: &usize| (lines[*line], changed_between(&marks[*line..]));
    let saves = Vec::from_iter(probed.iter().map(save));
    let Ok(ignored) = ignored_kind(&saves, |save| {
        Ok::<_, !>(adds_data(observer, probed[save]) == Some(false))
    });
    Some(saves[ignored?].0)
}

/// The first line that reads like an acknowledgement and follows a change of files, but whose data the
/// observer does not seem to show. A few saves may change nothing, as when a key is deleted twice. But
/// those write to the same files as the others.
pub fn unshown_line<'a>(observer: &Observer<'a>) -> Option<&'a str> {
    let lines = observer.recording.printed().zip(observer.marks.windows(2));
    let observed = lines.filter_map(|(line, marks)| {
        let is_idle = marks[0].seen.get()? == marks[1].seen.get()?;
        Some((line, marks, is_idle))
    });
    let (mut idle, shown): (Vec<_>, Vec<_>) = observed.partition(|(.., is_idle)| *is_idle);
    let words = BTreeSet::from_iter(shown.iter().map(|(line, ..)| first_word(line)));
    idle.retain(|(line, marks, _)| {
        words.contains(&first_word(line)) && !changed_between(marks).is_empty()
    });
    let (first, ..) = idle.first()?;
    if idle.len() >= shown.len() {
        return Some(first);
    }
    let shown_paths = BTreeSet::from_iter(
        shown
            .iter()
            .flat_map(|(_, marks, _)| changed_between(marks)),
    );
    let apart = idle
        .iter()
        .find(|(_, marks, _)| changed_between(marks).is_disjoint(&shown_paths));
    apart.map(|(line, ..)| *line)
}

/// The files that are new or different at the second of two marks.
fn changed_between(marks: &[Moment]) -> BTreeSet<String> {
    let [before, after] = [0, 1].map(|at| tmpdir::visible_entries(&marks[at].disk));
    changed_paths(&before, &after)
}

/// The gap if the clean exit shows data that a kill at the last acknowledgement does not. Lines that
/// only disappear at the exit, such as the name of a lock, count only if an acknowledgement is idle.
pub fn late_data(observer: &Observer<'_>) -> Option<Omission> {
    let [start, .., last, end] = &observer.marks[..] else {
        return None;
    };
    let (at_last, at_end) = (last.seen.get()?, end.seen.get()?);
    if at_last != at_end {
        if start.seen.get()? == observer.marks[1].seen.get()? {
            return Some(Omission::PrintsEarly);
        }
        let may_be_early = lines_added(at_last, at_end) > 0 || idle_lines(observer) > 0;
        if may_be_early && at_last.verdict.is_ok() {
            return Some(Omission::SavesAfterLastLine);
        }
    }
    if has_overdue_line(observer) || is_one_line_ahead(observer) {
        return Some(Omission::SavesAfterLine);
    }
    let are_given = AckTexts::of(observer.recording).are_given();
    let line = unclear_line(observer, are_given)?;
    Some(if are_given {
        Omission::SavesAfterLine
    } else {
        Omission::UnclearLine(quoted(line))
    })
}

/// The first line whose data may as well belong to earlier lines of another kind. `saved`, `saved`,
/// `done` looks just like `working`, `working`, `saved`, so only the user can tell them apart.
fn unclear_line<'a>(observer: &Observer<'a>, are_given: bool) -> Option<&'a str> {
    let lines = Vec::from_iter(observer.recording.printed());
    let of_run = Kinds::of(&lines);
    let kinds = Vec::from_iter(lines.iter().map(|line| of_run.kind(line)));
    let adds_data = |line: usize| adds_data(observer, line);
    let last_change = (0..lines.len()).rfind(|line| adds_data(*line) != Some(false))?;
    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    for kind in &kinds {
        *counts.entry(kind).or_default() += 1;
    }
    // No data follows these lines, so their kinds need not stand for any.
    let trailing = BTreeSet::from_iter(&kinds[last_change + 1..]);
    let mut waiting: BTreeSet<&(usize, &str)> = BTreeSet::new();
    for (line, kind) in kinds.iter().enumerate() {
        match adds_data(line) {
            None => waiting.clear(),
            Some(false) => {
                let is_greeting = counts[kind] == 1 && !are_given;
                waiting.extend((!is_greeting && !trailing.contains(kind)).then_some(kind));
            }
            Some(true) => {
                let is_farewell = line == last_change && {
                    let is_like = |earlier: usize| kinds[earlier] == *kind;
                    // As in `saved alice`, `saved bob`.
                    let are_keys = of_run.has_prefix()
                        && counts.len() == lines.len()
                        && (0..line).all(|earlier| adds_data(earlier) != Some(false));
                    let has_saved = (0..line)
                        .any(|earlier| is_like(earlier) && adds_data(earlier) != Some(false));
                    !((0..line).all(is_like)
                        || has_saved
                        || are_keys
                        || names_its_data(observer, &lines, line))
                };
                if waiting.iter().any(|idle| *idle != kind) || is_farewell && !are_given {
                    return Some(lines[line]);
                }
                waiting.clear();
            }
        }
    }
    None
}

/// Whether each line of new data has a word of this printed line that no earlier one has, such as its key.
fn names_its_data(observer: &Observer<'_>, lines: &[&str], line: usize) -> bool {
    fn words(text: &str) -> impl Iterator<Item = &str> {
        let pieces = text.split(|letter: char| !letter.is_alphanumeric());
        pieces.filter(|word| !word.is_empty())
    }
    let earlier = BTreeSet::from_iter(lines[..line].iter().copied().flat_map(words));
    let own = BTreeSet::from_iter(words(lines[line]).filter(|word| !earlier.contains(word)));
    let [Some(before), Some(after)] = [line, line + 1].map(|mark| observer.marks[mark].seen.get())
    else {
        return false;
    };
    let added = added_lines(before, after);
    let is_named =
        |new: &&[u8]| words(&String::from_utf8_lossy(new)).any(|word| own.contains(word));
    !added.is_empty() && added.iter().all(is_named)
}

/// Whether the data has changed since the previous line. `None` if that was not observed.
fn adds_data(observer: &Observer<'_>, line: usize) -> Option<bool> {
    Some(observer.marks[line].seen.get()? != observer.marks[line + 1].seen.get()?)
}

/// Whether a line reads like an earlier acknowledgement of a save and adds nothing, and its data
/// then seems to arrive: with a line of another kind, such as `closed`, or on top of the next save.
fn has_overdue_line(observer: &Observer<'_>) -> bool {
    let mut saving_kinds = BTreeSet::new();
    let mut idle_kind = None;
    let mut added_max = 0;
    for (line, marks) in observer.recording.printed().zip(observer.marks.windows(2)) {
        let (Some(before), Some(after)) = (marks[0].seen.get(), marks[1].seen.get()) else {
            continue;
        };
        let kind = kind_of(line);
        if before == after {
            idle_kind = idle_kind.or(saving_kinds.get(&kind).cloned());
            continue;
        }
        let added = lines_added(before, after);
        if (idle_kind.take()).is_some_and(|idle| idle != kind || added > added_max) {
            return true;
        }
        added_max = added_max.max(added);
        saving_kinds.insert(kind);
    }
    false
}

/// Whether each save shows only at the line after its own, as in `saved 1`, `saved 2`, `done`: the
/// first line of a kind adds nothing, the second does, and so does the line that follows the last.
fn is_one_line_ahead(observer: &Observer<'_>) -> bool {
    let kinds = Vec::from_iter(observer.recording.printed().map(kind_of));
    let adds_data = |line: usize| adds_data(observer, line);
    let mut first = 0;
    kinds.chunk_by(|one, next| one == next).any(|alike| {
        let (start, next) = (first, first + alike.len());
        first = next;
        alike.len() > 1
            && next < kinds.len()
            && [start, start + 1, next].map(adds_data) == [Some(false), Some(true), Some(true)]
    })
}
