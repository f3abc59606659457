//! Proposes how to repair a directory, and reports what would be lost. `carry_out.rs` applies it.
//!
//! A segment hides the records of older segments from its first index (its *base*) on. So to end
//! the log before an unreadable record, one empty segment is added, with the highest serial number
//! (*generation*). It appears by an atomic rename, and no record is overwritten or cut off. Files
//! that prevent an open are removed only after that, or the records that they hid would come back.
//!
//! A *part* is a segment that belongs to the log, and a *run* is an unbroken sequence of parts (see
//! `runs.rs`). `Examined::torn` has the segments after a torn tail, which an open drops.

use super::Inspector;
use super::chain::base_of;
use super::look::SegmentFile;
use super::problem::{Effect, Problem, ProblemKind};
use super::runs::{Part, Run, run_to_keep, runs};
use super::verify::Examined;
use super::walk::{Piece, Walk};
use crate::commit_hint;
use crate::error::{Corruption, Error, Result};
use crate::ids::{Index, NUMBER_MAX, Term};
use crate::job::run_now;
use crate::log::open_segment::Segment;
use crate::log::segment::{self, Link, SegmentHeader};

/// What would repair a directory, and at what cost.
#[derive(Debug)]
pub struct Repair {
    /// In the order in which they are carried out.
    pub actions: Vec<Action>,
    /// Entries that the log would lose.
    pub loss: Option<Loss>,
    /// Problems that would remain.
    pub unmended: Vec<Problem>,
}

/// One step of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Copy the current hard state into the damaged one of its file's two slots.
    RewriteSlot { number: u64 },
    /// End the log by starting a new segment at index `before`. `link` refers to the last remaining
    /// record, and `last` is its file and end offset.
    EndLog {
        before: Index,
        /// Everything up to here is known to be durable.
        floor: Index,
        generation: u64,
        last: Option<(String, u64)>,
        link: Link,
    },
    /// Remove a file.
    Remove { name: String, why: &'static str },
}

/// Entries that a repair removes from the log. All of them may have been acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    /// The first entry that is lost.
    pub from: Index,
    /// The highest one known to have been in the log; below `from` if there is none.
    pub to: Index,
    /// How many of them can still be read, and their size on disk in bytes.
    pub records: u64,
    pub bytes: u64,
    /// The lowest and the highest term among the readable ones.
    pub terms: Option<(Term, Term)>,
    /// Up to here the log was known to be durable, so those entries were most likely
    /// acknowledged.
    pub durable_index: Index,
}

impl Action {
    fn removes(&self, file: &str) -> bool {
        matches!(self, Action::Remove { name, .. } if name == file)
    }
}

impl Repair {
    /// Whether the store would open after the repair.
    pub fn is_possible(&self) -> bool {
        let refuses = |problem: &Problem| problem.effect == Effect::Refuses;
        !self.unmended.iter().any(refuses)
    }
}

impl Inspector {
    /// What would repair the directory. Changes nothing.
    ///
    /// # Errors
    ///
    /// As [`Inspector::verify`].
    pub fn propose(&self) -> Result<Repair> {
        let examined = self.examine()?;
        let mut repair = Repair {
            actions: Vec::new(),
            loss: None,
            unmended: Vec::new(),
        };
        let mut removals = Vec::new();
        for problem in &examined.problems {
            match remedy_for(problem) {
                Remedy::Slot(number) => repair.actions.push(Action::RewriteSlot { number }),
                Remedy::Remove(why) => {
                    let name = problem.path.file_name().unwrap_or_default();
                    let name = name.to_string_lossy().into_owned();
                    removals.push(Action::Remove { name, why });
                }
                Remedy::RemoveHint => removals.push(Action::Remove {
                    name: commit_hint::NAME.to_owned(),
                    why: STALE_HINT,
                }),
                Remedy::Log => {}
                Remedy::Impossible => repair.unmended.push(problem.clone()),
            }
        }
        if repair.is_possible() {
            self.propose_log_end(&examined, &mut repair, &mut removals)?;
            self.remove_stale_hint(&repair, &mut removals);
        }
        repair.actions.extend(removals);
        Ok(repair)
    }

