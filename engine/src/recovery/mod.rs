//! Recovery: finds out which log a directory's files hold after a crash, and opens the store. The
//! log's files are *segments*. Each new one has a higher *generation*, and *hides* the entries of
//! older ones from its first index (its *base*) on.
//!
//! **Scan** reads, and changes nothing. **Decide** draws the conclusions, without any I/O. The
//! two alternate, because each decision determines what must be read next:
//!
//! | scan | decide |
//! |---|---|
//! | the hard state, the snapshot's header, the segments' headers | which segments count: newer ones hide older ones |
//! | does each continue the one before it? | what the snapshot covers, what was never synced, what is missing |
//! | the records of the last one, and of those before it that nothing proves to be durable | where the log ends, and whether it may end there |
//!
//! A read error fails the open; it is never treated as a bad record. If data that was durable is
//! bad or missing, that is corruption: the open refuses, names the file and the offset, and
//! changes nothing.
//!
//! Each header and each record has a *floor*: the index up to which the log was durable when it
//! was written. The log is *proven* durable up to the highest floor. If a record up to there is
//! missing or bad, that is corruption. A later one may be lost in a power cut: it is *torn* off.
//!
//! **Apply** writes again every record that was read but may not be durable. After a kill, the
//! page cache may hold data that the disk does not have. After a failed sync the pages are marked
//! clean, so another sync would prove nothing. So those records are written again, into a new
//! segment, and so is the hard state. Unfinished files are removed. The rest of the garbage is
//! left to the cleaner, unless there is too much of it.
//!
//! If recovery crashes at any point, the next open reaches the same result.
//! [`inspect`](crate::inspect) scans a whole directory and uses the same decisions.

mod apply;
mod copy;
pub(crate) mod decide;
pub(crate) mod forecast;
mod member;
mod notes;
mod salvage;
pub(crate) mod scan;

use std::path::Path;

pub(crate) use self::member::Role;
pub(crate) use self::salvage::{is_snapshot_intact, mark_suspect};

use self::decide::{Ending, Live, Missing};
use self::notes::Notes;
use crate::dir::{Dir, Handle, Pool};
use crate::entry::SnapshotMeta;
use crate::error::{Corruption, Error, Result};
use crate::event::{Event, Phase};
use crate::hard_state::{self, HardStateFile};
use crate::host::Host;
use crate::ids::Index;
use crate::log::open_segment::SharedSegment;
use crate::log::segment::Mark;
use crate::log::torn::is_unwritten_in;
use crate::options::Options;
use crate::rule::rule;
use crate::shared::Shared;
use crate::snapshot::SnapshotReader;
use crate::sometimes::sometimes;
use crate::store::Report;

/// The process that has a directory open holds this file's lock.
pub(crate) const LOCK: &str = "LOCK";

/// See [`crate::store::Store::open`]. With a `role`, damage is salvaged: see `member.rs`.
/// Without one, `is_strict` is for [`crate::store::Store::open_strict`].
pub(crate) async fn open(
    host: Host,
    path: &Path,
    options: Options,
    role: Option<Role>,
    is_strict: bool,
) -> Result<(Shared, Report)> {
    host.env.observe(Event::Begin(Phase::Recovery));
    let dir = Dir::new(host.fs.clone(), path);
    dir.create().await?;
    let dir = dir.enter()?;
    let lock = dir.lock(LOCK).await?;
    let names = dir.list().await?;
    let files = Pool::new(dir.clone(), options.open_files);
    let (found, notes, member) = if let Some(role) = role {
        let (found, notes, member) = member::find_or_salvage(&host, &files, names, role).await?;
        (found, notes, Some(member))
    } else {
        member::refuse_if_in_doubt(&dir, &names).await?;
        let mut notes = Notes::new(host.env.clone());
        notes.is_strict = is_strict;
        let found = find(&host, &files, names, options.accept_bad_slot, &mut notes).await?;
        (found, notes, None)
    };
    let (shared, report) = apply::apply(host, files, lock, options, found, notes, member).await?;
    shared.observe(Event::Recovered(Box::new(report.clone())));
    shared.observe(Event::End(Phase::Recovery));
    Ok((shared, report))
}

