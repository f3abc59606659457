//! Checks a store's directory without changing it, for `afterimage log verify` and before a repair.
//! `chain.rs` checks the log's records; all else is here. Offsets are those of `docs/internals/format.md`.
//!
//! A segment (log file) is *live* if it is part of the log, and *dead* if a snapshot discarded it.
//! A problem `Refuses` if the store does not open, and `FailsOnRead` if only a later read fails.

use std::path::Path;

use super::look::{Chunk, Decoded, SegmentFile, SegmentState, SnapshotFile};
use super::problem::{Effect, Problem, ProblemKind};
use super::runs::Part;
use super::{Inspector, is_read_error, is_unfinished};
use crate::bytes::LOG_ID_AT;
use crate::commit_hint;
use crate::error::{Corruption, Error, Result};
use crate::format::VERSION;
use crate::hard_state::{self, HardStateFile};
use crate::ids::{Index, Term};
use crate::job::run_now;
use crate::log::segment::{self, GENERATION_AT, SegmentHeader};
use crate::recovery::{LOCK, survey};
use crate::repair::aside::is_aside;
use crate::repair::file;
use crate::shared::reserve;
use crate::snapshot::{self, SnapshotReader};
use crate::store::Report;

/// The result of examining a directory.
#[derive(Debug)]
pub struct Verified {
    /// What an open would report now, or why it would refuse. The answer comes from the code that
    /// opens a store.
    pub opens: Result<Report>,
    /// In this order: hard state, snapshot, segments, commit hint.
    pub problems: Vec<Problem>,
    /// Files that the log does not need, and why. They are not problems. An open or the cleaner
    /// removes those that belong to the store.
    pub garbage: Vec<(String, &'static str)>,
    /// The number of live segments.
    pub segments: usize,
    /// The number of live records that are valid, and their size in bytes.
    pub records: u64,
    pub bytes: u64,
}

impl Verified {
    /// Nothing is wrong.
    pub fn is_clean(&self) -> bool {
        self.problems.is_empty()
    }
}

/// Everything that was found, for [`Verified`] and for a repair.
pub(super) struct Examined {
    pub opens: Result<Report>,
    pub problems: Vec<Problem>,
    pub garbage: Vec<(String, &'static str)>,
    pub log_id: Option<u64>,
    /// The snapshot's last index, last term and `min_generation`; all 0 without a snapshot.
    pub snapshot_end: Index,
    pub snapshot_term: Term,
    pub min_generation: u64,
    /// All segments, sorted by base (the index of their first record).
    pub segments: Vec<SegmentFile>,
    /// The live segments, each with its range of the log.
    pub parts: Vec<Part>,
    /// Indexes into `segments` of those that an open drops as part of a torn tail: see
    /// [`Report::torn_segments`].
    pub torn: Vec<usize>,
    /// The highest index that any header states to be durable.
    pub floor: Index,
}

impl Examined {
    /// The header of `segments[at]`, if it is valid and matches the file name.
    pub fn good_header(&self, at: usize) -> Option<&SegmentHeader> {
        self.segments[at].good_header(self.log_id)
    }

    /// Whether the log ends before the snapshot does. An open then drops all of its segments.
    pub fn ends_before_snapshot(&self) -> bool {
        let last = self.parts.last();
        last.is_some_and(|last| last.end <= self.snapshot_end)
    }
}

impl Inspector {
    /// Reads and checks everything, as a plain store would. For a cluster's member, also call
    /// [`Inspector::verify_member`].
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if the directory cannot be listed or a file vanishes. A
    /// file that cannot be read is a problem, not an error.
    pub fn verify(&self) -> Result<Verified> {
        let examined = self.examine()?;
        let parts = examined.parts.iter();
        Ok(Verified {
            segments: examined.parts.len(),
            records: parts.clone().map(|part| part.end - part.base).sum(),
            bytes: parts.filter_map(|part| Some(part.read?.bytes)).sum(),
            opens: examined.opens,
            problems: examined.problems,
            garbage: examined.garbage,
        })
    }

