//! Finds the intact records on a member's disk, by `docs/internals/format.md`. It shares no code with the
//! engine's repair, which the checkers judge by it.

use std::ops::Range;
use std::path::Path;

use afterimage_engine::fs::File;
use afterimage_engine::repair::Position;
use afterimage_engine::{Index, Term};
use afterimage_sim::disk::{Fates, SimFs};
use afterimage_sim::plan::DIR;
pub(crate) use afterimage_sim::plan::SECTOR;

pub(crate) const HEADER: usize = 40;
const NONCE_AT: usize = 40;
const ALIGN: usize = 8;
const FRAME_MIN: usize = 48;

/// One intact copy of an entry.
#[derive(Debug, Clone)]
pub(crate) struct EntryCopy {
    pub position: Position,
    /// The index that its record states to be durable.
    pub floor: Index,
    pub is_masked: bool,
    /// A flipped bit in it can look like a sector that was never written.
    pub has_zero_sector: bool,
    pub file: String,
    pub bytes: Range<usize>,
}

/// The names in the member's directory, sorted.
pub(crate) fn names(disk: &SimFs) -> Vec<String> {
    let listed = disk.fork().boot().list(Path::new(DIR)).unwrap_or_default();
    let mut names = Vec::from_iter(
        listed
            .iter()
            .map(|name| name.to_string_lossy().into_owned()),
    );
    names.sort();
    names
}

/// The durable ones in all segments, also in those that were set aside.
pub(crate) fn copies(disk: &SimFs) -> Vec<EntryCopy> {
    let disk = disk.fork();
    disk.power_cut_unreported(&Fates::Lose);
    let (fs, mut found) = (disk.boot(), Vec::new());
    for name in names(&disk).iter().filter(|name| name.contains("log-")) {
        let file = fs.open(&Path::new(DIR).join(name)).expect("it is listed");
        records(name, &readable(&*file), &mut found);
    }
    found
}

/// [`copies`], without the records of a live segment that a newer one has replaced.
pub(crate) fn current_copies(disk: &SimFs) -> Vec<EntryCopy> {
    let first_and_generation = |name: &str| {
        let (first, rest) = name.split_once("log-")?.1.split_once('-')?;
        let generation = u64::from_str_radix(rest.strip_suffix(".seg")?, 16).ok()?;
        Some((Index(first.parse().ok()?), generation))
    };
    let mut all = copies(disk);
    let segments = Vec::from_iter(names(disk).iter().filter_map(|it| first_and_generation(it)));
    all.retain(|copy| {
        let live = first_and_generation(&copy.file).filter(|_| copy.file.starts_with("log-"));
        live.is_none_or(|(_, own)| {
            (segments.iter()).all(|(first, other)| *other <= own || *first > copy.position.index)
        })
    });
    all
}

/// [`current_copies`], without those of a segment whose deletion is only waiting for a sync.
pub(crate) fn lasting_copies(disk: &SimFs) -> Vec<EntryCopy> {
    let (mut all, present) = (current_copies(disk), names(disk));
    // A segment that is set aside gets a prefix.
    all.retain(|copy| present.iter().any(|name| name.ends_with(&copy.file)));
    all
}

/// Whether the file is a durable segment or snapshot whose header is intact.
pub(crate) fn has_intact_header(disk: &SimFs, name: &str) -> bool {
    let disk = disk.fork();
    disk.power_cut_unreported(&Fates::Lose);
    (name == "snapshot" || name.starts_with("log-"))
        && contents(&disk, name).is_some_and(|bytes| begins_with_header(&bytes))
}

/// Whether the header of this file, which may be a temporary one, is damaged in more than the one
/// bit that a member must correct.
pub(crate) fn has_lost_header(disk: &SimFs, name: &str) -> bool {
    let disk = disk.fork();
    disk.evict();
    contents(&disk, name).is_some_and(|mut bytes| {
        let is_intact = begins_with_header(&bytes);
        let mut bits = 0..8 * bytes.len().min(SECTOR);
        let mends = |bit: usize| {
            bytes[bit / 8] ^= 1 << (bit % 8);
            let is_mended = begins_with_header(&bytes);
            bytes[bit / 8] ^= 1 << (bit % 8);
            is_mended
        };
        !is_intact && !bits.any(mends)
    })
}

fn contents(disk: &SimFs, name: &str) -> Option<Vec<u8>> {
    let file = disk.boot().open(&Path::new(DIR).join(name));
    file.ok().map(|file| readable(&*file))
}

/// The segments that end with a record that lacks exactly one bit, in the zero bytes that end its CRC.
/// A short write and a flipped bit both leave that, so no member can tell which has happened.
/// A segment that was set aside is listed by its first name.
pub(crate) fn ambiguous_tails(disk: &SimFs) -> Vec<String> {
    let fs = disk.fork().boot();
    let if_ambiguous = |name: String| {
        let segment = &name[name.find("log-")?..];
        let file = fs.open(&Path::new(DIR).join(&name)).expect("it is listed");
        lacks_one_last_bit(readable(&*file)).then(|| segment.to_owned())
    };
    names(disk).into_iter().filter_map(if_ambiguous).collect()
}

