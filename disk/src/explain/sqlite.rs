//! Tells which operations are SQLite's, by [its file format](https://www.sqlite.org/fileformat.html).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::finding::{Finding, Kind};
use crate::recording::{FileId, FileNames, Node, Op, Recording};

const MAGIC: &[u8] = b"SQLite format 3\0";
const JOURNAL_HEADER_LEN: usize = 28;
const FRAME_HEADER_LEN: usize = 24;

/// What is known about a failure within the operations on one database.
pub(super) struct SqliteFailure {
    pub database: Arc<str>,
    pub lacks_sync: bool,
    /// A kill fails from one commit to a later one.
    pub is_between_commits: bool,
    pub has_journal: bool,
}

#[derive(Default)]
pub(super) struct Databases {
    /// The database of each event that SQLite has made.
    by_event: BTreeMap<usize, Arc<str>>,
    commits: BTreeSet<usize>,
    journaled: BTreeSet<Arc<str>>,
}

impl Databases {
    pub fn of(recording: &Recording) -> Self {
        let (mut all, page_sizes) = (Databases::default(), page_sizes(recording));
        if page_sizes.is_empty() {
            return all;
        }
        let (mut names, mut ends_commit) = (FileNames::at(recording, 0), BTreeSet::new());
        for (at, event) in recording.events.iter().enumerate() {
            let op = &event.op;
            names.follow(op);
            let path = match (op, op.file()) {
                (Op::Unlink { path }, _) => path.as_str().into(),
                (_, Some(file)) => names.last(file),
                _ => continue,
            };
            let is_log = path.ends_with("-wal");
            let own = path.strip_suffix("-journal").or(path.strip_suffix("-wal"));
            let database: Arc<str> = own.unwrap_or(&path).into();
            let Some(&page_size) = names.get(&database).and_then(|it| page_sizes.get(&it)) else {
                continue;
            };
            let is_commit = match op {
                Op::Write { data, .. } if own.is_none() && data.len() == page_size => false,
                Op::SetLen { len: 1.., .. } if own.is_none() => false,
                // No setting makes SQLite sync the deletion of a log.
                _ if own.is_none() || is_log && matches!(op, Op::Unlink { .. }) => continue,
                // A frame is a header and then a page. That of a commit has the database's size.
                Op::Write { data, file, .. } if is_log => {
                    let is_last = data.len() == FRAME_HEADER_LEN
                        && start(recording, data).is_some_and(|it| it[4..8] != [0; 4]);
                    let is_commit = ends_commit.remove(file);
                    ends_commit.extend(is_last.then_some(*file));
                    is_commit
                }
                Op::Write { data, offset, .. } => (*offset, data.len()) == (0, JOURNAL_HEADER_LEN),
                _ => !is_log && matches!(op, Op::Unlink { .. } | Op::SetLen { len: 0, .. }),
            };
            all.commits.extend(is_commit.then_some(at));
            all.journaled.extend(own.map(|_| database.clone()));
            all.by_event.insert(at, database);
        }
        // A program that only copies a database may write pieces of that size too.
        (all.by_event).retain(|_, it| all.journaled.contains(it) || recording.has_locked(it));
        all
    }

    pub fn have(&self, event: usize) -> bool {
        self.by_event.contains_key(&event)
    }

    /// For each place at which the finding lacks a sync: its database, if the change is SQLite's.
    pub fn of_places(&self, found: &Finding) -> impl Iterator<Item = Option<&str>> {
        let places = found.places.iter();
        places.map(|place| Some(&**self.by_event.get(&place.checked_sub(1)?)?))
    }

    /// `all`: the findings of the same search.
    pub fn failure(&self, found: &Finding, all: &[Finding]) -> Option<SqliteFailure> {
        let lacks_sync = found.kind == Kind::MissingSync;
        let mut events = Vec::from_iter(found.missing.iter().map(|it| it.after));
        events.extend(found.fatal.filter(|_| !lacks_sync && !found.unexplained));
        let database = self.by_event.get(events.first()?)?;
        let is_own = |event: &usize| self.by_event.get(event) == Some(database);
        let is_commit = |event: &usize| is_own(event) && self.commits.contains(event);
        let mut windows = all.iter().filter_map(|it| it.fatal.zip(it.harmless_after));
        (found.one_is_enough || events.iter().all(is_own)).then(|| SqliteFailure {
            database: database.clone(),
            lacks_sync,
            is_between_commits: windows.any(|(first, last)| {
                is_commit(&first) && is_commit(&last) && (first..=last).contains(&events[0])
            }),
            has_journal: self.journaled.contains(database),
        })
    }
}

/// Those of the files that begin like a database.
fn page_sizes(recording: &Recording) -> BTreeMap<FileId, usize> {
    let old = recording.before.iter().filter_map(|it| match &it.node {
        Node::File { file, len, extents } if len % 512 == 0 => {
            Some((*file, &extents.first().filter(|it| it.0 == 0)?.1))
        }
        _ => None,
    });
    let new = recording.events.iter().filter_map(|it| match &it.op {
        Op::Write {
            file, offset, data, ..
        } if *offset == 0 && data.len() % 512 == 0 => Some((*file, data)),
        _ => None,
    });
    let sizes = old.chain(new).filter_map(|(file, data)| {
        let header = start(recording, data).filter(|it| it.starts_with(MAGIC))?;
        // The two bytes are big-endian, and 1 stands for 65,536.
        Some((
            file,
            usize::from(header[16]) << 8 | usize::from(header[17]) << 16,
        ))
    });
    sizes.collect()
}

/// The first bytes of these. If they can't be read, `verify_bytes` fails the search.
fn start(recording: &Recording, data: &Range<usize>) -> Option<[u8; 18]> {
    let first = data.start..data.end.min(data.start + 18);
    recording.bytes(&first).ok()?[..].try_into().ok()
}