    pub(super) fn examine(&self) -> Result<Examined> {
        let opens = run_now(survey(&self.dir, &self.names));
        let mut problems = Vec::from_iter(self.check_slots());
        let log_id = self.check_log_id(&mut problems)?;
        let snapshot = self.check_snapshot(log_id, &mut problems)?;
        let min_generation = snapshot.map_or(0, |header| header.min_generation);
        let mut segments = self.segments(min_generation)?;
        segments.sort_by_key(|segment| match &segment.header {
            Decoded::Good(header) => (header.base, header.generation),
            _ => (segment.base, segment.generation),
        });
        let mut examined = Examined {
            opens,
            problems,
            garbage: self.garbage(&segments),
            log_id,
            snapshot_end: snapshot.map_or(Index(0), |header| header.last_index),
            snapshot_term: snapshot.map_or(Term(0), |header| header.last_term),
            min_generation,
            segments,
            parts: Vec::new(),
            torn: Vec::new(),
            floor: Index(0),
        };
        // The order matters: `check_chain` lists the `parts`, `check_records` finds where they end,
        // and `check_hint` needs that end.
        self.check_headers(&mut examined);
        self.check_chain(&mut examined)?;
        self.check_records(&mut examined)?;
        self.check_hint(&mut examined)?;
        self.check_against_open(&mut examined);
        Ok(examined)
    }

    pub(super) fn problem(
        &self,
        name: &str,
        offset: u64,
        what: ProblemKind,
        effect: Effect,
    ) -> Problem {
        Problem {
            path: self.dir.join(name),
            offset,
            what,
            effect,
        }
    }

    /// Entries are missing. An open names the file at which it notices that, which may be intact.
    pub(super) fn lacks(&self, what: ProblemKind, effect: Effect) -> Problem {
        Problem {
            path: self.dir.path().to_owned(),
            offset: 0,
            what,
            effect,
        }
    }

    pub(super) fn refuses(&self, name: &str, offset: u64, what: ProblemKind) -> Problem {
        self.problem(name, offset, what, Effect::Refuses)
    }

    /// Checks the hard state file: two *slots*, which take turns to store the term and vote.
    /// One bad slot is a problem (`rotten_at`) only if it may have held a newer acknowledged state.
    fn check_slots(&self) -> Option<Problem> {
        if !self.has(hard_state::NAME) {
            let missing = ProblemKind::Corrupt(Corruption::NoHardState);
            return (!self.is_new()).then(|| self.refuses(hard_state::NAME, 0, missing));
        }
        match run_now(HardStateFile::open(&self.dir)) {
            Ok((file, rotten_at)) => {
                let term = file.current.hard_state.term;
                Some(self.refuses(hard_state::NAME, rotten_at?, ProblemKind::Slot { term }))
            }
            Err(error) => Some(self.refusal(&error)),
        }
    }

    /// Returns the log's ID. If the snapshot and all segments agree on another ID than the hard state,
    /// the hard state is the foreign file, and a repair must not remove the whole log for it.
    fn check_log_id(&self, problems: &mut Vec<Problem>) -> Result<Option<u64>> {
        let (own, snapshot, segments) = (self.log_id()?, self.snapshot()?, self.segments(0)?);
        let of_snapshot = snapshot.and_then(|it| Some(it.good()?.header.log_id));
        let of_segments = segments
            .iter()
            .filter_map(|it| Some(it.header.good()?.log_id));
        let others: Vec<u64> = of_segments.chain(of_snapshot).collect();
        match others[..] {
            [id, _, ..]
                if own.is_some_and(|own| own != id) && others.iter().all(|it| *it == id) =>
            {
                let what = ProblemKind::Corrupt(Corruption::Foreign);
                problems.push(self.refuses(hard_state::NAME, LOG_ID_AT, what));
                Ok(Some(id))
            }
            _ => Ok(own),
        }
    }