pub(crate) fn has_ambiguous_tail(disk: &SimFs) -> bool {
    !ambiguous_tails(disk).is_empty()
}

fn lacks_one_last_bit(mut segment: Vec<u8>) -> bool {
    let count = |bytes: &[u8]| {
        let mut found = Vec::new();
        records("", bytes, &mut found);
        found.len()
    };
    let intact = count(&segment);
    let written = segment
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |at| at + 1);
    let end = written.next_multiple_of(ALIGN).min(segment.len());
    (8 * written..8 * end).any(|bit| {
        segment[bit / 8] = 1 << (bit % 8);
        let is_completed = count(&segment) > intact;
        segment[bit / 8] = 0;
        is_completed
    })
}

pub(super) fn begins_with_header(bytes: &[u8]) -> bool {
    (bytes.get(..SECTOR)).is_some_and(|header| ends_with_crc(&[], header))
}

pub(crate) fn readable(file: &dyn File) -> Vec<u8> {
    let mut bytes = vec![0; file.len().expect("a fork has no faults") as usize];
    if file.read_at(&mut bytes, 0).is_ok() {
        return bytes;
    }
    for (sector, at) in bytes.chunks_mut(SECTOR).zip((0..).step_by(SECTOR)) {
        if file.read_at(sector, at).is_err() {
            sector.fill(0xff);
        }
    }
    bytes
}

pub(super) fn ends_with_crc(seed: &[u8], bytes: &[u8]) -> bool {
    let (body, stored) = bytes.split_at(bytes.len() - 4);
    let mut crc = crc32fast::Hasher::new();
    crc.update(seed);
    crc.update(body);
    crc.finalize().to_le_bytes() == stored
}

fn records(file: &str, bytes: &[u8], found: &mut Vec<EntryCopy>) {
    if !begins_with_header(bytes) {
        return;
    }
    let number = |at: usize| u64::from_le_bytes(*bytes[at..].first_chunk().expect("in a frame"));
    let mut at = SECTOR;
    while at + FRAME_MIN <= bytes.len() {
        let len = (number(at) as u32 as usize).next_multiple_of(ALIGN);
        let frame = bytes.get(at..at + len).filter(|_| len >= FRAME_MIN);
        if frame.is_some_and(|frame| ends_with_crc(&bytes[NONCE_AT..][..8], frame)) {
            found.push(EntryCopy {
                position: Position::new(Term(number(at + 16)), Index(number(at + 8))),
                floor: Index(number(at + 8).saturating_sub(number(at + 32) >> 32)),
                is_masked: bytes[at + 5] != 0,
                has_zero_sector: (bytes.get(at.next_multiple_of(SECTOR)..at + len))
                    .is_some_and(|it| it.as_chunks().0.contains(&[0; SECTOR])),
                file: file.to_owned(),
                bytes: at..at + len,
            });
            at += len;
        } else {
            at += ALIGN;
        }
    }
}

#[cfg(test)]
fn segment_with(data: u8) -> Vec<u8> {
    let mut segment = vec![0; SECTOR - 4];
    segment.extend(crc32fast::hash(&segment).to_le_bytes());
    let mut record = [data; FRAME_MIN - 4];
    record[..4].copy_from_slice(&(FRAME_MIN as u32).to_le_bytes());
    segment.extend(record);
    segment.extend(crc32fast::hash(&[&[0; 8][..], &record].concat()).to_le_bytes());
    segment
}

#[test]
fn a_tail_is_ambiguous_only_if_one_bit_completes_it() {
    let mut ambiguous = 0;
    for data in 0..=u8::MAX {
        let mut segment = segment_with(data);
        assert!(!lacks_one_last_bit(segment.clone()));
        let lacks_one = std::mem::take(segment.last_mut().unwrap()).count_ones() == 1;
        assert_eq!(lacks_one_last_bit(segment), lacks_one);
        ambiguous += u32::from(lacks_one);
    }
    assert!(ambiguous > 0);
}

#[test]
fn a_copy_lasts_if_it_is_being_set_aside_but_not_if_it_is_being_deleted() {
    let (disk, dir) = (SimFs::new(1), Path::new(DIR));
    let (live, aside) = (dir.join("log-1-1.seg"), dir.join("damaged-1-log-1-1.seg"));
    let fs = disk.boot();
    fs.create_dir(dir).unwrap();
    let file = fs.create_new(&live).unwrap();
    file.write_at(&segment_with(1), 0).unwrap();
    disk.power_cut(&Fates::KeepAll);
    let fs = disk.boot();
    fs.rename(&live, &aside).unwrap();
    assert_eq!(lasting_copies(&disk).len(), 1);
    fs.unlink(&aside).unwrap();
    assert_eq!(current_copies(&disk).len(), 1);
    assert_eq!(lasting_copies(&disk).len(), 0);
}
