//! Turns a member's damaged directory into one that opens. It reads everything, keeps the snapshot
//! and the segments up to the first damaged one, and sets the rest aside (`repair/aside.rs`).
//!
//! The order makes it safe to crash anywhere:
//!
//! 1. The file `suspect` is created, so that the next open comes here again.
//! 2. The doubt is recorded, while the evidence for it still exists.
//! 3. An empty segment ends the log, and hides all that follows.
//! 4. Segments are moved, then the snapshot: it may be what makes some of them dead.
//! 5. The file `suspect` is removed.

use super::decide::{find_live, is_continued};
use super::member::Member;
use crate::bytes::{LOG_ID_AT, is_sealed};
use crate::commit_hint;
use crate::dir::Dir;
use crate::entry::HardState;
use crate::error::{Corruption, Error, Result};
use crate::hard_state::{self, HardStateFile, Slot};
use crate::host::Host;
use crate::ids::{Index, Term};
use crate::job::yield_now;
use crate::log::segment::{self, Link, SegmentHeader};
use crate::repair::file::{self, OUTVOTED, SUSPECT};
use crate::repair::survey::{
    Survey, corrected, persistently, read_tolerantly, survey, unless_damaged,
};
use crate::repair::{Doubt, Position, RepairEvent, aside};
use crate::rule::rule;
use crate::snapshot::{self, SnapshotReader};

struct Snapshot {
    header: Option<snapshot::Header>,
    is_intact: bool,
}

struct Segment {
    name: String,
    /// If the header is lost, this has only what the name says.
    header: SegmentHeader,
    /// `None`: the header is lost.
    survey: Option<Survey>,
    is_damaged: bool,
    is_of_member: bool,
}

/// Makes the next open read everything.
pub(crate) async fn mark_suspect(dir: &Dir) -> Result<()> {
    match dir.create_new(SUSPECT).await {
        Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::AlreadyExists => {}
        created => drop(created?),
    }
    dir.sync().await
}

/// What a salvage would keep, and what the member would doubt.
pub(super) struct Assessment {
    segments: Vec<Segment>,
    /// Positions in `segments`.
    kept: Vec<usize>,
    last_live: Option<usize>,
    generation: u64,
    term: Term,
    has_votes: bool,
    has_bad_snapshot: bool,
    /// The snapshot or a header shows that the log was durable up to here.
    proven: Index,
    pub log_id: u64,
    pub kept_end: Position,
    pub doubt: Option<Doubt>,
}

