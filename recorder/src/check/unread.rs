//! Finds the large files that a program fills while the check does not read them, such as the temporary
//! file of a replacement. They have millions of crash states, which the check can't tell apart, so the
//! crash points among their writes are skipped. All other crash points still lose and tear those writes.
//!
//! A command is tried on the whole file and on its first half. It must open neither, and act alike. Should it
//! open an unfinished version in any state of the search after all, the search is repeated without skipping.
//! That may depend on the loss of another change. So after any other, the file's first write is searched too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{CheckError, CheckRequest, Progress, StateChecker, Verdict};
use afterimage_disk::fs::File;
use afterimage_disk::recording::FileNames;
use afterimage_disk::shard::Shard;

use super::compare::replay;
use super::{Checker, Executor, Trouble};
use crate::originals::named;
use crate::recording::{By, FileId, Node, Op, Recording};

/// A smaller file is searched in a moment.
const BYTES_MIN: usize = 128 << 10;

#[derive(Default)]
pub(crate) struct UnreadWrites {
    /// Each is the number of events before a skipped crash point.
    points: BTreeSet<usize>,
    paths: BTreeSet<Arc<str>>,
    /// Whether [`Limits::unsynced`](crate::Limits::unsynced) takes effect only at skipped crash points.
    pub hides_batches: bool,
}

/// What a program writes to a file before it gives the file another name.
struct Filling {
    /// `None` for a file without a name.
    path: Option<Arc<str>>,
    /// `None` for an initial file.
    creation: Option<usize>,
    events: Vec<usize>,
    bytes: usize,
}

impl UnreadWrites {
    /// Among the events from `first` on.
    pub fn of(checker: &Checker<'_>, recording: &Recording, first: usize) -> Result<Self, Trouble> {
        let mut unread = UnreadWrites::default();
        let mut fillings = fillings(recording, first);
        let executor = checker.oracle.executor();
        fillings.retain(|(file, filling)| {
            filling.bytes >= BYTES_MIN
                && (executor.is_some() || filling.only_adds_a_file(*file, recording))
        });
        // A shard would not learn that the command opens the file in the states of another.
        let is_off = checker.budget.earlier.is_some_and(|it| it.skips_nothing)
            || executor.is_some() && checker.explore.options.shard != Shard::ALL;
        if fillings.is_empty() || is_off {
            return Ok(unread);
        }
        let ends = BTreeSet::from_iter(fillings.iter().map(|(_, filling)| filling.end()));
        let mut at_ends = BTreeMap::new();
        // Only a command needs the files at those ends.
        let batched = if let Some(played) = checker.oracle.played() {
            played.batched.clone()
        } else {
            let played = replay(recording, recording.events.len(), |at, disk| {
                at_ends.extend(ends.contains(&at).then(|| (at, disk.fork())));
            });
            played.map_err(Trouble::Play)?.batched
        };
        for (file, filling) in fillings {
            if let Some((executor, path)) = executor.zip(filling.path.as_deref()) {
                let earlier = recording.events[..filling.end()].iter();
                let lines = earlier.filter(|event| event.op.is_print()).count();
                if !ignores(executor, &at_ends[&filling.end()], lines, path)? {
                    continue;
                }
            }
            let first_write = executor.and(filling.first_write_after_others(file, recording));
            let skipped = filling
                .events
                .iter()
                .filter(|event| Some(**event) != first_write);
            let points = skipped
                .map(|event| event + 1)
                .filter(|at| *at < recording.events.len());
            let mut points = points.peekable();
            if points.peek().is_some() {
                unread.points.extend(points);
                (unread.paths).insert(filling.path.unwrap_or("a file without a name".into()));
            }
        }
        unread.hides_batches = batched.iter().all(|at| unread.points.contains(at));
        Ok(unread)
    }

    pub fn skipped_by<'a>(&'a self, checker: &'a dyn StateChecker) -> impl StateChecker {
        Skipping {
            points: &self.points,
            checker,
        }
    }

    pub fn note(&self) -> Option<String> {
        let paths = Vec::from_iter(self.paths.iter().map(ToString::to_string));
        (!paths.is_empty()).then(|| {
            format!(
                "the power was not cut between the writes to {}, because the check ignores such a file until it is whole",
                named(paths.iter())
            )
        })
    }
}

struct Skipping<'a> {
    points: &'a BTreeSet<usize>,
    checker: &'a dyn StateChecker,
}

impl StateChecker for Skipping<'_> {
    fn skips(&self, events: usize) -> bool {
        self.points.contains(&events)
    }

    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        self.checker.check(request)
    }

    fn acknowledged(&self, events: usize, printed: usize) -> usize {
        self.checker.acknowledged(events, printed)
    }

    fn context(&self, events: usize) -> u64 {
        self.checker.context(events)
    }

    fn go_on(&self, progress: &Progress) -> bool {
        self.checker.go_on(progress)
    }

    fn may_reject_initial_files(&self) -> bool {
        self.checker.may_reject_initial_files()
    }

    fn expect_second_search(&self) {
        self.checker.expect_second_search();
    }
}

