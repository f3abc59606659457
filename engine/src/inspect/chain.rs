//! Checks the log for `verify.rs`, and adds the problems to `Examined`. `check_chain` checks that
//! each segment continues the previous one (their *joint*); then `check_records` reads all records.
//! The rules are those of an open, in [`crate::recovery`].
//!
//! A *floor* is an index up to which a header or record states that the log was durable. *Torn*
//! segments follow a break in the unsynced tail, so an open drops them. A segment's *base* is its
//! first index. A *live* segment is one that is still part of the log.

use super::look::{Decoded, SegmentFile};
use super::problem::{Effect, Problem, ProblemKind};
use super::runs::{Part, Read};
use super::verify::Examined;
use super::{Inspector, is_read_error};
use crate::error::{Corruption, Result};
use crate::ids::Index;
use crate::job::run_now;
use crate::log::open_segment::Segment;
use crate::log::segment::{FIRST_RECORD_AT, SegmentHeader};
use crate::recovery::decide::{self, Ending, Joint, Live, Missing};
use crate::recovery::scan::{self, Records};

impl Inspector {
    /// Checks the joints, and sorts the live segments into `parts` of the log, `torn` and garbage.
    pub(super) fn check_chain(&self, examined: &mut Examined) -> Result<()> {
        let is_live = |i: &usize| examined.segments[*i].is_live();
        // Indexes into `examined.segments`. `live` and `decide` count only these segments.
        let mut positions: Vec<usize> = (0..examined.segments.len()).filter(is_live).collect();
        let mut live: Vec<Live> = Vec::new();
        for (n, &at) in positions.iter().enumerate() {
            let joint = if n > 0 {
                self.check_joint(positions[n - 1], at, examined)?
            } else {
                Joint::Unknown
            };
            live.push(Live {
                base: base_of(&examined.segments[at]),
                floor: examined.good_header(at).map(|header| header.floor),
                joint,
            });
        }
        // The log is `live[first..torn]`. `missing` has the gaps in data that was durable.
        let unbroken = decide::find_unbroken(&live, examined.snapshot_end);
        for missing in unbroken.missing {
            let problem = self.describe_missing(missing, &positions, examined);
            examined.problems.push(problem);
        }
        examined.floor = unbroken.floor;
        examined.torn = positions.split_off(unbroken.torn);
        for &covered in &positions[..unbroken.first] {
            let name = examined.segments[covered].name.clone();
            let why = "below a gap that the snapshot covers";
            examined.garbage.push((name, why));
        }
        examined.parts = (unbroken.first..unbroken.torn)
            .map(|n| Part {
                segment: positions[n],
                base: live[n].base,
                // `check_part` fills in `end` and `read`.
                end: live[n].base,
                is_linked: n > unbroken.first && live[n].joint == Joint::Whole,
                read: None,
            })
            .collect();
        Ok(())
    }

    /// Whether segment `before` has the record that the header of `at` names as its predecessor
    /// (`prev`). `prev.end` is the offset at which that record ends.
    fn check_joint(&self, before: usize, at: usize, examined: &mut Examined) -> Result<Joint> {
        let (Some(&header), Some(&next)) = (examined.good_header(before), examined.good_header(at))
        else {
            return Ok(Joint::Unknown);
        };
        let name = examined.segments[before].name.clone();
        let opened = self.open_segment(&name, header);
        match opened.and_then(|segment| run_now(scan::check_joint(&segment, &next))) {
            Err(e) if is_read_error(&e) => {
                let problem = self.refuses(&name, next.prev.end, ProblemKind::Unreadable(e));
                examined.problems.push(problem);
                Ok(Joint::Unknown)
            }
            joint => joint,
        }
    }

    fn open_segment(&self, name: &str, header: SegmentHeader) -> Result<Segment> {
        Ok(Segment::new(header, run_now(self.dir.open(name))?))
    }