/// Reads everything, and changes no file.
pub(super) async fn assess(dir: &Dir, names: &[String], member: &mut Member) -> Result<Assessment> {
    let has = |wanted| names.iter().any(|name| name == wanted);
    let opened = unless_damaged(persistently(|| HardStateFile::open(dir)).await)?;
    let slot = opened.as_ref().map(|(file, _)| file.current);
    let has_votes = opened.is_some_and(|(_, bad_slot)| bad_slot.is_none());
    let snapshot = if has(snapshot::NAME) {
        let is_wrong = has(OUTVOTED) && rule!(OutvotedSnapshotsAreSetAside);
        Some(read_snapshot(dir, is_wrong).await?)
    } else {
        None
    };
    let snapshot_header = snapshot.as_ref().and_then(|snapshot| snapshot.header);
    let min_generation = snapshot_header.map_or(0, |header| header.min_generation);
    let (segments, live) = read_segments(dir, names, min_generation).await?;
    let log_id = common_log_id(dir, slot, snapshot_header, &segments)?;
    let log_id = log_id.unwrap_or(member.file.log_id);

    let end_of = |header: snapshot::Header| Position::new(header.last_term, header.last_index);
    let has_snapshot = snapshot.as_ref().is_some_and(|snapshot| snapshot.is_intact);
    let covered = snapshot_header.filter(|_| has_snapshot).map(end_of);
    let covered = covered.unwrap_or_default();
    let kept = run_to_keep(&segments, &live, covered);
    let kept_end = kept.last().map_or(covered, |at| segments[*at].end());

    let has_header = |segment: &&Segment| segment.survey.is_some();
    let with_header = live.iter().map(|at| &segments[*at]).filter(has_header);
    let proven = with_header.fold(covered.index, |index, it| index.max(it.header.floor));

    // Where the log ended before the damage, if that can be told.
    let log_end = match live.last() {
        Some(at) => segments[*at].survey.as_ref().and_then(|found| found.last),
        None => Some(Position::default()),
    };
    let snapshot_end = match &snapshot {
        Some(snapshot) => snapshot.header.map(end_of),
        None => Some(Position::default()),
    };
    let term = slot.map(|slot| slot.hard_state.term).unwrap_or_default();
    let claim = log_end
        .zip(snapshot_end)
        .map(|(log, covered)| log.max(covered));
    let claim = claim.unwrap_or(Position::open_ended(term));
    let generations = segments.iter().map(|segment| segment.header.generation);
    let generation = generations.max().unwrap_or(0).max(min_generation);
    let hint = read_hint(dir, log_id, has(commit_hint::NAME)).await?;
    member.memory.promised.committed = member.memory.promised.committed.max(hint);
    // The segments that show this may be among those that are set aside.
    let lacks_file = !has(file::NAME) && segments.iter().any(|it| it.is_of_member);
    let doubts = [
        member.memory.doubt,
        lacks_file.then_some(Doubt::Votes),
        (claim > kept_end).then_some(Doubt::Entries(claim)),
        (claim > kept_end && !rule!(LostEntriesCostNoVote)).then_some(Doubt::Votes),
        (!has_votes && rule!(LostVotesAreDoubted)).then_some(Doubt::Votes),
        member
            .memory
            .shortfall(term, claim.max(kept_end), generation),
    ];
    Ok(Assessment {
        segments,
        kept,
        last_live: live.last().copied(),
        generation,
        term,
        has_votes,
        has_bad_snapshot: snapshot.is_some() && !has_snapshot,
        proven,
        log_id,
        kept_end,
        doubt: doubts.into_iter().flatten().max(),
    })
}

pub(super) async fn salvage(host: &Host, dir: &Dir, member: &mut Member) -> Result<()> {
    let names = dir.list().await?;
    let Assessment {
        segments,
        kept,
        last_live,
        generation,
        term,
        has_votes,
        has_bad_snapshot,
        proven,
        log_id,
        kept_end,
        doubt,
    } = assess(dir, &names, member).await?;

    // The reserve is among these, and its space may be needed now.
    for name in names.iter().filter(|name| name.ends_with(".tmp")) {
        dir.unlink(name).await?;
    }
    mark_suspect(dir).await?;
    let memory = &mut member.memory;
    memory.doubt = doubt;
    // Without a doubt, only this memory can show that what is kept goes missing later.
    if doubt.is_some() {
        memory.forget_log();
    }
    // The file keeps its log ID. If it was missing or foreign, that shows even after a crash here.
    // So a first file would look foreign, and none is created unless there is a doubt to record.
    let has_record = doubt.is_some() || names.iter().any(|name| name == file::NAME);
    if has_record && rule!(DoubtsAreRecordedFirst) {
        member.file.write(dir, memory).await?;
    }
    dir.unlink(commit_hint::NAME).await?;

    let mover = Mover {
        host,
        dir,
        incarnation: memory.number,
    };
    if !has_votes || term < kept_end.term {
        if names.iter().any(|name| name == hard_state::NAME) {
            // It keeps its name until it is replaced, or a crash would lose the term that it has left.
            mover.link_aside(hard_state::NAME).await?;
        }
        let tmp = format!("{}-{:016x}.tmp", hard_state::NAME, host.env.random());
        let (term, vote) = (term.max(kept_end.term), None);
        HardStateFile::replace(dir, log_id, HardState { term, vote }, &tmp).await?;
    }
    if kept.last().copied() != last_live {
        let last = kept.last().map(|at| &segments[*at]);
        end_log(host, dir, last, kept_end, proven, log_id, generation + 1).await?;
    }
    for (at, segment) in segments.iter().enumerate() {
        if !kept.contains(&at) {
            let is_damaged = segment.is_damaged || !rule!(IntactFilesAreNotCalledDamaged);
            mover.set_aside(&segment.name, is_damaged).await?;
        }
    }
    dir.sync().await?;
    if has_bad_snapshot {
        mover.set_aside(snapshot::NAME, true).await?;
        dir.sync().await?;
    }
    dir.unlink(SUSPECT).await?;
    dir.sync().await
}

