//! Finds a kind of acknowledgement that a check ignores, although it verifies others.
//!
//! A single save may change nothing that the check can see, and concurrent writers acknowledge out of order. So
//! only a kind counts that occurs again, and that has files of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, Kind, SimFs};

/// So many of the first acknowledgements are examined, and so many of each kind that recurs.
const FIRST_SAVES: usize = 16;
const SAVES_PER_KIND: usize = 8;

/// An acknowledgement.
pub struct Save<'a> {
    pub text: &'a str,
    /// Its [`changed_paths`] since the previous one.
    pub paths: BTreeSet<String>,
    /// The files at that moment.
    pub disk: SimFs,
}

/// The text without its numbers.
pub fn kind_of(text: &str) -> String {
    text.replace(char::is_numeric, "")
}

/// The kinds that recur, each as the indexes of its members. Nobody says where the key of a line begins, so
/// the members of a kind share any number of their first words, apart from numbers.
fn recurring_kinds(texts: &[&str]) -> BTreeSet<Vec<usize>> {
    let words_of = |text: &&str| {
        let words = text
            .split(|letter: char| !letter.is_alphanumeric())
            .map(kind_of);
        Vec::from_iter(words.filter(|word| !word.is_empty()))
    };
    let words = Vec::from_iter(texts.iter().map(words_of));
    let all = Vec::from_iter(0..texts.len());
    let mut kinds = BTreeSet::from_iter(recurring(&all, |line| kind_of(texts[line])));
    let mut to_divide = vec![(all, 0)];
    while let Some((lines, shared_words)) = to_divide.pop() {
        for members in recurring(&lines, |line| words[line].get(shared_words)) {
            kinds.insert(members.clone());
            if shared_words < words[members[0]].len() {
                to_divide.push((members, shared_words + 1));
            }
        }
    }
    kinds.retain(|members| members.len() < texts.len());
    kinds
}

/// The groups of `lines` that have the same name, without those of one line.
fn recurring<N: Ord>(lines: &[usize], name_of: impl Fn(usize) -> N) -> Vec<Vec<usize>> {
    let mut by_name: BTreeMap<N, Vec<usize>> = BTreeMap::new();
    for &line in lines {
        by_name.entry(name_of(line)).or_default().push(line);
    }
    let recurs = |members: &Vec<usize>| members.len() > 1;
    by_name.into_values().filter(recurs).collect()
}

/// The indexes of the acknowledgements to examine. A kind may begin anywhere. Empty if there is only one.
pub fn saves_of_each_kind(texts: &[&str]) -> Vec<usize> {
    let kinds = recurring_kinds(texts);
    let first = 0..if kinds.is_empty() {
        0
    } else {
        texts.len().min(FIRST_SAVES)
    };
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
    let changing = Vec::from_iter((0..saves.len()).filter(|save| !saves[*save].paths.is_empty()));
    let texts = Vec::from_iter(changing.iter().map(|save| saves[*save].text));
    'kinds: for members in recurring_kinds(&texts) {
        let members = Vec::from_iter(members.iter().map(|member| changing[*member]));
        let paths_of = |is_member: bool| {
            let chosen = (changing.iter()).filter(|save| members.contains(save) == is_member);
            BTreeSet::from_iter(chosen.flat_map(|save| &saves[*save].paths))
        };
        let (paths, of_others) = (paths_of(true), paths_of(false));
        if paths.is_subset(&of_others) {
            continue;
        }
        for save in &members {
            if !accepts(*save, None)? {
                continue 'kinds;
            }
        }
        // A compaction also changes shared files and no data, but the check needs what it writes.
        let last = members[members.len() - 1];
        if paths.is_disjoint(&of_others)
            || match without(&saves[last].disk, &(&paths - &of_others)) {
                Some(files) => accepts(last, Some(&files))?,
                None => false,
            }
        {
            return Ok(Some(members[0]));
        }
    }
    Ok(None)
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
