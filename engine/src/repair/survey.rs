//! Reads a segment that may be damaged: which records are intact, which have kept only their index
//! and term, and where the log ended. Unlike `log/scan.rs`, it goes on after a bad record.

use super::{Position, Span};
use crate::bytes::{SECTOR, Sector, first_nonzero, is_sealed};
use crate::dir::Handle;
use crate::entry::{Entry, EntryKind};
use crate::error::Result;
use crate::ids::{Index, Term};
use crate::knob::{Knob, Limit};
use crate::log::record::{self, ALIGN, HEADER, Parsed, RecordHeader, Seed};
use crate::log::segment::{Mark, SegmentHeader, start_mark};
use crate::log::torn::is_unwritten;
use crate::raft::history::TermStart;
use crate::rule::rule;

const READ_BYTES: Limit<usize> = Limit(64 << 10, Knob::SurveyBytes);
/// Data is unreadable only if this many reads of it fail.
const ATTEMPTS: u32 = 3;
/// A piece is read at once, so it ends after this many bytes.
const PIECE_BYTES: Limit<usize> = Limit(256 << 10, Knob::AsideBytes);

/// Tries again after a read error, which may not last.
pub(crate) async fn persistently<T, F>(attempt: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    for _ in 1..ATTEMPTS {
        match attempt().await {
            Err(error @ crate::Error::Io { .. }) if error.is_damage() => {}
            result => return result,
        }
    }
    attempt().await
}

/// `None` for damage.
pub(crate) fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        result => result.map(Some),
    }
}

