//! Proves that a missing or failed sync has cost a node its data. A proof has three parts, all about
//! one file: the checker misses data of that file, the node relied on an operation that was not
//! durable, and the disk reports that it lost that very operation.

use afterimage_host::{Event, Index, NodeId};

use super::explanation::Cause;
use super::history::{EventIndex, Events, FileNumber, History, appended, power_cut, syncs};
use super::{Note, Tone};
use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord};
use crate::explain::fate::Fate;
use crate::model::trace::names::{EntryName, short};
use crate::model::trace::{Contents, TraceEvent};
use crate::model::walkthrough::{Mistake, Stored};

/// A node's report that some data is durable.
pub(super) struct Acknowledgement {
    node: NodeId,
    /// The data in words, such as `term 5`.
    pub data: String,
    /// The data can't have been written before this event.
    requested_at: EventIndex,
    reported_at: EventIndex,
    stored: Stored,
}

impl Acknowledgement {
    /// The latest hard state, if `found` lacks it.
    pub fn of_lost_hard_state(run: &History, node: NodeId, found: &Contents) -> Option<Self> {
        let found = found.hard_state;
        let (reported_at, durable) = run.latest(node, run.failed_at, |event| match event {
            TraceEvent::Engine(Event::HardStateDurable { hard_state }) => Some(*hard_state),
            _ => None,
        })?;
        let is_vote_kept = durable.vote.is_none() || durable.vote == found.vote;
        if found.term > durable.term || (found.term == durable.term && is_vote_kept) {
            return None;
        }
        // `run` lacks `HardStateSubmitted`. So look for the write after the previous report or open.
        let previous_at = run.events_of(node, 0..reported_at).last_that(|event| {
            matches!(
                event,
                TraceEvent::Engine(Event::HardStateDurable { .. }) | TraceEvent::Up(_)
            )
        });
        Some(Acknowledgement {
            node,
            data: match durable.vote {
                Some(vote) => format!("the vote for n{vote} in term {}", durable.term),
                None => format!("term {}", durable.term),
            },
            requested_at: previous_at.unwrap_or(0),
            reported_at,
            stored: Stored::HardState,
        })
    }

    /// The latest snapshot, if `found` lacks it.
    pub fn of_lost_snapshot(run: &History, node: NodeId, found: &Contents) -> Option<Self> {
        Self::of_snapshot_after(run, node, found.snapshot_index())
    }