    /// Adds the snapshot's problems. Returns its header, if there is a valid one.
    fn check_snapshot(
        &self,
        log_id: Option<u64>,
        problems: &mut Vec<Problem>,
    ) -> Result<Option<snapshot::Header>> {
        let Some(found) = self.snapshot()? else {
            return Ok(None);
        };
        let opened = run_now(SnapshotReader::open(&self.dir));
        problems.extend(match (&opened, &found) {
            (Err(error), _) | (_, Decoded::Failed(error)) => Some(self.refusal(error)),
            (_, Decoded::Good(file)) if log_id.is_none_or(|id| id == file.header.log_id) => {
                self.check_chunks(file)
            }
            (_, Decoded::Good(_)) => {
                let what = ProblemKind::Corrupt(Corruption::Foreign);
                Some(self.refuses(snapshot::NAME, LOG_ID_AT, what))
            }
            // The two reads of the header gave different bytes.
            (_, Decoded::Bad | Decoded::Newer(_)) => {
                let what = ProblemKind::Corrupt(Corruption::SnapshotHeader);
                Some(self.refuses(snapshot::NAME, 0, what))
            }
        });
        Ok(found.good().map(|file| file.header))
    }

    fn check_chunks(&self, file: &SnapshotFile) -> Option<Problem> {
        let mut sum = crc32fast::Hasher::new();
        // Report all bad chunks as one problem, since there may be very many.
        let mut first_bad = None;
        let mut bad = 0;
        for chunk in file.read_chunks() {
            match chunk {
                Err(e) => {
                    let what = ProblemKind::Unreadable(e);
                    return Some(self.problem(snapshot::NAME, 0, what, Effect::FailsOnRead));
                }
                Ok(Chunk { crc: Some(crc), .. }) => sum.update(&crc.to_le_bytes()),
                Ok(bad_chunk) => {
                    first_bad.get_or_insert((bad_chunk.number, bad_chunk.offset));
                    bad += 1;
                }
            }
        }
        let (offset, what) = match first_bad {
            Some((first, offset)) => (offset, ProblemKind::Chunks { first, bad }),
            None if sum.finalize() != file.header.data_crc => (56, ProblemKind::Sum), // at the CRC
            None => return None,
        };
        Some(self.problem(snapshot::NAME, offset, what, Effect::FailsOnRead))
    }

    fn garbage(&self, segments: &[SegmentFile]) -> Vec<(String, &'static str)> {
        let segments = segments.iter().filter_map(|segment| {
            let why = match segment.state {
                SegmentState::Live { .. } => return None,
                SegmentState::Hidden => "a newer segment hides it",
                SegmentState::Dead => "the snapshot discarded it",
            };
            Some((segment.name.clone(), why))
        });
        let others = self.names.iter().filter_map(|name| {
            let known = [
                LOCK,
                hard_state::NAME,
                snapshot::NAME,
                commit_hint::NAME,
                file::NAME,
                file::SUSPECT,
                file::OUTVOTED,
            ];
            let is_needed = known.contains(&name.as_str())
                || name == reserve::NAME
                || segment::parse_name(name).is_some();
            let why = if is_needed {
                return None;
            } else if is_aside(name) {
                "set aside by a repair, and needed until that is done"
            } else if name.starts_with(file::OUTVOTED) {
                "a server's copy of its outvoted state, which only an operator deletes"
            } else if matches!(name.as_str(), "confirmed" | "disputed") {
                "a server's record of its comparisons, which it needs"
            } else if matches!(
                name.as_str(),
                "identity" | "identity.copy" | "identity.opened"
            ) {
                "a server's identity, which it needs"
            } else if is_unfinished(name) {
                "unfinished"
            } else if name.ends_with(".tmp") {
                "not ours, but the next open removes it"
            } else {
                "not ours"
            };
            Some((name.clone(), why))
        });
        segments.chain(others).collect()
    }