    /// Removes the commit hint if the repair drops anything, since it may point at a lost entry.
    fn remove_stale_hint(&self, repair: &Repair, removals: &mut Vec<Action>) {
        let ends_log = |action: &Action| matches!(action, Action::EndLog { .. });
        let drops_data = repair.actions.iter().any(ends_log) || !removals.is_empty();
        let is_removed = removals.iter().any(|r| r.removes(commit_hint::NAME));
        if drops_data && self.has(commit_hint::NAME) && !is_removed {
            removals.push(Action::Remove {
                name: commit_hint::NAME.to_owned(),
                why: STALE_HINT,
            });
        }
    }

    /// Proposes to end the log before the first record that can't be read, if there is one. If the
    /// snapshot covers the damage, the parts before the kept run are removed instead.
    fn propose_log_end(
        &self,
        examined: &Examined,
        repair: &mut Repair,
        removals: &mut Vec<Action>,
    ) -> Result<()> {
        if examined.parts.is_empty() && examined.torn.is_empty() {
            return Ok(());
        }
        // `kept` is the last run that begins at or before the first index after the snapshot. So
        // the snapshot covers all parts before it. `None`: no run begins that early.
        let kept = run_to_keep(&runs(&examined.parts), examined.snapshot_end);
        let covered = kept.map_or(0, |run| run.first);
        let mut joints = examined.parts.windows(2).take(covered);
        let has_gap = joints.any(|pair| pair[0].end < pair[1].base);
        // If the whole log ends before the snapshot does, an open drops these parts by itself.
        if has_gap && !examined.ends_before_snapshot() {
            for part in &examined.parts[..covered] {
                let file = &examined.segments[part.segment].name;
                if !removals.iter().any(|removal| removal.removes(file)) {
                    removals.push(Action::Remove {
                        name: file.clone(),
                        why: "the snapshot covers it",
                    });
                }
            }
        }
        // Only zeros follow the records of a clean part.
        let ends_well = |part: &Part| part.read.is_some_and(|read| read.is_clean);
        let is_last = |run: Run| run.last + 1 == examined.parts.len();
        let is_whole = kept.is_some_and(is_last) && examined.parts.last().is_some_and(ends_well);
        if is_whole && examined.torn.is_empty() {
            return Ok(());
        }
        let action = self.end_before(examined, kept)?;
        if let Action::EndLog { before, .. } = &action {
            repair.loss = Some(self.loss(examined, kept, *before)?);
        }
        repair.actions.push(action);
        Ok(())
    }

    /// The action that ends the log after the run that is kept.
    fn end_before(&self, examined: &Examined, kept: Option<Run>) -> Result<Action> {
        let snapshot_end = examined.snapshot_end;
        let generation = next_generation(examined)?;
        // `run.to` is the index after the run's last record.
        let end = kept.filter(|run| run.to > snapshot_end).and_then(|run| {
            let at = examined.parts[run.last].segment;
            Some((run.to, &examined.segments[at], examined.good_header(at)?))
        });
        let Some((before, segment, header)) = end else {
            // The snapshot covers all that is left of the log, so the log begins again after it.
            return Ok(Action::EndLog {
                before: snapshot_end.next(),
                floor: snapshot_end,
                generation,
                last: None,
                link: Link {
                    term: examined.snapshot_term,
                    ..Link::default()
                },
            });
        };
        let link = self.link_to(segment, header, before)?;
        // The remaining records may be only in the page cache, so claim no more as durable than the
        // existing headers do.
        let floor_of = |part: &Part| Some(examined.good_header(part.segment)?.floor);
        let durable = examined.parts.iter().filter_map(floor_of).max();
        Ok(Action::EndLog {
            before,
            floor: durable.unwrap_or_default().min(before.prev()),
            generation,
            last: self.file_of(examined, &link),
            link,
        })
    }

    /// The file that has a link's record, and the offset at which that record ends.
    fn file_of(&self, examined: &Examined, link: &Link) -> Option<(String, u64)> {
        let is_linked_to = |segment: &&SegmentFile| {
            let header = segment.good_header(examined.log_id);
            header.is_some_and(|header| header.generation == link.generation)
        };
        let segment = examined.segments.iter().find(is_linked_to)?;
        Some((segment.name.clone(), link.end))
    }

