//! Finds a kind of acknowledgement that a check ignores, although it verifies others.
//!
//! A kind is suspect if the check accepts the files from before each of its saves. That alone proves little:
//! a compaction changes no data, and concurrent writers acknowledge out of order. So a suspect kind counts
//! only in one of these cases:
//!
//! | The kind | Further evidence |
//! |---|---|
//! | recurs, shares no file with others, and removes none | none |
//! | recurs, and has files of its own beside shared or removed ones | the check accepts the absence of its own files |
//! | occurs once, and names a file of its own | the same, at the last examined save |
//! | recurs, is a verb, and only appends or removes | the check rejects the earlier files at each save of another verb |

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, Kind, SimFs};

/// So many of the first acknowledgements are examined, and so many of each kind.
const FIRST_SAVES: usize = 16;
const SAVES_PER_KIND: usize = 8;
/// If the lines have more different words than this in one place, those words are keys.
const VERBS_MAX: usize = 6;

/// An acknowledgement, with the changes since the previous one.
pub struct Save<'a> {
    pub text: &'a str,
    written: BTreeSet<String>,
    has_removed: bool,
    /// Each written file is an old one that has grown.
    only_appends: bool,
    /// The files at that moment.
    pub disk: SimFs,
}

impl<'a> Save<'a> {
    /// `disk` has the files at the acknowledgement, and `after` those of its entries that count.
    pub fn new(text: &'a str, before: &[Entry], after: &[Entry], disk: SimFs) -> Self {
        let written = changed_paths(before, after);
        let before = BTreeMap::from_iter(before.iter().map(|old| (&old.path, old)));
        let has_grown = |new: &Entry| {
            before.get(&new.path).is_some_and(|old| {
                let lengths = length(old).zip(length(new));
                old.id == new.id && lengths.is_some_and(|(old, new)| old < new)
            })
        };
        let kept = after.iter().filter(|new| before.contains_key(&new.path));
        Save {
            text,
            has_removed: kept.count() < before.len(),
            only_appends: (after.iter()).all(|new| !written.contains(&new.path) || has_grown(new)),
            written,
            disk,
        }
    }

    /// Such a save is no compaction, which writes data in order to remove other files.
    fn only_appends_or_removes(&self) -> bool {
        self.written.is_empty() || (self.only_appends && !self.has_removed)
    }

    fn names_a_file(&self) -> bool {
        let mut in_paths = self.written.iter().flat_map(|path| words(path));
        in_paths.any(|part| words(self.text).any(|word| word == part))
    }
}

fn length(entry: &Entry) -> Option<u64> {
    match entry.kind {
        Kind::File { len, .. } => Some(len),
        _ => None,
    }
}

/// The text without its numbers.
fn kind_of(text: &str) -> String {
    text.replace(char::is_numeric, "")
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|letter: char| !letter.is_alphanumeric());
    parts.filter(|word| !word.is_empty())
}

/// `user` for `user17`, and nothing for a number or a hash.
fn stem(word: &str) -> &str {
    let stem = word.trim_end_matches(char::is_numeric);
    if stem.contains(char::is_numeric) {
        ""
    } else {
        stem
    }
}

/// Kinds of lines, each as the indexes of its members. Nobody says where the key of a line is, so
/// the members share their text apart from numbers, some first words, or the word in one place.
#[derive(Default)]
struct Kinds {
    all: BTreeSet<Vec<usize>>,
    /// The kinds whose shared word is one of a few in its place.
    verbs: BTreeSet<Vec<usize>>,
}

impl Kinds {
    fn of(texts: &[&str]) -> Kinds {
        let stems = Vec::from_iter(
            texts
                .iter()
                .map(|text| Vec::from_iter(words(text).map(stem))),
        );
        let lines = Vec::from_iter(0..texts.len());
        let mut kinds = Kinds::default();
        let mut groups = grouped(&lines, |line| kind_of(texts[line]));
        let mut long_enough = lines.clone();
        let mut with_same_beginning = vec![lines];
        for place in 0.. {
            long_enough.retain(|line| place < stems[*line].len());
            if long_enough.is_empty() {
                break;
            }
            let word = |line: usize| stems[line].get(place);
            let by_word = grouped(&long_enough, word);
            if (2..=VERBS_MAX).contains(&by_word.len()) {
                kinds.verbs.extend(by_word.iter().cloned());
            }
            let divided = with_same_beginning
                .iter()
                .flat_map(|lines| grouped(lines, word));
            with_same_beginning = divided.filter(|members| members.len() > 1).collect();
            groups.extend(
                by_word
                    .into_iter()
                    .chain(with_same_beginning.iter().cloned()),
            );
        }
        groups.retain(|members| (2..texts.len()).contains(&members.len()));
        kinds.all = groups.into_iter().chain(kinds.verbs.clone()).collect();
        kinds
    }
}