    fn check_headers(&self, examined: &mut Examined) {
        let mut generations: Vec<u64> = Vec::new();
        for segment in &examined.segments {
            let is_dead = segment.generation < examined.min_generation;
            let (offset, what) = match &segment.header {
                Decoded::Bad if is_dead => continue,
                Decoded::Bad => (0, ProblemKind::Corrupt(Corruption::SegmentHeader)),
                Decoded::Newer(found) => (0, too_new(*found)),
                Decoded::Failed(e) => (0, ProblemKind::Unreadable(e.clone())),
                Decoded::Good(header) if examined.log_id.is_some_and(|id| id != header.log_id) => {
                    (LOG_ID_AT, ProblemKind::Corrupt(Corruption::Foreign))
                }
                Decoded::Good(header) if header.file_name() != segment.name => {
                    let truth = header.file_name();
                    (0, ProblemKind::Misnamed { truth })
                }
                // A generation is a segment's serial number, so it must be unique. `repair.rs`
                // tells this problem from a bad header by its offset.
                Decoded::Good(header) if generations.contains(&header.generation) => (
                    GENERATION_AT,
                    ProblemKind::Corrupt(Corruption::SegmentHeader),
                ),
                Decoded::Good(header) => {
                    generations.push(header.generation);
                    continue;
                }
            };
            let problem = self.refuses(&segment.name, offset, what);
            examined.problems.push(problem);
        }
    }

    /// Checks that the log reaches the commit hint, a stored index that was committed and durable.
    /// An open checks this last and stops at its first error, so `examined.opens` may not show it.
    fn check_hint(&self, examined: &mut Examined) -> Result<()> {
        let Some(log_id) = examined.log_id.filter(|_| self.has(commit_hint::NAME)) else {
            return Ok(());
        };
        let log_end = match examined.parts.last() {
            Some(last) if last.read.is_some() => last.end.prev(),
            Some(_) => return Ok(()), // the unreadable segment is reported separately
            None => Index(0),
        };
        let end = log_end.max(examined.snapshot_end);
        let what = match run_now(commit_hint::read(&self.dir, log_id)) {
            Ok(found) => match found.hint {
                Some(hint) if hint > end => {
                    let (from, to) = (end.next(), hint);
                    let what = ProblemKind::Corrupt(Corruption::Committed { from, to });
                    examined.problems.push(self.lacks(what, Effect::Refuses));
                    return Ok(());
                }
                _ => return Ok(()),
            },
            Err(Error::Version { found, .. }) => too_new(found),
            Err(e) if is_read_error(&e) => ProblemKind::Unreadable(e),
            Err(e) => return Err(e),
        };
        let problem = self.refuses(commit_hint::NAME, commit_hint::INDEX_AT, what);
        examined.problems.push(problem);
        Ok(())
    }

    /// If an open refuses for a reason that was not found here, that is a problem too.
    fn check_against_open(&self, examined: &mut Examined) {
        let Err(error) = &examined.opens else { return };
        let problems = &mut examined.problems;
        if let Error::Corrupt {
            what: Corruption::DamagedTail,
            ..
        } = error
        {
            problems.retain(|problem| !matches!(problem.what, ProblemKind::TornTail { .. }));
        }
        if !problems.iter().any(|p| p.effect == Effect::Refuses) {
            problems.push(self.refusal(error));
        }
    }

    /// The problem that an error of an open stands for.
    fn refusal(&self, error: &Error) -> Problem {
        let (path, offset, what): (&Path, _, _) = match error {
            Error::Corrupt { path, offset, what } => {
                (path, *offset, ProblemKind::Corrupt(what.clone()))
            }
            Error::Version { path, found, .. } => (path, 0, too_new(*found)),
            Error::Io { path, .. } => (path, 0, ProblemKind::Unreadable(error.clone())),
            _ => (self.dir.path(), 0, ProblemKind::Unreadable(error.clone())),
        };
        Problem {
            path: path.to_owned(),
            offset,
            what,
            effect: Effect::Refuses,
        }
    }
}

fn too_new(found: u32) -> ProblemKind {
    ProblemKind::Version {
        found,
        known: VERSION,
    }
}