impl Filling {
    /// The crash point after its last event.
    fn end(&self) -> usize {
        self.events.last().map_or(0, |last| last + 1)
    }

    /// `None` if the program has changed nothing else before that write.
    fn first_write_after_others(&self, file: FileId, recording: &Recording) -> Option<usize> {
        let is_write = |event: &usize| matches!(recording.events[*event].op, Op::Write { .. });
        let first = self.events.iter().copied().find(is_write)?;
        let mut earlier = recording.events[..first].iter();
        (!earlier.all(|event| is_own(&event.op, file))).then_some(first)
    }

    /// Whether old-or-new accepts each state on the way if it accepts those at the creation: a new file
    /// can stand in for an old one, but does no harm.
    fn only_adds_a_file(&self, file: FileId, recording: &Recording) -> bool {
        let is_old = |path: &str| recording.before.iter().any(|old| old.path == path);
        self.creation.is_some_and(|creation| {
            let mut events = recording.events[creation..self.end()].iter();
            !self.path.as_deref().is_some_and(is_old) && events.all(|event| is_own(&event.op, file))
        })
    }
}

/// Whether it leaves nothing unsynced but changes of this file.
fn is_own(op: &Op, file: FileId) -> bool {
    op.file() == Some(file) || matches!(op, Op::Print { .. } | Op::Mode { .. })
}

/// A crash can undo a rename or a deletion, so only a file that has had a single name is sure to have that one.
fn fillings(recording: &Recording, first: usize) -> Vec<(FileId, Filling)> {
    let filling = |path: Option<&str>, creation| Filling {
        path: path.map(Arc::from),
        creation,
        events: Vec::new(),
        bytes: 0,
    };
    let (mut open, mut ended) = (BTreeMap::new(), Vec::new());
    let mut initial = BTreeSet::new();
    for old in &recording.before {
        match old.node {
            Node::File { file, .. } if initial.insert(file) => {
                open.insert(file, filling(Some(&old.path), None));
            }
            Node::File { file, .. } => drop(open.remove(&file)),
            _ => (),
        }
    }
    let mut names = FileNames::at(recording, 0);
    for (index, event) in recording.events.iter().enumerate() {
        let (mut changed, mut renamed) = (None, [None; 2]);
        match &event.op {
            Op::Create { path, file, .. } => {
                drop(open.insert(*file, filling(Some(path), Some(index))));
            }
            Op::CreateUnnamed { file, .. } => drop(open.insert(*file, filling(None, Some(index)))),
            // Mapped pages are played in any order, so none of them ends a filling.
            Op::Write { by: By::Map, .. } => (),
            Op::Write { file, data, .. } => changed = Some((*file, data.len())),
            Op::SetLen { file, .. } | Op::Allocate { file, .. } | Op::SyncRange { file, .. } => {
                changed = Some((*file, 0));
            }
            Op::Mode { path, .. } => changed = names.get(path).map(|file| (file, 0)),
            Op::Link { file, .. } => renamed[0] = Some(*file),
            Op::Unlink { path } => renamed[0] = names.get(path),
            Op::Rename { from, to } if let Some(file) = names.get(from) => {
                renamed = [Some(file), names.get(to)];
            }
            // It may be a directory.
            Op::Rename { .. } | Op::Exchange { .. } => break,
            _ => (),
        }
        if let Some((file, bytes)) = changed.filter(|_| index >= first)
            && let Some(filling) = open.get_mut(&file)
        {
            filling.events.push(index);
            filling.bytes += bytes;
        }
        let renamed = renamed.into_iter().flatten();
        ended.extend(renamed.filter_map(|file| open.remove_entry(&file)));
        names.follow(&event.op);
    }
    ended.extend(open);
    ended
}

/// Whether the command seems to ignore the file at `path`. If so, the executor watches for the opposite.
fn ignores(
    executor: &Executor<'_>,
    whole: &SimFs,
    lines: usize,
    path: &str,
) -> Result<bool, Trouble> {
    if !executor.has_time() {
        return Ok(false);
    }
    // An observer is not told of the lines, and those of its next run are not in the first recording.
    let lines = lines.min(executor.files.printed.len());
    let on_half = executor.uses(&halved(whole, path).map_err(Trouble::Play)?, lines)?;
    if on_half.read.contains(path) || on_half.seen.verdict.is_err() {
        return Ok(false);
    }
    let on_whole = executor.uses(whole, lines)?;
    let is_ignored = !on_whole.read.contains(path) && on_whole.seen == on_half.seen;
    if is_ignored {
        executor.expect_unread(whole, path);
    }
    Ok(is_ignored)
}

fn halved(disk: &SimFs, path: &str) -> io::Result<SimFs> {
    let copy = disk.fork();
    let file = copy.process().open_file(path.as_ref())?;
    file.set_len(file.len()? / 2)?;
    Ok(copy)
}