    fn describe_missing(&self, missing: Missing, live: &[usize], examined: &Examined) -> Problem {
        // Generation 0 means no predecessor: the segment was begun after a snapshot that discarded
        // the log. So a gap before it means that this snapshot is missing, not a segment.
        let no_snapshot = |next: &SegmentHeader| {
            (next.prev.generation == 0).then(|| ProblemKind::NoSnapshot {
                last: next.base.prev(),
            })
        };
        match missing {
            Missing::Records { before } => {
                let next = examined
                    .good_header(live[before])
                    .expect("only a good header can show a gap");
                let broken = ProblemKind::Corrupt(Corruption::BrokenChain);
                let previous = &examined.segments[live[before - 1]];
                if next.prev.generation == previous.generation {
                    return self.refuses(&previous.name, next.prev.end, broken);
                }
                // The segment that `next` continues is gone.
                let what = no_snapshot(next).or_else(|| self.gap_between(previous, next));
                self.lacks(what.unwrap_or(broken), Effect::Refuses)
            }
            Missing::Entries { from, to } => {
                let mut headers = live.iter().filter_map(|&at| examined.good_header(at));
                let next = headers.find(|header| header.base == to.next());
                let what = ProblemKind::Corrupt(Corruption::Gap { from, to });
                self.lacks(next.and_then(no_snapshot).unwrap_or(what), Effect::Refuses)
            }
        }
    }

    /// The entries between two segments, if they can be told. `check_part` reports a read error.
    fn gap_between(&self, previous: &SegmentFile, next: &SegmentHeader) -> Option<ProblemKind> {
        let file = self
            .open_segment(&previous.name, *previous.header.good()?)
            .ok()?;
        let from = run_now(scan::read_records(&file, None)).ok()?.end.index;
        let to = next.base.prev();
        (previous.base < from && from <= to)
            .then_some(ProblemKind::Corrupt(Corruption::Gap { from, to }))
    }

    /// Reads the records of all `parts`, including those that an open would skip.
    pub(super) fn check_records(&self, examined: &mut Examined) -> Result<()> {
        let snapshot_end = examined.snapshot_end;
        let bases: Vec<Index> = examined.parts.iter().map(|part| part.base).collect();
        let durable = examined.floor.max(snapshot_end);
        // An open does not read the segments before this one.
        let first_unproven = decide::first_to_read(&bases, durable).unwrap_or(0);
        let mut at = 0;
        while at < examined.parts.len() {
            let is_proven = at < first_unproven;
            if let Some(bad) = self.check_part(at, is_proven, examined)? {
                let name = examined.segments[examined.parts[at].segment].name.clone();
                let index = examined.parts[at].end;
                // A segment whose successor is gone ends early, although nothing is wrong with it.
                let is_intact = bad.floor < index && examined.lacks_successor(at);
                let (what, effect) = if is_proven {
                    // The last part is never proven, so there is a next base.
                    let covered = bases[at + 1] <= snapshot_end.next();
                    (ProblemKind::Record { index, covered }, Effect::FailsOnRead)
                } else {
                    // The log ends here. The later parts go to the front of the torn segments.
                    let torn = examined.parts.drain(at + 1..).map(|part| part.segment);
                    examined.torn.splice(..0, torn);
                    let torn_floor = self.floor_of_torn(examined)?;
                    let known_durable = bad.floor.max(examined.floor).max(torn_floor);
                    let corruption = if is_intact {
                        Corruption::BrokenChain
                    } else {
                        Corruption::DurableRecord
                    };
                    classify_break(index, known_durable, corruption)
                };
                if !is_intact {
                    examined
                        .problems
                        .push(self.problem(&name, bad.offset, what, effect));
                } else if !bad.has_next_part {
                    examined.problems.push(self.lacks(what, effect));
                }
            }
            at += 1;
        }
        if examined.ends_before_snapshot() {
            // The log begins again after the snapshot, so these records will never be read.
            let path = |part: &Part| self.dir.join(&examined.segments[part.segment].name);
            let paths: Vec<_> = examined.parts.iter().map(path).collect();
            let is_never_read =
                |p: &Problem| p.effect == Effect::FailsOnRead && paths.contains(&p.path);
            examined.problems.retain(|problem| !is_never_read(problem));
        }
        self.check_torn(examined)
    }

