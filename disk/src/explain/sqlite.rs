//! Tells which operations are SQLite's, by [its file format](https://www.sqlite.org/fileformat.html).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::finding::{Finding, FindingKind};
use crate::recording::{FileId, FileNames, Node, Op, Recording};

const MAGIC: &[u8] = b"SQLite format 3\0";
const JOURNAL_HEADER_LEN: usize = 28;
const PAGE_NUMBER_LEN: usize = 4;
const LOG_HEADER_LEN: usize = 32;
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
    /// The recording has more than one, so one may be attached to the connection of another.
    pub are_several: bool,
}

/// An event on a database, its journal or its log. It may also be that of a copy or of a script.
struct Access<'r> {
    event: usize,
    database: Arc<str>,
    program: Option<&'r str>,
    file: FileRole,
    shape: Shape,
    is_commit: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum FileRole {
    Database,
    Journal,
    Log,
}

/// What an operation says about who has made it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Shape {
    /// The few bytes before a page in a journal or a log. Only SQLite writes these by themselves.
    RecordHeader,
    /// A page of the database.
    Page,
    /// A journal or a log is deleted or emptied.
    Reset,
    /// SQLite does not do this.
    Foreign,
    Other,
}

impl Shape {
    fn of(op: &Op, file: FileRole, page_size: usize) -> Self {
        let (offset, len) = match (op, file) {
            (Op::Write { offset, data, .. }, _) => (*offset, data.len()),
            (Op::SetLen { len: 0, .. }, FileRole::Database) => return Shape::Foreign,
            (_, FileRole::Database) => return Shape::Other,
            (Op::Unlink { .. } | Op::SetLen { len: 0, .. }, _) => return Shape::Reset,
            _ => return Shape::Other,
        };
        let frame_len = FRAME_HEADER_LEN + page_size;
        let in_frame = offset.checked_sub(LOG_HEADER_LEN as u64);
        let in_frame = in_frame.map(|offset| (offset % frame_len as u64) as usize);
        match (file, in_frame) {
            (FileRole::Database, _) if len == page_size => Shape::Page,
            (FileRole::Journal, _) if len == PAGE_NUMBER_LEN => Shape::RecordHeader,
            (FileRole::Journal, _) if (offset, len) == (0, JOURNAL_HEADER_LEN) => Shape::Reset,
            (FileRole::Journal, _) if len <= page_size => Shape::Other,
            (FileRole::Log, None) if len <= LOG_HEADER_LEN => Shape::Other,
            (FileRole::Log, Some(0)) if len == FRAME_HEADER_LEN => Shape::RecordHeader,
            // SQLite splits a write where it syncs.
            (FileRole::Log, Some(start)) if start + len <= frame_len => Shape::Other,
            _ => Shape::Foreign,
        }
    }
}

impl Databases {
    pub fn of(recording: &Recording) -> Self {
        let (mut all, page_sizes) = (Databases::default(), page_sizes(recording));
        if page_sizes.is_empty() {
            return all;
        }
        all.are_several = page_sizes.len() > 1;
        let accesses = accesses(recording, &page_sizes);
        let users = users(recording, &accesses);
        // One program may both use SQLite and copy its files. What it does to a file before a foreign
        // write, such as creating it, belongs to that write.
        let mut copied = BTreeSet::new();
        for access in accesses.iter().rev() {
            let op = &recording.events[access.event].op;
            if matches!(op, Op::Write { .. }) {
                copied.remove(&op.file());
                copied.extend((access.shape == Shape::Foreign).then(|| op.file()));
            }
            if copied.contains(&op.file()) || !users.contains(&(&access.database, access.program)) {
                continue;
            }
            let database = &access.database;
            (all.journaled).extend((access.file != FileRole::Database).then(|| database.clone()));
            let is_own = match access.file {
                FileRole::Database => {
                    access.shape == Shape::Page || matches!(op, Op::SetLen { len: 1.., .. })
                }
                // No setting makes SQLite sync the deletion of a log.
                FileRole::Log => !matches!(op, Op::Unlink { .. }),
                FileRole::Journal => true,
            };
            if is_own {
                all.commits.extend(access.is_commit.then_some(access.event));
                all.by_event.insert(access.event, database.clone());
            }
        }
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
        let lacks_sync = found.kind == FindingKind::MissingSync;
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

fn accesses<'r>(recording: &'r Recording, page_sizes: &BTreeMap<FileId, usize>) -> Vec<Access<'r>> {
    let (mut names, mut ends_commit) = (FileNames::at(recording, 0), BTreeSet::new());
    let mut all = Vec::new();
    for (at, event) in recording.events.iter().enumerate() {
        let op = &event.op;
        names.follow(op);
        let path = match (op, op.file()) {
            (Op::Unlink { path }, _) => path.as_str().into(),
            (_, Some(file)) => names.last(file),
            _ => continue,
        };
        let (database, role) = match (path.strip_suffix("-journal"), path.strip_suffix("-wal")) {
            (Some(database), _) => (database, FileRole::Journal),
            (_, Some(database)) => (database, FileRole::Log),
            _ => (&*path, FileRole::Database),
        };
        let Some(&page_size) = names.get(database).and_then(|it| page_sizes.get(&it)) else {
            continue;
        };
        let shape = Shape::of(op, role, page_size);
        let is_commit = match (op, role) {
            // A frame is a header and then a page. That of a commit has the database's size.
            (Op::Write { data, file, .. }, FileRole::Log) => {
                let is_last = shape == Shape::RecordHeader
                    && start(recording, data).is_some_and(|it| it[4..8] != [0; 4]);
                let is_commit = ends_commit.remove(file);
                ends_commit.extend(is_last.then_some(*file));
                is_commit
            }
            _ => role == FileRole::Journal && shape == Shape::Reset,
        };
        all.push(Access {
            event: at,
            database: database.into(),
            program: event.process.as_deref(),
            file: role,
            shape,
            is_commit,
        });
    }
    all
}

/// Each database with the programs that change it through SQLite.
fn users<'a>(
    recording: &Recording,
    accesses: &'a [Access<'a>],
) -> BTreeSet<(&'a Arc<str>, Option<&'a str>)> {
    let mut shapes: BTreeMap<_, BTreeSet<Shape>> = BTreeMap::new();
    let mut with_records = BTreeSet::new();
    for access in accesses {
        let user = (&access.database, access.program);
        shapes.entry(user).or_default().insert(access.shape);
        with_records.extend((access.shape == Shape::RecordHeader).then_some(&access.database));
    }
    shapes.retain(|(database, _), shapes| {
        let has = |shape| shapes.contains(&shape);
        // A copy may be made in pieces of a page too. A rollback or a checkpoint also resets the
        // journal, and SQLite without a journal takes a lock.
        let is_unjournaled = !with_records.contains(database) && recording.has_locked(database);
        has(Shape::RecordHeader)
            || has(Shape::Page) && !has(Shape::Foreign) && (has(Shape::Reset) || is_unjournaled)
    });
    shapes.into_keys().collect()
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