fn grouped<N: Ord>(lines: &[usize], name_of: impl Fn(usize) -> N) -> Vec<Vec<usize>> {
    let mut by_name: BTreeMap<N, Vec<usize>> = BTreeMap::new();
    for &line in lines {
        by_name.entry(name_of(line)).or_default().push(line);
    }
    by_name.into_values().collect()
}

/// The indexes of the acknowledgements to examine. A kind may begin anywhere. Empty if there is only one.
pub fn saves_of_each_kind(texts: &[&str]) -> Vec<usize> {
    let kinds = Kinds::of(texts).all;
    if kinds.is_empty() {
        return Vec::new();
    }
    let first = 0..texts.len().min(FIRST_SAVES);
    let of_kinds = kinds
        .into_iter()
        .flat_map(|members| members.into_iter().take(SAVES_PER_KIND));
    Vec::from_iter(BTreeSet::from_iter(of_kinds.chain(first)))
}

/// The paths that are new or different `after` a save.
pub fn changed_paths(before: &[Entry], after: &[Entry]) -> BTreeSet<String> {
    let before: BTreeMap<&str, &Kind> = before.iter().map(|old| (&*old.path, &old.kind)).collect();
    let changed = after
        .iter()
        .filter(|new| before.get(&*new.path) != Some(&&new.kind));
    changed.map(|new| new.path.clone()).collect()
}

/// Returns the first save of a kind that is always ignored. `accepts` says whether the check, at the save with
/// that index, accepts these files, or for `None` those from before the save.
pub fn ignored_kind<E>(
    saves: &[Save<'_>],
    mut accepts: impl FnMut(usize, Option<&SimFs>) -> Result<bool, E>,
) -> Result<Option<usize>, E> {
    let changes = |save: &usize| saves[*save].has_removed || !saves[*save].written.is_empty();
    let changing = Vec::from_iter((0..saves.len()).filter(changes));
    let kinds = Kinds::of(&Vec::from_iter(
        changing.iter().map(|save| saves[*save].text),
    ));
    let saves_of = |kind: &Vec<usize>| Vec::from_iter(kind.iter().map(|member| changing[*member]));
    let mut writers: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    for (index, save) in saves.iter().enumerate() {
        for path in &save.written {
            writers.entry(path).or_default().push(index);
        }
    }
    for kind in &kinds.all {
        let members = saves_of(kind);
        let paths = BTreeSet::from_iter(members.iter().flat_map(|save| &saves[*save].written));
        let is_member = |save: &usize| members.binary_search(save).is_ok();
        let is_own = |path: &&String| writers[path].iter().all(is_member);
        let own = BTreeSet::from_iter(paths.iter().copied().filter(is_own));
        let is_candidate = match members[..] {
            [only] => !own.is_empty() && saves[only].names_a_file(),
            _ if own.is_empty() => {
                kinds.verbs.contains(kind)
                    && members
                        .iter()
                        .all(|save| saves[*save].only_appends_or_removes())
            }
            _ => true,
        };
        if !is_candidate || !answers_always(true, &members, &mut accepts)? {
            continue;
        }
        let is_ignored = if own.is_empty() {
            let others = kinds.verbs.iter().map(saves_of);
            let mut is_in_order = false;
            for other in others.filter(|other| other.len() > 1) {
                is_in_order = is_in_order || answers_always(false, &other, &mut accepts)?;
            }
            is_in_order
        } else if own == paths
            && members.len() > 1
            && !members.iter().any(|save| saves[*save].has_removed)
        {
            true
        } else {
            // A single line may follow the save of another writer, whose own line comes later.
            let last = match members[..] {
                [_, .., last] => last,
                _ => saves.len() - 1,
            };
            match without(&saves[last].disk, &own) {
                Some(files) => accepts(last, Some(&files))?,
                None => false,
            }
        };
        if is_ignored {
            return Ok(Some(members[0]));
        }
    }
    Ok(None)
}

/// Whether the check gives this answer for the files from before each of these saves.
fn answers_always<E>(
    answer: bool,
    saves: &[usize],
    accepts: &mut impl FnMut(usize, Option<&SimFs>) -> Result<bool, E>,
) -> Result<bool, E> {
    for save in saves {
        if accepts(*save, None)? != answer {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A copy without the files at these paths. `None` if none of them has any bytes.
fn without(disk: &SimFs, paths: &BTreeSet<&String>) -> Option<SimFs> {
    let mut files = disk.entries();
    files.retain(|entry| {
        matches!(entry.kind, Kind::File { len: 1.., .. }) && paths.contains(&entry.path)
    });
    files.first()?;
    let copy = disk.fork();
    let process = copy.boot();
    for file in files {
        let unlinked = process.unlink(file.path.as_ref());
        unlinked.expect("the file is listed, and a copy has no faults");
    }
    Some(copy.fork())
}