    /// The latest snapshot, if it ends after this index.
    pub fn of_snapshot_after(run: &History, node: NodeId, index: Index) -> Option<Self> {
        let (reported_at, meta) = run.latest(node, run.failed_at, |event| match event {
            TraceEvent::Engine(
                Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. },
            ) => Some(meta),
            _ => None,
        })?;
        (index < meta.last_index).then(|| Acknowledgement {
            node,
            data: format!("the snapshot up to {}/{}", meta.last_term, meta.last_index),
            requested_at: 0,
            reported_at,
            stored: Stored::Snapshot,
        })
    }

    pub fn of_entry(run: &History, node: NodeId, entry: EntryName) -> Option<Self> {
        Some(Acknowledgement {
            node,
            data: format!("entry {entry}"),
            requested_at: run.last_append(entry, node, run.failed_at)?,
            reported_at: run.durable_at(entry, node, run.failed_at)?,
            stored: Stored::Entry(entry.index),
        })
    }

    pub fn note(&self, run: &History) -> Note {
        let Acknowledgement { node, data, .. } = self;
        let text = match run.event(self.reported_at) {
            TraceEvent::Up(_) => format!("n{node} opens again, and counts {data} as durable."),
            _ => format!("n{node} reports {data} as durable."),
        };
        Note::new(self.reported_at, Tone::Promise, text)
    }

    /// The file that held the data when it was acknowledged.
    pub fn file<'a>(&self, run: &'a History<'a>) -> Option<TracedFile<'a>> {
        let find = |fits: &dyn Fn(&OpRecord) -> bool| {
            TracedFile::last_named(run, self.node, self.until(run), fits)
        };
        let Some(layout) = run.insight.layout else {
            // Its names mean nothing to us, so the file is known only if no other was written.
            let operations = run.operations(self.node, self.requested_at..self.until(run));
            let mut written = operations
                .filter(|(_, op)| op.kind == OpKind::Write)
                .map(|(_, op)| op.file);
            let only = written
                .next()
                .filter(|first| written.all(|file| file == *first))?;
            return find(&|op| op.file == only);
        };
        find(&|op| {
            let name = new_path(op).rsplit('/').next().unwrap_or_default();
            (layout.may_hold)(name, self.stored)
        })
    }

    /// The end of the events that may precede the report. File operations can be recorded after
    /// the other events of their instant.
    fn until(&self, run: &History) -> EventIndex {
        let is_later = |at: &EventIndex| run.time_us(*at) > run.time_us(self.reported_at);
        (self.reported_at..run.failed_at)
            .find(is_later)
            .unwrap_or(run.failed_at)
    }

    pub fn cause_of_loss(&self, run: &History) -> Option<Cause> {
        let file = self.file(run)?;
        self.unsynced_data(&file)
            .or_else(|| self.unsynced_name(&file))
    }

    /// The trace has no bytes, so each write that may have carried the data must be unsynced.
    fn unsynced_data(&self, file: &TracedFile) -> Option<Cause> {
        let (node, name) = (self.node, file.name());
        let until = self.until(file.run);
        let mut writes = file.writes(self.requested_at, until);
        if let (Stored::Entry(_), Some(layout)) = (self.stored, file.run.insight.layout) {
            let is_header = |op: &OpRecord| op.offset + op.len <= layout.log_header_bytes;
            writes
                .retain(|at| !matches!(file.run.event(*at), TraceEvent::Disk(op) if is_header(op)));
        }
        let first_at = *writes.first()?;
        let mut report = self.note(file.run);
        report.tone = Tone::Mistake;
        let write_note = |at| {
            Note::new(at, Tone::Plain, format!("n{node} writes to `{name}`."))
                .related_to([self.requested_at])
        };
        let failed_sync = |at| {
            file.next_sync(at, until)
                .filter(|(_, op)| op.outcome == OpOutcome::Injected(FaultKind::Eio))
        };
        if writes.iter().all(|at| failed_sync(*at).is_some()) {
            let (failed_at, _) = failed_sync(first_at)?;
            report.text += " It has not written the data again since the sync failed.";
            return Some(Cause {
                reason: format!(
                    "A sync of `{name}` had failed, and the data had not been written again."
                ),
                mistake: Some(Mistake::TrustsFailedSync),
                notes: vec![
                    write_note(first_at),
                    report.related_to([first_at, failed_at]),
                ],
            });
        }
        if file.next_sync(first_at, until).is_some() {
            return None;
        }
        let lost_at = writes
            .into_iter()
            .find(|at| file.undone_at(*at) > Some(self.reported_at))?;
        report.text += " That write was not synced.";
        Some(Cause {
            reason: format!("It was only in the cache: `{name}` had not been synced."),
            mistake: match file.run.event(self.reported_at) {
                // An open may skip the sync because an earlier process has left it wrong information.
                TraceEvent::Up(_) => None,
                _ => Some(Mistake::UnsyncedData),
            },
            notes: vec![write_note(lost_at), report.related_to([lost_at])],
        })
    }

    fn unsynced_name(&self, file: &TracedFile) -> Option<Cause> {
        file.undone_at(file.named_at)
            .filter(|cut_at| *cut_at > self.reported_at)?;
        let mut since = file
            .run
            .operations(self.node, file.named_at..self.until(file.run));
        // If a sync was tried, the mistake is not that it is missing.
        if since.any(|(_, op)| op.kind == OpKind::SyncDir) {
            return None;
        }
        let name = file.name();
        let text = format!(
            "`{name}` gets its name, and n{} does not sync the directory.",
            self.node
        );
        Some(Cause {
            reason: format!("The directory had not been synced after `{name}` got its name."),
            mistake: Some(Mistake::UnsyncedName),
            notes: vec![Note::new(file.named_at, Tone::Mistake, text)],
        })
    }
}

/// One file of a node, through all of its names.
pub(super) struct TracedFile<'a> {
    run: &'a History<'a>,
    node: NodeId,
    number: FileNumber,
    /// A number can be used again, so earlier operations are those of another file.
    created_at: EventIndex,
    named_at: EventIndex,
    naming: &'a OpRecord,
    /// Its operations are followed up to this event.
    end: EventIndex,
}

impl<'a> TracedFile<'a> {
    /// The last file that got this path before the event `end`. `None` if a power cut has undone that.
    pub fn at_path(
        run: &'a History<'a>,
        node: NodeId,
        path: &str,
        end: EventIndex,
    ) -> Option<Self> {
        Self::last_named(run, node, end, &|op| new_path(op) == path)
            .filter(|file| file.undone_at(file.named_at).is_none())
            .map(|file| TracedFile { end, ..file })
    }