/// The whole file, and whether a part is unreadable. Such sectors are filled with ones, because
/// zeros would look as if nothing had been written there.
pub(crate) async fn read_tolerantly(file: &Handle) -> Result<(Vec<u8>, bool)> {
    let mut bytes = vec![0; file.len().await? as usize];
    let mut is_unreadable = false;
    for (chunk, at) in bytes
        .chunks_mut(READ_BYTES.get())
        .zip((0..).step_by(READ_BYTES.get()))
    {
        match file.read(chunk, at).await {
            Err(error) if error.is_damage() => {}
            result => {
                result?;
                continue;
            }
        }
        for (sector, at) in chunk.chunks_mut(SECTOR).zip((at..).step_by(SECTOR)) {
            let read = || async move {
                let mut found = [0; SECTOR];
                file.read(&mut found, at).await.map(|_| found)
            };
            match persistently(read).await {
                Ok(found) => sector.copy_from_slice(&found[..sector.len()]),
                Err(error) if error.is_damage() => {
                    sector.fill(0xff);
                    is_unreadable = true;
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok((bytes, is_unreadable))
}

/// A file's header with one flipped bit undone, or else as it is. Without the header, nothing tells
/// which entries the file had. At this length, a CRC-32 never takes two flipped bits for one.
pub(crate) fn corrected(header: &Sector) -> Sector {
    if is_sealed(header) || !rule!(HeadersAreCorrected) {
        return *header;
    }
    let flipped = |bit: usize| {
        let mut header = *header;
        header[bit / 8] ^= 1 << (bit % 8);
        header
    };
    (0..8 * SECTOR)
        .map(flipped)
        .find(is_sealed)
        .unwrap_or(*header)
}

/// A span, and the bytes of its file that have its records.
#[derive(Debug, Clone)]
pub(crate) struct Piece {
    pub span: Span,
    pub bytes: std::ops::Range<usize>,
}

#[derive(Debug)]
pub(crate) struct Survey {
    /// Also those that a later segment has replaced: they are entries of some log of the cluster.
    pub pieces: Vec<Piece>,
    /// The terms whose first entry is intact.
    pub terms: Vec<TermStart>,
    /// The end of the undamaged records at the start, or of those that count.
    pub sound_end: Mark,
    /// The records that count are followed by damage, and not by unwritten space.
    pub is_damaged: bool,
    /// The last record that may have been synced. `None` if it can't be identified.
    pub last: Option<Position>,
}

/// What is found at one offset.
enum Found {
    /// `is_exact`: no bit of its header had to be corrected.
    Intact {
        header: RecordHeader,
        crc: u32,
        is_exact: bool,
    },
    /// Only its header is intact.
    Identified(RecordHeader),
    Unwritten,
    Noise,
}

fn find(bytes: &mut [u8], at: usize, next: Index, seed: &Seed) -> Found {
    let parse =
        |bytes: &[u8]| match record::parse_seeded(&bytes[at..], (bytes.len() - at) as u64, seed) {
            Parsed::Record { header, crc } if header.index >= next => Some((header, crc)),
            _ => None,
        };
    let intact = |(header, crc), is_exact| Found::Intact {
        header,
        crc,
        is_exact,
    };
    if let Some(record) = parse(bytes) {
        return intact(record, true);
    }
    if is_unwritten(&bytes[at..], at as u64, seed) {
        return Found::Unwritten;
    }
    let header = bytes[at..].first_chunk();
    if let Some(header) = header.and_then(|header| RecordHeader::decode_seeded(header, seed))
        && header.index == next
        && rule!(DamagedEntriesKeepTheirIdentity)
    {
        return Found::Identified(header);
    }
    // The index and the term must survive a flipped bit in the header too. Both CRCs confirm the
    // correction.
    for bit in 0..8 * HEADER {
        bytes[at + bit / 8] ^= 1 << (bit % 8);
        if let Some(record) = parse(bytes) {
            return intact(record, false);
        }
        bytes[at + bit / 8] ^= 1 << (bit % 8);
    }
    Found::Noise
}

/// The offset of the first intact record after `at`.
fn next_record(bytes: &[u8], mut at: usize, seed: &Seed) -> Option<usize> {
    const STEP: usize = ALIGN as usize;
    loop {
        at += STEP;
        at += first_nonzero(bytes.get(at..)?)? / STEP * STEP;
        let parsed = record::parse_seeded(&bytes[at..], (bytes.len() - at) as u64, seed);
        if matches!(parsed, Parsed::Record { .. }) {
            return Some(at);
        }
    }
}

/// A leader's blank entry names the term before it, so that it can be linked without that entry.
fn named_prev_term(header: &RecordHeader, frame: &[u8]) -> Option<Term> {
    let data = header.entry(frame).data.first_chunk().copied();
    let data = data.filter(|_| header.kind == EntryKind::Blank)?;
    Some(Term(u64::from_le_bytes(data)))
}

/// `bytes` are the whole file. Its records count up to the index `until`, which is exclusive.
pub(crate) fn survey(bytes: &mut [u8], segment: &SegmentHeader, until: Index) -> Survey {
    let (seed, start) = (Seed::new(segment.nonce), start_mark(segment));
    let mut survey = Survey {
        pieces: Vec::new(),
        terms: Vec::new(),
        sound_end: start,
        is_damaged: false,
        last: None,
    };
    let mut last = Position::new(start.prev_term, start.index.prev());
    // Whether nothing lies between `last` and the offset.
    let mut is_adjacent = true;
    // The log ended at unwritten space, unless a later record shows that more was synced.
    let mut torn_after: Option<Position> = None;
    let mut next_at = Some(start.offset as usize).filter(|at| *at <= bytes.len());
    while let Some(at) = next_at {
        let found = find(bytes, at, last.index.next(), &seed);
        let is_sound = at as u64 == survey.sound_end.offset && survey.sound_end.index < until;
        let (header, is_intact) = match found {
            Found::Intact {
                header,
                crc,
                is_exact,
            } => {
                if is_sound && is_exact && header.index == survey.sound_end.index {
                    survey.sound_end = Mark {
                        index: header.index.next(),
                        offset: (at + header.frame_len()) as u64,
                        prev_crc: crc,
                        prev_term: header.term,
                    };
                } else {
                    survey.is_damaged |= is_sound;
                }
                (header, true)
            }
            Found::Identified(header) => {
                survey.is_damaged |= is_sound;
                (header, false)
            }
            Found::Unwritten | Found::Noise => {
                if matches!(found, Found::Unwritten) {
                    torn_after.get_or_insert(last);
                } else {
                    survey.is_damaged |= is_sound;
                }
                (next_at, is_adjacent) = (next_record(bytes, at, &seed), false);
                continue;
            }
        };
        if torn_after
            .take_if(|end| header.sync_floor > end.index)
            .is_some()
        {
            survey.is_damaged |= survey.sound_end.index < until;
        }
        let end = at + header.frame_len();
        let follows = is_adjacent && header.index == last.index.next();
        let named = || named_prev_term(&header, &bytes[at..end]).filter(|_| is_intact);
        let span = Span {
            term: header.term,
            first: header.index,
            last: header.index,
            is_intact,
            prev_term: follows.then_some(last.term).or_else(named),
        };
        if is_intact {
            survey
                .terms
                .extend(TermStart::of_blank(header.entry(&bytes[at..end])));
        }
        add(&mut survey.pieces, span, at..end);
        (last, is_adjacent, next_at) = (span.end(), true, Some(end));
    }
    survey.last = torn_after;
    survey
}

fn add(pieces: &mut Vec<Piece>, span: Span, bytes: std::ops::Range<usize>) {
    if let Some(last) = pieces.last_mut()
        && last.bytes.end == bytes.start
        && last.bytes.len() < PIECE_BYTES.get()
        && last.span.absorb(&span)
    {
        last.bytes.end = bytes.end;
    } else {
        pieces.push(Piece { span, bytes });
    }
}

/// The entries in the bytes of an intact piece, up to the first that has been damaged since.
pub(crate) fn entries_of(bytes: &mut [u8], first: Index, nonce: u64) -> Vec<Entry> {
    let (seed, mut at, mut entries) = (Seed::new(nonce), 0, Vec::new());
    while let Found::Intact { header, .. } = find(bytes, at, first, &seed) {
        let frame = &mut bytes[at..at + header.frame_len()];
        record::unmask(frame, header.data_len, &seed);
        entries.push(header.entry(frame).to_entry());
        at += frame.len();
    }
    entries
}
