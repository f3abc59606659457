//! The names of entries, nodes, roles and files as traces show them. File names are short, and
//! without their random parts.

use std::borrow::Cow;
use std::fmt;

use afterimage_host::store::parse_segment_name;
use afterimage_host::{EntryId, Index, NodeId, Role, Term};

/// A log entry, shown as `term/index`. Sorts as Raft compares logs: by term, then by index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct EntryName {
    pub term: Term,
    pub index: Index,
}

impl From<&EntryId> for EntryName {
    fn from(entry: &EntryId) -> Self {
        EntryName {
            term: entry.term,
            index: entry.index,
        }
    }
}

impl fmt::Display for EntryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.term, self.index)
    }
}

/// Lists entries as `term/index`, with consecutive ones of a term as a range: `1/4 2/5..9`.
pub(crate) fn entry_names(entries: impl Iterator<Item = (Term, Index)>) -> String {
    let names = entry_ranges(entries)
        .into_iter()
        .map(|[term, first, last]| {
            if first == last {
                format!("{term}/{first}")
            } else {
                format!("{term}/{first}..{last}")
            }
        });
    names.collect::<Vec<_>>().join(" ")
}

/// Groups consecutive entries of one term into `[term, first index, last index]`.
pub(crate) fn entry_ranges(entries: impl Iterator<Item = (Term, Index)>) -> Vec<[u64; 3]> {
    let mut ranges: Vec<[u64; 3]> = Vec::new();
    for (Term(term), Index(index)) in entries {
        match ranges.last_mut() {
            Some([in_term, _, last]) if *in_term == term && *last + 1 == index => *last = index,
            _ => ranges.push([term, index, index]),
        }
    }
    ranges
}

/// `n1` for node 1, and so on.
pub(crate) fn node_names<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> Vec<String> {
    ids.into_iter().map(|id| format!("n{id}")).collect()
}

pub(crate) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}

pub fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Shortens `log-<base>-<generation>.seg` to `log-1.2` and `snapshot-<random>.tmp` to
/// `snapshot.tmp`. Leaves out the directory.
pub fn short(path: &str) -> Cow<'_, str> {
    let name = file_name(path);
    if let Some(segment) = short_segment(name) {
        return Cow::Owned(segment);
    }
    if let Some((kind, _)) = name.strip_suffix(".tmp").and_then(|n| n.split_once('-')) {
        return Cow::Owned(format!("{kind}.tmp"));
    }
    Cow::Borrowed(name)
}

/// The store's files that always have the same name.
const FIXED_NAMES: [&str; 3] = ["snapshot", "hardstate", "LOCK"];

/// Applies [`short`] to each path of a store's file in `text`. All else, including spacing, stays.
pub(crate) fn short_all(text: &str) -> String {
    let in_word = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let word_ends = rest.find(|c| !in_word(c)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(word_ends);
        let fixed = word
            .rsplit_once('/')
            .is_some_and(|(_, name)| FIXED_NAMES.contains(&name));
        if fixed || word.contains(".seg") || word.contains(".tmp") {
            // A full stop or a dash after a name is not part of it.
            let name = word.trim_end_matches(['.', '-']);
            out.push_str(&short(name));
            out.push_str(&word[name.len()..]);
        } else {
            out.push_str(word);
        }
        let word_begins = after.find(in_word).unwrap_or(after.len());
        let (gap, next) = after.split_at(word_begins);
        out.push_str(gap);
        rest = next;
    }
    out
}

/// Whether this is a temporary file, which the store renames once it is complete.
pub(crate) fn is_temporary(path: &str) -> bool {
    path.ends_with(".tmp")
}

fn short_segment(name: &str) -> Option<String> {
    let (base, generation) = parse_segment_name(name)?;
    Some(format!("log-{base}.{generation}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_not_random() {
        let check = |path: &str, expected: &str| assert_eq!(short(path), expected);
        check(
            "log-00000000000000000017-00000000000000ff.seg",
            "log-17.255",
        );
        check("n1/hardstate", "hardstate");
        check("snapshot-81f3.tmp", "snapshot.tmp");
        check("n1/segment-00ab-1.tmp", "segment.tmp");
        check("LOCK", "LOCK");
        check("log-x-1.seg", "log-x-1.seg");
    }

    #[test]
    fn texts_keep_everything_else() {
        let check = |text: &str, expected: &str| assert_eq!(short_all(text), expected);
        check(
            "lost  .7 rename  n1/snapshot-81f3.tmp -> n1/snapshot",
            "lost  .7 rename  snapshot.tmp -> snapshot",
        );
        check(
            "kept  .5 sector 1  log-00000000000000000001-0000000000000002.seg @624+400",
            "kept  .5 sector 1  log-1.2 @624+400",
        );
        check("opening segment-1.tmp: no.", "opening segment.tmp: no.");
        check("größer · 1/1..3", "größer · 1/1..3");
        check("", "");
    }
}
