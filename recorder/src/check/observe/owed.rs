//! Finds data that arrives with one printed line, but may be owed to an earlier one. `saved`, `saved`,
//! `done` looks just like `working`, `working`, `saved`, so only the user can tell such runs apart.
//!
//! The rule: a line that adds no data stays *owed*, unless its kind never stands for data. Data may then
//! arrive only with lines of the same kind, and no more at once than a save usually adds, until one of
//! those lines names its data. The last change may be a flush at the close, so its line must be of a kind
//! that has saved before, or must name its data.
//!
//! A kind of line that only ever hides data which the next change brings back may be a message in the
//! middle of a save.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::recording::quoted;

use super::Observer;
use super::diff::added_lines;
use super::kinds::Kinds;
use crate::capture::acks::AckTexts;
use crate::omission::Omission;

type Kind<'a> = (usize, &'a str);

struct Line<'a> {
    text: &'a str,
    kind: Kind<'a>,
    change: Change<'a>,
    /// The lines of output that are gone.
    removed: Vec<&'a [u8]>,
    /// Each new line of output has a word of this line that no earlier one has, such as its key.
    names_data: bool,
}

/// How the observer's output differs from that at the previous line.
#[derive(PartialEq)]
enum Change<'a> {
    /// The search has ended before it got there.
    Unobserved,
    None,
    /// The new lines of output. A deletion has none.
    Adds(Vec<&'a [u8]>),
}

struct Run<'a> {
    lines: Vec<Line<'a>>,
    kinds: BTreeMap<Kind<'a>, KindUse>,
    last_change: usize,
    /// Whether the user has said which lines are acknowledgements.
    are_given: bool,
    /// Whether all lines begin alike. Their kinds may then be keys, as in `saved alice`, `saved bob`.
    has_prefix: bool,
}

#[derive(Default)]
struct KindUse {
    lines: usize,
    /// Those with which the data may have changed.
    saves: usize,
    last_line: usize,
}

/// The gap at the first line that breaks the rule.
pub fn owed_data(observer: &Observer<'_>) -> Option<Omission> {
    let run = Run::of(observer)?;
    let usual = run.usual_size();
    let mut owed = BTreeSet::new();
    for (index, line) in run.lines.iter().enumerate() {
        let added = match &line.change {
            Change::Unobserved => {
                owed.clear();
                continue;
            }
            Change::None => {
                owed.extend((!run.promises_nothing(index)).then_some(line.kind));
                continue;
            }
            Change::Adds(added) => added,
        };
        let is_batch = owed.contains(&line.kind) && run.follows_idle(index) && added.len() > usual;
        let other = owed.iter().find(|kind| **kind != line.kind);
        if is_batch || other.is_some_and(|kind| run.are_given || run.kinds[kind].saves > 0) {
            return Some(Omission::SavesAfterLine);
        } else if other.is_some() || run.may_be_close(index) {
            return Some(Omission::UnclearLine(quoted(line.text)));
        } else if line.names_data {
            owed.clear();
        }
    }
    run.hiding_line()
        .map(|line| Omission::VanishingData(quoted(line.text)))
}