/// The first half of an open. It only creates the hard state of a new store.
async fn find(
    host: &Host,
    files: &Pool,
    names: Vec<String>,
    accepts_bad_slot: bool,
    notes: &mut Notes,
) -> Result<Survey> {
    let stored = scan::read_hard_state(files.dir(), &names, accepts_bad_slot, notes).await?;
    let hard_state = if let Some(hard_state) = stored {
        hard_state
    } else {
        notes.say("no hard state, no log, no snapshot: a new store");
        let tmp = format!("{}-{:016x}.tmp", hard_state::NAME, host.env.random());
        HardStateFile::create(files.dir(), host.env.random(), &tmp).await?
    };
    scan_and_decide(files, names, hard_state, notes).await
}

/// What an open of these files would report, or why it would refuse. Changes nothing. A segment that a
/// strict store has written gets a strict open.
pub(crate) async fn survey(dir: &Dir, names: &[String]) -> Result<Report> {
    Ok(survey_files(dir, names, /* is_strict */ true).await?.0)
}

/// Also returns the snapshot, and the segments that count.
pub(crate) async fn survey_files(
    dir: &Dir,
    names: &[String],
    is_strict: bool,
) -> Result<(Report, Option<SnapshotReader>, Vec<SharedSegment>)> {
    let options = Options::default();
    let files = Pool::new(dir.clone(), options.open_files);
    let mut notes = Notes::default();
    notes.is_strict = is_strict;
    let stored = scan::read_hard_state(dir, names, options.accept_bad_slot, &mut notes).await?;
    let Some(hard_state) = stored else {
        let report = Report {
            first_index: Index(1),
            ..Report::default()
        };
        return Ok((report, None, Vec::new()));
    };
    let found = scan_and_decide(&files, names.to_vec(), hard_state, &mut notes).await?;
    let mut report = notes.report;
    report.last_index = found.log.end.index.prev();
    report.first_index = found.log.first_index();
    report.hard_state = found.hard_state.current.hard_state;
    report.snapshot = found.snapshot.as_ref().map(|s| s.meta().clone());
    report.garbage.extend_from_slice(&report.torn_segments);
    Ok((report, found.snapshot, found.log.live))
}

/// What was found in a directory, and which of it counts.
struct Survey {
    names: Vec<String>,
    hard_state: HardStateFile,
    snapshot: Option<SnapshotReader>,
    /// The highest generation found. A new segment must get a higher one.
    generation: u64,
    log: Log,
    hint_file: Option<Handle>,
}

#[derive(Default)]
struct Log {
    /// The segments that count, oldest first, up to the one in which the log ends.
    live: Vec<SharedSegment>,
    /// Segments after the end of the log, which are dropped. They were not known to be synced.
    torn: Vec<SharedSegment>,
    /// The position after the last record.
    end: Mark,
    /// The length of the last segment's file, in bytes. Only a planted bug uses it.
    len: u64,
    /// Everything up to here was durable before this open.
    proven: Index,
}

impl Log {
    fn first_index(&self) -> Index {
        let first = self.live.first();
        first.map_or(self.end.index, |segment| segment.header.base)
    }

    /// The first record that was found but is not proven durable.
    fn unproven(&self) -> Option<Index> {
        let first = self.proven.next();
        (first < self.end.index).then_some(first)
    }

    /// Whether only files that are about to be removed show that the tail was cut.
    fn forgets_cut(&self, notes: &Notes) -> bool {
        notes.report.ambiguous_tail && self.live.is_empty()
    }

    /// If the log ends before the snapshot does, it is dropped, and a new one begins right
    /// after the snapshot.
    fn begin_after(&mut self, snapshot: &SnapshotMeta, notes: &mut Notes) {
        let last = self.end.index.prev();
        if last >= snapshot.last_index || !rule!(LogsBeginAfterTheSnapshot) {
            return;
        }
        let covered = self.live.drain(..).map(|s| s.header.file_name());
        notes.report.garbage.extend(covered);
        if last > Index(0) {
            sometimes!(LogBegunAnew);
            notes.say(format!(
                "log ends at {last}, the snapshot at {}: the log begins anew",
                snapshot.last_index
            ));
        }
        self.proven = snapshot.last_index;
        self.end = Mark {
            index: snapshot.last_index.next(),
            prev_term: snapshot.last_term,
            ..Mark::default()
        };
    }
}