    /// Reads the records of one segment. Returns `Some` if they end too early or before bad data.
    /// `is_proven`: the segment is known to be durable, so an open does not read it.
    fn check_part(
        &self,
        at: usize,
        is_proven: bool,
        examined: &mut Examined,
    ) -> Result<Option<EarlyEnd>> {
        let next = examined.parts.get(at + 1).copied();
        let part = &mut examined.parts[at];
        let segment = &examined.segments[part.segment];
        let Some(header) = segment.good_header(examined.log_id) else {
            return Ok(None); // The bad header is reported separately.
        };
        // Only a segment that continues this one tells where this one's records end.
        let linked = next.filter(|next| next.is_linked);
        let next_header =
            linked.and_then(|next| examined.segments[next.segment].good_header(examined.log_id));
        let opened = self.open_segment(&segment.name, *header);
        let read = opened.and_then(|file| {
            let records = run_now(scan::read_records(&file, next_header))?;
            Ok((file, records))
        });
        let (file, Records { end, len, .. }) = match read {
            Ok(read) => read,
            Err(e) if is_read_error(&e) => {
                let effect = if is_proven {
                    Effect::FailsOnRead
                } else {
                    Effect::Refuses
                };
                let problem = self.problem(&segment.name, 0, ProblemKind::Unreadable(e), effect);
                examined.problems.push(problem);
                return Ok(None);
            }
            Err(e) => return Err(e),
        };
        // After a truncation, the next segment replaces the records from its base on.
        part.end = next.map_or(end.index, |next| end.index.min(next.base));
        let found = part.read.insert(Read {
            bytes: end.offset - FIRST_RECORD_AT,
            is_clean: false,
        });
        // A segment that an open reads must end exactly as the next header says (index, offset, CRC
        // and term). For others, or if the next is not linked, only the index is compared.
        let is_continued = match (next, next_header) {
            (Some(_), Some(header)) if !is_proven => decide::is_continued(end, header),
            (Some(next), _) => end.index >= next.base,
            (None, _) => false,
        };
        if is_continued {
            return Ok(None);
        }
        // Clean means that only zeros follow. Valid records there may prove the bad one durable.
        let after_end = run_now(scan::scan_past_end(&file, end, len))?;
        found.is_clean = next.is_none() && after_end.is_clean;
        let ends_well = found.is_clean && examined.torn.is_empty();
        Ok((!ends_well).then_some(EarlyEnd {
            offset: end.offset,
            floor: after_end.floor,
            has_next_part: next.is_some(),
        }))
    }

    /// The highest sync floor of any record in the torn-off segments.
    fn floor_of_torn(&self, examined: &mut Examined) -> Result<Index> {
        let mut floor = Index(0);
        for at in examined.torn.clone() {
            let Some(&header) = examined.good_header(at) else {
                continue;
            };
            let name = examined.segments[at].name.clone();
            let segment = self.open_segment(&name, header);
            match segment.and_then(|segment| run_now(scan::find_floor(&segment))) {
                Ok(found) => floor = floor.max(found),
                Err(e) if is_read_error(&e) => {
                    let problem = self.refuses(&name, 0, ProblemKind::Unreadable(e));
                    examined.problems.push(problem);
                }
                Err(e) => return Err(e),
            }
        }
        Ok(floor)
    }

    /// Lists the torn segments as garbage. If no others are left, also reports the break.
    fn check_torn(&self, examined: &mut Examined) -> Result<()> {
        if examined.parts.is_empty() && !examined.torn.is_empty() {
            let from = examined.snapshot_end.next();
            let to = self.floor_of_torn(examined)?.max(examined.floor);
            let (what, effect) = classify_break(from, to, Corruption::Gap { from, to });
            examined.problems.push(self.lacks(what, effect));
        }
        for &i in &examined.torn {
            let name = examined.segments[i].name.clone();
            examined.garbage.push((name, "torn off with the tail"));
        }
        Ok(())
    }
}

/// Where a segment's records end too early.
struct EarlyEnd {
    offset: u64,
    /// The highest floor in the records after `offset`.
    floor: Index,
    /// Another part follows. If that does not continue this one, the gap or its bad header is reported.
    has_next_part: bool,
}

impl Examined {
    /// Whether a segment follows this part, and does not name it as its predecessor.
    fn lacks_successor(&self, at: usize) -> bool {
        let generation = self.segments[self.parts[at].segment].generation;
        let next = self
            .parts
            .get(at + 1)
            .map(|next| &next.segment)
            .or(self.torn.first());
        next.is_some_and(|next| {
            self.good_header(*next)
                .is_none_or(|it| it.prev.generation != generation)
        })
    }
}

/// Classifies a log that breaks off at `index`, which is corruption if durable entries are lost,
/// and otherwise a torn tail.
fn classify_break(
    index: Index,
    known_durable: Index,
    corruption: Corruption,
) -> (ProblemKind, Effect) {
    match decide::ending(index, known_durable, /* is_clean */ false) {
        Ending::Corrupt => (ProblemKind::Corrupt(corruption), Effect::Refuses),
        Ending::Clean | Ending::Torn => (ProblemKind::TornTail { index }, Effect::Heals),
    }
}

/// The first index of a segment: from its header or, if that is bad, from its name.
pub(super) fn base_of(segment: &SegmentFile) -> Index {
    match &segment.header {
        Decoded::Good(header) => header.base,
        _ => segment.base,
    }
}