impl<'a> Run<'a> {
    /// `None` if no line changes the data.
    fn of(observer: &'a Observer<'_>) -> Option<Self> {
        let texts = Vec::from_iter(observer.recording.printed());
        let of_run = Kinds::of(&texts);
        let mut kinds: BTreeMap<Kind<'a>, KindUse> = BTreeMap::new();
        let (mut lines, mut known) = (Vec::new(), BTreeSet::new());
        for (text, marks) in texts.iter().zip(observer.marks.windows(2)) {
            let seen = marks[0].seen.get().zip(marks[1].seen.get());
            let change = match seen {
                Some((before, after)) if before == after => Change::None,
                Some((before, after)) => Change::Adds(added_lines(before, after)),
                None => Change::Unobserved,
            };
            let removed = seen.map_or_default(|(before, after)| added_lines(after, before));
            let own = BTreeSet::from_iter(words(text).filter(|word| known.insert(*word)));
            let is_named = |new: &&[u8]| has_word(new, |word| own.contains(word));
            let names_data = matches!(&change, Change::Adds(added) if !added.is_empty() && added.iter().all(is_named));
            let kind = of_run.kind(text);
            let kind_use = kinds.entry(kind).or_default();
            kind_use.lines += 1;
            kind_use.saves += usize::from(change != Change::None);
            kind_use.last_line = lines.len();
            lines.push(Line {
                text,
                kind,
                change,
                removed,
                names_data,
            });
        }
        Some(Run {
            last_change: lines.iter().rposition(|line| line.change != Change::None)?,
            lines,
            kinds,
            are_given: AckTexts::of(observer.recording).are_given(),
            has_prefix: of_run.has_prefix(),
        })
    }

    /// Whether a line without data is a greeting, or of a kind that also follows all data.
    fn promises_nothing(&self, index: usize) -> bool {
        let kind = self.lines[index].kind;
        let kind_use = &self.kinds[&kind];
        let is_greeting = || {
            let mut later = self.lines[index..].iter().map(|line| &line.change);
            let next = later.find(|change| **change != Change::None);
            let is_key = |new: &&[u8]| words(kind.1).all(|key| has_word(new, |word| word == key));
            let is_saved_next = matches!(next, Some(Change::Adds(new)) if new.iter().any(is_key));
            !(self.are_given || self.has_prefix && is_saved_next)
        };
        kind_use.saves == 0
            && (kind_use.last_line > self.last_change || kind_use.lines == 1 && is_greeting())
    }

    /// The first line of a kind that always hides data for a moment.
    fn hiding_line(&self) -> Option<&Line<'a>> {
        let changes = Vec::from_iter(self.lines.iter().filter(|line| line.change != Change::None));
        let hides = |[line, next]: &&[&Line<'a>; 2]| match (&line.change, &next.change) {
            (Change::Adds(added), Change::Adds(back)) if added.is_empty() => {
                let back = BTreeSet::from_iter(back);
                !line.removed.is_empty() && line.removed.iter().all(|gone| back.contains(gone))
            }
            _ => false,
        };
        let hiding = Vec::from_iter(changes.array_windows().filter(hides).map(|[line, _]| *line));
        let mut counts: BTreeMap<Kind<'a>, usize> = BTreeMap::new();
        for line in &hiding {
            *counts.entry(line.kind).or_default() += 1;
        }
        let always_hides = |line: &&Line<'a>| counts[&line.kind] == self.kinds[&line.kind].saves;
        hiding
            .into_iter()
            .find(always_hides)
            .filter(|_| !self.are_given)
    }

    fn follows_idle(&self, index: usize) -> bool {
        let earlier = self.lines[..index].iter().rev();
        let mut idle = earlier.take_while(|line| line.change == Change::None);
        idle.any(|line| line.kind == self.lines[index].kind)
    }

    /// The most lines of output that a save adds which can't be a batch.
    fn usual_size(&self) -> usize {
        let sizes = (0..self.lines.len()).map(|index| match &self.lines[index].change {
            Change::Adds(added) if !self.follows_idle(index) => added.len(),
            _ => 0,
        });
        sizes.fold(1, usize::max)
    }

    fn may_be_close(&self, index: usize) -> bool {
        let (line, earlier) = (&self.lines[index], &self.lines[..index]);
        index == self.last_change
            && !self.are_given
            && self.kinds[&line.kind].saves == 1
            && earlier.iter().any(|other| other.kind != line.kind)
            && !line.names_data
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let pieces = text.split(|letter: char| !letter.is_alphanumeric());
    pieces.filter(|word| !word.is_empty())
}

fn has_word(output: &[u8], is_wanted: impl Fn(&str) -> bool) -> bool {
    words(&String::from_utf8_lossy(output)).any(is_wanted)
}