    /// A link to the record before `before`, which is in this segment or right before it.
    fn link_to(
        &self,
        segment: &SegmentFile,
        header: &SegmentHeader,
        before: Index,
    ) -> Result<Link> {
        if before == header.base {
            return Ok(header.prev); // no record of this segment is kept
        }
        let file = run_now(self.dir.open(&segment.name))?;
        let end = Segment::new(*header, file).locate(before)?;
        Ok(Link {
            term: end.prev_term,
            generation: header.generation,
            end: end.offset,
            crc: end.prev_crc,
            // The flag makes the next open report that acknowledged records may have been cut off.
            doubtful: true,
        })
    }

    /// What is lost if the log ends before `from`.
    fn loss(&self, examined: &Examined, kept: Option<Run>, from: Index) -> Result<Loss> {
        let mut loss = Loss {
            from,
            to: from.prev(),
            records: 0,
            bytes: 0,
            terms: None,
            durable_index: Index(0),
        };
        let parts = &examined.parts[kept.map_or(0, |run| run.last)..];
        let live = parts.iter().map(|part| part.segment);
        for i in live.chain(examined.torn.iter().copied()) {
            let segment = &examined.segments[i];
            // When a segment was begun, everything before it had been written.
            loss.to = loss.to.max(base_of(segment).prev());
            let Some(header) = segment.good_header(examined.log_id) else {
                continue;
            };
            let file = run_now(self.dir.open(&segment.name))?;
            let mut walk = Walk::new(&file, header)?;
            while let Some(piece) = walk.step()? {
                let Piece::Record { header, .. } = piece else {
                    continue;
                };
                // The next segment hides the records from its base on: they are not in the log.
                if segment.next_base().is_some_and(|base| header.index >= base) {
                    break;
                }
                loss.durable_index = loss.durable_index.max(header.sync_floor);
                if header.index >= from {
                    loss.to = loss.to.max(header.index);
                    loss.records += 1;
                    loss.bytes += header.frame_len() as u64;
                    let (low, high) = loss.terms.unwrap_or((header.term, header.term));
                    loss.terms = Some((low.min(header.term), high.max(header.term)));
                }
            }
        }
        Ok(loss)
    }
}

/// A generation above all those in headers, in file names and in the snapshot.
fn next_generation(examined: &Examined) -> Result<u64> {
    let mut highest = examined.min_generation;
    for segment in &examined.segments {
        let in_header = segment.header.good().map_or(0, |header| header.generation);
        highest = highest.max(in_header).max(segment.generation);
    }
    if highest >= NUMBER_MAX {
        return Err(Error::Misuse("there is no higher generation"));
    }
    Ok(highest + 1)
}

const STALE_HINT: &str = "it may refer to entries that are lost";

enum Remedy {
    Slot(u64),
    Remove(&'static str),
    /// The commit hint is past the end of the log.
    RemoveHint,
    /// The changes to the log that `propose_log_end` proposes repair it.
    Log,
    Impossible,
}

fn remedy_for(problem: &Problem) -> Remedy {
    let name = problem.path.file_name().unwrap_or_default();
    let is_segment = segment::parse_name(&name.to_string_lossy()).is_some();
    match &problem.what {
        ProblemKind::Slot { .. } => Remedy::Slot(problem.offset / crate::bytes::SECTOR as u64),
        ProblemKind::TornTail { .. } | ProblemKind::Record { .. } => Remedy::Log,
        ProblemKind::Corrupt(what) => match what {
            // There is no snapshot, so nothing would be left of the log. The missing entries are
            // the beginning of the state machine's history.
            Corruption::Gap { from: Index(1), .. }
            | Corruption::Committed { from: Index(1), .. } => Remedy::Impossible,
            Corruption::DurableRecord
            | Corruption::DamagedTail
            | Corruption::BrokenChain
            | Corruption::Gap { .. } => Remedy::Log,
            Corruption::Committed { .. } => Remedy::RemoveHint,
            Corruption::Foreign if is_segment => Remedy::Remove("it belongs to another log"),
            // Offset 0 means a bad header. Any other offset means that two segments have the same
            // generation, and there is no way to know which is right.
            Corruption::SegmentHeader if problem.offset == 0 => Remedy::Remove("its header is bad"),
            _ => Remedy::Impossible,
        },
        _ => Remedy::Impossible,
    }
}