struct Mover<'a> {
    host: &'a Host,
    dir: &'a Dir,
    incarnation: u64,
}

impl Mover<'_> {
    async fn link_aside(&self, name: &str) -> Result<()> {
        // An interrupted salvage or `prepare_repair` may have used the new name.
        let new_name = aside::name_for(name, self.incarnation, true);
        self.dir.unlink(&new_name).await?;
        aside::link(self.dir, &*self.host.env, name, self.incarnation).await;
        Ok(())
    }

    async fn set_aside(&self, name: &str, is_damaged: bool) -> Result<()> {
        let new_name = aside::name_for(name, self.incarnation, is_damaged);
        if rule!(DamagedFilesAreKept) {
            self.dir.rename(name, &new_name).await?;
        }
        // A rename does nothing if both names are links to one file, as `prepare_repair` leaves them.
        self.dir.unlink(name).await?;
        if is_damaged {
            let (path, kept_as) = (self.dir.join(name), self.dir.join(&new_name));
            (self.host.env).observe(RepairEvent::SetAside { path, kept_as }.into());
        }
        Ok(())
    }
}

pub(crate) async fn is_snapshot_intact(dir: &Dir) -> Result<bool> {
    let read_all = || async {
        let reader = SnapshotReader::open(dir).await?;
        let mut offset = 0;
        while offset < reader.data_len() {
            offset += reader.read(offset)?.len() as u64;
            yield_now().await;
        }
        Ok(())
    };
    Ok(unless_damaged(persistently(read_all).await)?.is_some())
}

async fn read_snapshot(dir: &Dir, is_wrong: bool) -> Result<Snapshot> {
    let is_intact = !is_wrong && is_snapshot_intact(dir).await?;
    let sector = first_sector(dir, snapshot::NAME).await?;
    let header = sector.and_then(|sector| snapshot::Header::decode(&sector).ok()?);
    Ok(Snapshot { header, is_intact })
}

async fn first_sector(dir: &Dir, name: &str) -> Result<Option<crate::bytes::Sector>> {
    let read = || async {
        let mut sector = [0; crate::bytes::SECTOR];
        dir.open(name).await?.read(&mut sector, 0).await?;
        Ok(sector)
    };
    Ok(unless_damaged(persistently(read).await)?
        .as_ref()
        .map(corrected))
}

async fn read_hint(dir: &Dir, log_id: u64, exists: bool) -> Result<Index> {
    if !exists {
        return Ok(Index(0));
    }
    let found = unless_damaged(commit_hint::read(dir, log_id).await)?;
    Ok(found.and_then(|found| found.hint).unwrap_or_default())
}

/// All segments, and the positions of the live ones among them.
async fn read_segments(
    dir: &Dir,
    names: &[String],
    min_generation: u64,
) -> Result<(Vec<Segment>, Vec<usize>)> {
    let mut found = Vec::new();
    for name in names {
        let Some((base, generation)) = segment::parse_name(name) else {
            continue;
        };
        let sector = first_sector(dir, name).await?;
        let header = match sector.as_ref().map(SegmentHeader::decode) {
            Some(Err(version)) => return Err(dir.open(name).await?.too_new(version)),
            Some(Ok(header)) => header.filter(|header| header.file_name() == *name),
            None => None,
        };
        let is_of_member = header
            .and(sector.as_ref())
            .is_some_and(segment::is_of_member);
        let of_name = SegmentHeader::of_name(base, generation);
        found.push((name, header, of_name, is_of_member));
    }
    let headers: Vec<_> = found
        .iter()
        .map(|(_, good, of_name, _)| good.unwrap_or(*of_name))
        .collect();
    let live = find_live(&headers, min_generation).live;
    let mut segments = Vec::new();
    for (at, (name, good, _, is_of_member)) in found.into_iter().enumerate() {
        let mut segment = Segment {
            name: name.clone(),
            header: headers[at],
            survey: None,
            is_damaged: true,
            is_of_member,
        };
        if let Some(header) = good {
            let next = live.iter().skip_while(|other| **other != at).nth(1);
            let until = next.map_or(Index(u64::MAX), |next| headers[*next].base);
            let (mut bytes, is_unreadable) = read_tolerantly(&dir.open(name).await?).await?;
            let found = survey(&mut bytes, &header, until);
            segment.is_damaged =
                found.is_damaged || is_unreadable || !bytes.first_chunk().is_some_and(is_sealed);
            segment.survey = Some(found);
        }
        segments.push(segment);
    }
    Ok((segments, live))
}

