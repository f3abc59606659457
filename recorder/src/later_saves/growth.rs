//! Tells a workload that *starts over* from a store that loses its data at a restart. Both do again what the
//! first run did. But if that run's saves have *added up*, a second run that removes more than they did may have lost data.

use std::collections::BTreeMap;
use std::io;
use std::ops::{ControlFlow, Range};

use afterimage_disk::disk::{Kind, Profile, SimFs};
use xxhash_rust::xxh3::xxh3_64;

use super::rerun::{after_lines, view};
use super::{Stop, reference};
use crate::check::{Checker, NextRun, Trouble};
use crate::faults::moment;
use crate::omission::Omission;
use crate::recording::Recording;
use crate::tmpdir;

const EXTENT_BYTES: usize = 1 << 20;

/// Data in any format. Lines would not do, because a store may keep all its records in one.
#[derive(Default, PartialEq)]
struct Words {
    count: usize,
    /// How often each hash occurs.
    hashes: BTreeMap<(WordKind, u64), usize>,
}

/// The kinds are counted apart, so that a count or a checksum that each save replaces does not excuse a lost record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WordKind {
    /// Decimal or hexadecimal.
    Number,
    Text,
}

impl WordKind {
    const ALL: [WordKind; 2] = [WordKind::Number, WordKind::Text];

    fn of(word: &[u8]) -> Self {
        if word.iter().all(u8::is_ascii_hexdigit) {
            WordKind::Number
        } else {
            WordKind::Text
        }
    }
}

impl Words {
    /// An observer that fails shows no data. `None` if its output was too large to keep.
    fn observed(checker: &Checker<'_>, disk: &SimFs) -> Result<Option<Self>, Stop> {
        let (view, mut words) = (view(checker, disk)?, Words::default());
        match view.text() {
            Some(text) => words.add(text.as_bytes()),
            None if view.is_readable() => return Ok(None),
            None => (),
        }
        Ok(Some(words))
    }

    fn in_files(disk: &SimFs) -> Self {
        let mut words = Words::default();
        for entry in tmpdir::visible_entries(disk) {
            if let Kind::File { .. } = entry.kind {
                let ControlFlow::Continue(()) =
                    disk.extents::<!>(entry.id, EXTENT_BYTES, |_, bytes| {
                        words.add(bytes);
                        ControlFlow::Continue(())
                    });
            }
        }
        words
    }

    fn add(&mut self, bytes: &[u8]) {
        let words = bytes.split(|byte| !byte.is_ascii_alphanumeric());
        for word in words.filter(|word| !word.is_empty()) {
            self.count += 1;
            let key = (WordKind::of(word), xxh3_64(word));
            *self.hashes.entry(key).or_default() += 1;
        }
    }

    /// A save that adds a record may also replace some words, such as a count or a checksum.
    fn add_to(&self, early: &Words) -> bool {
        let gone = WordKind::ALL.map(|kind| self.lacks_of(early, kind));
        self.count > early.count && 2 * gone.iter().sum::<usize>() <= early.count
    }

    /// The number of words of this kind that `earlier` has and `self` lacks.
    fn lacks_of(&self, earlier: &Words, kind: WordKind) -> usize {
        let of_kind = earlier.hashes.range((kind, 0)..=(kind, u64::MAX));
        let ours = |key| self.hashes.get(key).copied().unwrap_or(0);
        of_kind
            .map(|(key, count)| count.saturating_sub(ours(key)))
            .sum()
    }
}

/// Whether the workload starts over in `run`, which follows the clean exit of `first`.
/// A written check shows no data, so the files stand for it.
pub(super) fn starts_over(first: &Recording, run: &NextRun, profile: Profile) -> io::Result<bool> {
    let lines = run.recording.printed_bytes().split_off(run.earlier_lines());
    let first_line = first.events.iter().position(|event| event.op.is_print());
    let Some(first_line) = first_line.filter(|_| lines == first.printed_bytes()) else {
        return Ok(false);
    };
    let words = |at| moment(&run.recording, profile, at).map(|at| Words::in_files(&at.disk));
    let all = words(first.events.len())?;
    Ok(!all.add_to(&words(first_line + 1)?) && all == words(run.recording.events.len())?)
}

/// The gap if `run`, which follows the clean exit, removes more data than the first run, whose saves have added up.
/// The clean restart is the model of all other runs, so no comparison would show that loss. `saving_lines`: the
/// indexes of the first run's lines, from its first save to its last.
pub(super) fn dropped_by_restart(
    checker: &Checker<'_>,
    run: &NextRun,
    saving_lines: Range<usize>,
) -> Result<Option<Omission>, Stop> {
    if saving_lines.is_empty() {
        return Ok(None);
    }
    // A first save adds to an empty directory even if each save replaces the last, so later saves say more.
    let has_one_save = saving_lines.len() == 1;
    let early = saving_lines.start + usize::from(!has_one_save);
    let after = |line| Words::observed(checker, reference(checker, line));
    let Some((early, all)) = after(early)?.zip(after(usize::MAX)?) else {
        return Ok(Some(Omission::RestartUncompared));
    };
    if !all.add_to(&early) {
        return Ok(None);
    }
    // By its exit, the run may have saved as much again. A recovery prints first, so lines count from the end.
    let lines = after_lines(&run.recording).split_off(run.earlier_lines());
    let from_end = run.earlier_lines() - saving_lines.start - 1;
    let first_save = lines.into_iter().nth_back(from_end);
    let exit = (run.recording.events.len(), saving_lines.len());
    for (at, saves) in first_save.map(|at| (at, 1)).into_iter().chain([exit]) {
        let later = moment(&run.recording, checker.explore.options.profile, at);
        let Some(later) = Words::observed(checker, &later.map_err(Trouble::Play)?.disk)? else {
            return Ok(Some(Omission::RestartUncompared));
        };
        let has_not_grown = !has_one_save && later.count == all.count && later != all;
        let mut is_usual = later.count >= all.count
            && (!has_not_grown
                || some_save(checker, &saving_lines, |old, new| new.count <= old.count)?);
        for kind in WordKind::ALL {
            let removed = later.lacks_of(&all, kind).div_ceil(saves);
            is_usual = is_usual
                && some_save(checker, &saving_lines, |old, new| {
                    new.lacks_of(old, kind) >= removed
                })?;
        }
        if !is_usual {
            return Ok(Some(Omission::RestartDrops));
        }
    }
    Ok(None)
}

/// Whether `test` holds for the words before and after some save of the first run.
fn some_save(
    checker: &Checker<'_>,
    saving_lines: &Range<usize>,
    test: impl Fn(&Words, &Words) -> bool,
) -> Result<bool, Stop> {
    let after = |line| Words::observed(checker, reference(checker, line));
    for line in saving_lines.clone() {
        let both = after(line)?.zip(after(line + 1)?);
        if both.is_some_and(|(old, new)| test(&old, &new)) {
            return Ok(true);
        }
    }
    Ok(false)
}