/// The first half of an open. Changes nothing.
async fn scan_and_decide(
    files: &Pool,
    names: Vec<String>,
    hard_state: HardStateFile,
    notes: &mut Notes,
) -> Result<Survey> {
    let log_id = hard_state.current.log_id;
    let snapshot = scan::read_snapshot(files.dir(), &names, log_id, notes).await?;
    let snapshot_end = snapshot.as_ref().map_or(Index(0), |s| s.meta().last_index);
    let min_generation = snapshot.as_ref().map_or(0, SnapshotReader::min_generation);
    let segments = scan::read_segments(files, &names, log_id, min_generation, notes).await?;
    let generations = segments.iter().map(|segment| segment.header.generation);
    let generation = generations.max().unwrap_or(0).max(min_generation);

    let live = without_hidden(segments, min_generation, notes);
    let linked = check_links(files, live, snapshot_end, notes).await?;
    let mut log = find_end(linked, snapshot_end, notes).await?;
    note_earlier_cut(&log, notes);
    // The hint is a saved commit index. If it is past `end`, entries were lost: the open fails.
    let end = log.end.index.prev().max(snapshot_end);
    let hint_file = scan::read_hint(files.dir(), &names, log_id, end, notes).await?;
    if let Some(snapshot) = &snapshot {
        log.begin_after(snapshot.meta(), notes);
    }
    Ok(Survey {
        names,
        hard_state,
        snapshot,
        generation,
        log,
        hint_file,
    })
}

/// The segments that are neither hidden nor *dead*. Those below the snapshot's `min_generation` are
/// dead: the install of this or an earlier snapshot discarded the log that they belonged to.
fn without_hidden(
    segments: Vec<SharedSegment>,
    min_generation: u64,
    notes: &mut Notes,
) -> Vec<SharedSegment> {
    let headers: Vec<_> = segments.iter().map(|s| s.header).collect();
    let decide::Selection { live, garbage } = decide::find_live(&headers, min_generation);
    for i in garbage {
        let is_dead = headers[i].generation < min_generation;
        sometimes!(DeadSegment, is_dead);
        sometimes!(HiddenSegment, !is_dead);
        let why = if is_dead { "dead" } else { "hidden" };
        notes.garbage(headers[i].file_name(), why);
    }
    live.iter().map(|&i| segments[i].clone()).collect()
}

/// The segments, split where their chain breaks.
struct Linked {
    /// Each of these continues the one before it.
    live: Vec<SharedSegment>,
    /// Those after a break in the chain.
    torn: Vec<SharedSegment>,
    /// The highest floor in their headers.
    floor: Index,
}

/// Checks each *joint*: whether a segment has the record that the next one's header names as its
/// predecessor. Fails if durable entries are missing.
async fn check_links(
    files: &Pool,
    mut segments: Vec<SharedSegment>,
    snapshot_end: Index,
    notes: &mut Notes,
) -> Result<Linked> {
    let joints = scan::check_joints(&segments, snapshot_end, files.max()).await?;
    let live: Vec<Live> = std::iter::zip(&segments, joints)
        .map(|(segment, joint)| Live {
            base: segment.header.base,
            floor: Some(segment.header.floor),
            joint,
        })
        .collect();
    let unbroken = decide::find_unbroken(&live, snapshot_end);
    match unbroken.missing.first() {
        Some(&Missing::Records { before }) => {
            let offset = segments[before].header.prev.end;
            let file = &segments[before - 1].file;
            return Err(file.corrupt(offset, Corruption::BrokenChain));
        }
        Some(&Missing::Entries { from, to }) => {
            return Err(Error::Corrupt {
                path: files.dir().path().to_owned(),
                offset: 0,
                what: Corruption::Gap { from, to },
            });
        }
        None => {}
    }
    let torn = segments.split_off(unbroken.torn);
    for covered in segments.drain(..unbroken.first) {
        sometimes!(GapCovered);
        let name = covered.header.file_name();
        notes.garbage(name, "below a gap that the snapshot covers");
    }
    Ok(Linked {
        live: segments,
        torn,
        floor: unbroken.floor,
    })
}

