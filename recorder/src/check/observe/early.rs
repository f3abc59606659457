//! Finds signs that the program prints a line before it has saved what the line stands for. The mark
//! at such a line lacks that data, so no crash state is blamed for lacking it too.
//!
//! The rule: an acknowledgement promises all data that has changed since the previous one, and none
//! that changes later. So each change up to the clean exit has to belong to the line that follows it.

use std::collections::BTreeSet;

use afterimage_disk::disk::unverified::{Save, changed_paths, ignored_kind, saves_of_each_kind};

use super::diff::lines_added;
use super::kinds::first_word;
use super::owed::owed_data;
use super::{Moment, Observer};
use crate::check::{Executor, Trouble};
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

/// The first line of a kind that changes files, and never changes the observer's output.
pub fn unshown_kind<'a>(
    observer: &Observer<'a>,
    executor: &Executor<'_>,
) -> Result<Option<&'a str>, Trouble> {
    let marks = &observer.marks;
    let lines = Vec::from_iter(observer.recording.printed());
    let probed = saves_of_each_kind(&lines);
    let saves = Vec::from_iter(probed.iter().map(|&line| {
        let [before, after] =
            [line, line + 1].map(|mark| tmpdir::visible_entries(&marks[mark].disk));
        Save::new(lines[line], &before, &after, marks[line + 1].disk.fork())
    }));
    let ignored = ignored_kind(&saves, |save, files| match files {
        None => Ok(adds_data(observer, probed[save]) == Some(false)),
        Some(files) => executor.shows_same(&saves[save].disk, files),
    })?;
    Ok(ignored.map(|save| saves[save].text))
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
    owed_data(observer)
}

/// Whether the data has changed since the previous line. `None` if that was not observed.
fn adds_data(observer: &Observer<'_>, line: usize) -> Option<bool> {
    Some(observer.marks[line].seen.get()? != observer.marks[line + 1].seen.get()?)
}