    fn last_named(
        run: &'a History<'a>,
        node: NodeId,
        before: EventIndex,
        fits: &dyn Fn(&OpRecord) -> bool,
    ) -> Option<Self> {
        let (named_at, naming) = run.operations(node, 0..before).rfind(|(_, op)| {
            matches!(op.kind, OpKind::Create | OpKind::Rename)
                && op.outcome == OpOutcome::Ok
                && fits(op)
        })?;
        let earlier = run.operations(node, 0..named_at + 1);
        Some(TracedFile {
            run,
            node,
            number: naming.file?,
            created_at: earlier
                .last_that(|op| op.kind == OpKind::Create && op.file == naming.file)?,
            named_at,
            naming,
            end: run.failed_at,
        })
    }

    pub fn operations(&self) -> impl Events<&'a OpRecord> {
        let all = self.run.operations(self.node, self.created_at..self.end);
        all.filter(|(_, op)| op.file == Some(self.number))
    }

    /// Why an open finds this file corrupt.
    pub fn cause_of_corruption(&self) -> Option<Cause> {
        self.early_rename().or_else(|| self.early_acknowledgement())
    }

    pub fn early_rename(&self) -> Option<Cause> {
        let TracedFile {
            run,
            node,
            named_at,
            ..
        } = *self;
        // If a later process adopts an unfinished file, a sync would not complete the file.
        let mut meanwhile = run.events_of(node, self.created_at..named_at);
        if meanwhile.any(|(_, event)| matches!(event, TraceEvent::Boot { .. }))
            || run.is_on_copy(self.created_at) != run.is_on_copy(named_at)
        {
            return None;
        }
        let is_lost = |at: &EventIndex| {
            self.next_sync(*at, named_at).is_none() && self.undone_at(*at).is_some()
        };
        let lost_at = self.writes(0, named_at).into_iter().find(is_lost)?;
        let temporary = short(&self.naming.path);
        let writes = format!("n{node} writes to `{temporary}`.");
        let renames = format!(
            "n{node} renames `{temporary}` to `{}`, and has not synced that write.",
            self.name()
        );
        Some(Cause {
            reason: "The file had been given its name before its bytes were synced.".to_owned(),
            mistake: Some(Mistake::EarlyRename),
            notes: vec![
                Note::new(lost_at, Tone::Plain, writes),
                Note::new(named_at, Tone::Mistake, renames).related_to([lost_at]),
            ],
        })
    }

    /// An unsynced write alone is no mistake: an open must cope with a torn tail.
    fn early_acknowledgement(&self) -> Option<Cause> {
        let TracedFile { run, node, .. } = *self;
        let synced_at = self.operations().last_that(|op| syncs(op, self.number));
        let mut writes = self
            .writes(synced_at.unwrap_or(0), run.failed_at)
            .into_iter();
        let lost_at = writes.find(|at| self.undone_at(*at).is_some())?;
        let (_, entry) = run.latest(node, lost_at, |event| appended(event).next())?;
        let acknowledgement = Acknowledgement::of_entry(run, node, entry)?;
        acknowledgement
            .file(run)
            .filter(|file| file.created_at == self.created_at)?;
        Some(Cause {
            reason: format!(
                "Entry {entry} had been reported as durable while it was only in the cache."
            ),
            ..acknowledgement.unsynced_data(self)?
        })
    }

    pub fn name(&self) -> String {
        short(new_path(self.naming)).into_owned()
    }

    fn writes(&self, from: EventIndex, to: EventIndex) -> Vec<EventIndex> {
        let writes = self
            .operations()
            .filter(|(at, op)| op.kind == OpKind::Write && (from..to).contains(at));
        writes.map(|(at, _)| at).collect()
    }

    /// The first attempt to sync the file, successful or not.
    fn next_sync(&self, from: EventIndex, to: EventIndex) -> Option<(EventIndex, &'a OpRecord)> {
        self.run.operations(self.node, from..to).find(|(_, op)| {
            op.kind == OpKind::SyncAll || (op.kind == OpKind::Sync && op.file == Some(self.number))
        })
    }

    /// The power cut that reports the loss of this operation on the file, or of a part of it.
    fn undone_at(&self, at: EventIndex) -> Option<EventIndex> {
        let TraceEvent::Disk(op) = self.run.event(at) else {
            return None;
        };
        let later = self.run.events_of(self.node, at..self.run.failed_at + 1);
        let (cut_at, _) = later.pick(power_cut).next()?;
        let names = [short(&op.path).into_owned(), self.name()];
        Fate::lost(self.run.walkthrough.fates_at(cut_at))
            .any(|fate| fate.is_of(op) && names.contains(&fate.file()))
            .then_some(cut_at)
    }
}

fn new_path(op: &OpRecord) -> &str {
    op.to.as_ref().unwrap_or(&op.path)
}