/// Refuses the files of different logs: it is for an operator to say which ones belong here.
fn common_log_id(
    dir: &Dir,
    slot: Option<Slot>,
    snapshot: Option<snapshot::Header>,
    segments: &[Segment],
) -> Result<Option<u64>> {
    let segments = segments.iter().filter(|segment| segment.survey.is_some());
    let mut files = (slot.map(|slot| (hard_state::NAME, slot.log_id)).into_iter())
        .chain(snapshot.map(|header| (snapshot::NAME, header.log_id)))
        .chain(segments.map(|segment| (segment.name.as_str(), segment.header.log_id)));
    let log_id = files.next().map(|(_, log_id)| log_id);
    match files.find(|(_, other)| Some(*other) != log_id) {
        None => Ok(log_id),
        Some((name, _)) => Err(Error::Corrupt {
            path: dir.join(name),
            offset: LOG_ID_AT,
            what: Corruption::Foreign,
        }),
    }
}

impl Segment {
    fn sound(&self) -> Option<&Survey> {
        self.survey.as_ref().filter(|_| !self.is_damaged)
    }

    fn end(&self) -> Position {
        let end = self.sound().expect("it is kept").sound_end;
        Position::new(end.prev_term, end.index.prev())
    }

    fn is_continued_by(&self, next: &Segment) -> bool {
        next.sound().is_some()
            && next.header.prev.generation == self.header.generation
            && self
                .sound()
                .is_some_and(|found| is_continued(found.sound_end, &next.header))
    }

    /// Whether the log passes through this position here, or begins right after it.
    fn passes(&self, at: Position) -> bool {
        let start = Position::new(self.header.prev.term, self.header.base.prev());
        self.sound().is_some_and(|found| {
            let has = found.pieces.iter().any(|piece| piece.span.has(at));
            start == at || (has && at.index < found.sound_end.index)
        })
    }
}

/// The longest unbroken run of intact segments that continues the snapshot.
fn run_to_keep(segments: &[Segment], live: &[usize], covered: Position) -> Vec<usize> {
    let runs = live.chunk_by(|a, b| segments[*a].is_continued_by(&segments[*b]));
    let mut runs = runs.filter(|run| run.iter().any(|at| segments[*at].passes(covered)));
    runs.next_back().unwrap_or_default().to_vec()
}

/// Adds an empty segment after `end`, which is in `last` or else the snapshot's end.
async fn end_log(
    host: &Host,
    dir: &Dir,
    last: Option<&Segment>,
    end: Position,
    proven: Index,
    log_id: u64,
    generation: u64,
) -> Result<()> {
    // The records after `proven` may be only in the page cache. With this floor, the open writes them again.
    let floor = if rule!(SalvagesClaimOnlyWhatIsProven) {
        proven.min(end.index)
    } else {
        end.index
    };
    let mut prev = Link {
        term: end.term,
        ..Link::default()
    };
    if let Some((last, found)) = last.and_then(|last| Some((last, last.sound()?))) {
        prev = if found.sound_end.index == last.header.base {
            last.header.prev // the new segment replaces this empty one
        } else {
            Link {
                generation: last.header.generation,
                end: found.sound_end.offset,
                crc: found.sound_end.prev_crc,
                ..prev
            }
        };
    }
    let header = SegmentHeader {
        log_id,
        base: end.index.next(),
        generation,
        nonce: host.env.random(),
        prev,
        floor,
        created_at_ms: host.env.now_ms(),
    };
    segment::create_empty(dir, &header, true, host.env.random()).await
}