/// Finds the end of the log: reads all records that are not proven durable, up to a bad one.
async fn find_end(linked: Linked, snapshot_end: Index, notes: &mut Notes) -> Result<Log> {
    let (mut live, mut torn, floor) = (linked.live, linked.torn, linked.floor);
    let durable = floor.max(snapshot_end);
    let bases: Vec<Index> = live.iter().map(|s| s.header.base).collect();
    let Some(mut at) = decide::first_to_read(&bases, durable) else {
        return end_without_segments(torn, floor, snapshot_end, notes).await;
    };
    if at + 1 < live.len() {
        sometimes!(UnprovenSegments);
        notes.say(format!(
            "durable up to {durable}; what follows was not synced before its segment ended"
        ));
    }
    let mut proven = decide::proven_before(&bases, durable);
    // Read segment by segment, as long as the next one continues the log.
    let records = loop {
        let next = live.get(at + 1).map(|next| next.header);
        let records = scan::read_records(&live[at], next.as_ref()).await?;
        proven = proven.max(records.floor);
        match next {
            Some(next) if decide::is_continued(records.end, &next) => at += 1,
            _ => break records,
        }
    };
    // The log ends in this segment: those after it are torn off.
    torn.splice(..0, live.drain(at + 1..));
    let (last, end) = (&live[at], records.end);
    // Records past the end are dropped, but a valid one may state that the first missing record was
    // durable. Then this is corruption, not a torn write.
    let after_end = scan::scan_past_end(last, end, records.len).await?;
    let mut known_durable = after_end.floor.max(floor);
    if rule!(TornSegmentsAreRead) {
        known_durable = known_durable.max(floor_in(&torn).await?);
    }
    let is_clean = after_end.is_clean && torn.is_empty();
    let name = last.header.file_name();
    // In a segment that a plain store has written, a torn record may look like damage.
    let is_strict = notes.is_strict && notes.newest_strict >= Some(last.header.generation);
    match decide::ending(end.index, known_durable, is_clean) {
        Ending::Corrupt => return Err(last.corrupt(end.offset)),
        Ending::Clean => notes.say(format!("{name}: ends cleanly at {}", end.index.prev())),
        // A member's peers can make up for a damaged record, but only if they are told.
        Ending::Torn
            if (notes.is_member || is_strict)
                && !is_unwritten_in(&last.file, end.offset, records.len, last.header.nonce)
                    .await? =>
        {
            return Err(last.file.corrupt(end.offset, Corruption::DamagedTail));
        }
        Ending::Torn => {
            notes.say(format!(
                "{name} @{}: bad record where {} would be, nothing newer: torn tail",
                end.offset, end.index
            ));
            sometimes!(TornTailCut);
            notes.torn_tail(&last.file, end.offset);
        }
    }
    notes.torn_segments(&torn);
    notes.report.proven_index = proven;
    Ok(Log {
        live,
        torn,
        end,
        len: records.len,
        proven,
    })
}

/// Reports again if an earlier recovery cut the tail, and nothing was appended since. That recovery
/// may have crashed before it reported the cut.
fn note_earlier_cut(log: &Log, notes: &mut Notes) {
    // That recovery set `doubtful` in the segment that it began, and gave the records that it
    // copied there a floor below the base. A later append has a higher floor, or hides the segment.
    let follows_cut = |s: &&SharedSegment| s.header.prev.doubtful && log.proven < s.header.base;
    if let Some(segment) = log.live.iter().find(follows_cut) {
        let name = segment.header.file_name();
        sometimes!(CutTailFoundAgain);
        notes.say(format!(
            "{name}: begun after a torn tail, and nothing was appended since"
        ));
        notes.report.ambiguous_tail = true;
    }
}

/// The highest floor of any valid record in these segments.
async fn floor_in(segments: &[SharedSegment]) -> Result<Index> {
    let mut floor = Index(0);
    for segment in segments {
        floor = floor.max(scan::find_floor(segment).await?);
    }
    Ok(floor)
}

/// The end of a log that has no segments left. There may be torn-off segments, whose predecessors
/// are missing.
async fn end_without_segments(
    torn: Vec<SharedSegment>,
    floor: Index,
    snapshot_end: Index,
    notes: &mut Notes,
) -> Result<Log> {
    if let Some(first) = torn.first() {
        let from = snapshot_end.next();
        let to = floor_in(&torn).await?.max(floor);
        if decide::ending(from, to, /* is_clean */ false) == Ending::Corrupt {
            return Err(first.file.corrupt(0, Corruption::Gap { from, to }));
        }
        notes.torn_tail(&first.file, 0);
    }
    notes.torn_segments(&torn);
    Ok(Log {
        torn,
        end: Mark {
            index: Index(1),
            ..Mark::default()
        },
        ..Log::default()
    })
}
