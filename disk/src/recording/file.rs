//! The file format of a `Recording`, as `docs/internals/recording.md` describes it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use super::bytes::{PIECE, RESIDENT_MAX, Spilled};
use super::{DataFile, Detail, Disks, End, Event, Existing, Frame, Node, Op, Owner, Recording};

/// A file with a recording begins with these words.
pub const FORMAT: &str = "afterimage recording";
const VERSION: u32 = 2;
const CHECKSUM_LEN: usize = "\nxxh3 0123456789abcdef\n".len();

/// The fields of a [`Recording`], except that `events`, `details` and `bytes` are only counts.
#[derive(Serialize, Deserialize)]
struct Head {
    command: Vec<String>,
    before: Vec<Existing>,
    stacks: Vec<Vec<Frame>>,
    #[serde(default)]
    owners: BTreeMap<String, Owner>,
    notes: BTreeMap<String, u64>,
    end: End,
    events: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    details: Option<usize>,
    bytes: usize,
}

/// Why a file can't be read as a recording.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("not a recording")]
    NotARecording,
    #[error("a recording of version {0}; this afterimage reads versions 1 to {VERSION}")]
    Version(u32),
    #[error("the recording is cut off or damaged: {0}")]
    Damaged(String),
}

impl Recording {
    /// Saves the recording to a file, which is replaced if it exists.
    #[allow(clippy::disallowed_methods)] // The user's file, not the engine's.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        // Version 1 has neither details nor `auto_da_alloc`, and version 2 has both.
        let details = self.auto_da_alloc.then_some(self.details.len());
        if details.is_none() && !self.details.is_empty() {
            let what = "a recording with details but without auto_da_alloc has no file format";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
        let mut out = BufWriter::new(Hashed::new(File::create(path)?));
        let version = if details.is_some() { VERSION } else { 1 };
        writeln!(out, "{FORMAT} {version}")?;
        let head = Head {
            command: self.command.clone(),
            before: self.before.clone(),
            stacks: self.stacks.clone(),
            owners: self.owners.clone(),
            notes: self.notes.clone(),
            end: self.end.clone(),
            events: self.events.len(),
            details,
            bytes: self.byte_count() as usize,
        };
        write_lines(&mut out, &[head])?;
        write_lines(&mut out, &self.events)?;
        write_lines(&mut out, &self.details)?;
        self.copy_bytes_to(&mut out)?;
        if details.is_some() {
            out.flush()?;
            let checksum = out.get_ref().checksum();
            out.write_all(checksum.as_bytes())?;
        }
        out.flush()
    }

    /// Reads what [`Recording::save`] wrote.
    pub fn load(path: &Path) -> Result<Recording, ReadError> {
        Ok(Recording::read(path, &|_| Ok(None))?.0)
    }

    /// Like [`Recording::load`]. The bytes of a large one are copied to the empty file that
    /// `scratch` makes, which gets their number. So it does not matter what happens to `path` later.
    pub fn load_spilling(
        path: &Path,
        memory_max: u64,
        scratch: impl Fn(u64) -> io::Result<File>,
    ) -> Result<Recording, ReadError> {
        let scratch = |bytes: usize| {
            let file = (bytes > RESIDENT_MAX).then(|| scratch(bytes as u64));
            Ok(file.transpose()?.map(DataFile::new))
        };
        let (mut recording, file) = Recording::read(path, &scratch)?;
        recording.spilled = file.map(|file| Spilled::new(file.into(), memory_max));
        Ok(recording)
    }

    /// `scratch` gets the number of bytes, and may return a file for them. That is returned, too.
    #[allow(clippy::disallowed_methods)] // The user's file, not the engine's.
    fn read(
        path: &Path,
        scratch: &dyn Fn(usize) -> io::Result<Option<DataFile>>,
    ) -> Result<(Recording, Option<DataFile>), ReadError> {
        let mut file = Lines {
            file: BufReader::new(File::open(path)?),
            hashed: Hashed::new(io::sink()),
        };
        let version = file.version()?;
        let head: Head = file.next()?;
        let events: Vec<Event> = file.many(head.events)?;
        let details: Vec<Detail> = match (version, head.details) {
            (1, _) => Vec::new(),
            (_, Some(count)) => file.many(count)?,
            (_, None) => return Err(damaged("its second line lacks the number of details")),
        };
        let (scratch, mut data) = (scratch(head.bytes)?, Vec::new());
        file.data(head.bytes, version, &mut |piece| match &scratch {
            Some(scratch) => scratch.append(piece).map(drop),
            None => data.write_all(piece),
        })?;
        let recording = Recording {
            command: head.command,
            before: head.before,
            events,
            details,
            spilled: None,
            data,
            auto_da_alloc: version > 1,
            stacks: head.stacks,
            owners: head.owners,
            notes: head.notes,
            end: head.end,
        };
        if !recording.references_are_valid(head.bytes) {
            return Err(damaged(
                "it refers to bytes or stacks that it does not have",
            ));
        }
        if !recording.offsets_are_valid() {
            return Err(damaged("it has an offset that no file can have"));
        }
        if !recording.details_fit() {
            return Err(damaged("its details do not fit its events"));
        }
        let disks = recording.disks();
        if Disks::new(disks.paths()) != Ok(disks) {
            return Err(damaged("its list of disks is not valid"));
        }
        Ok((recording, scratch))
    }

    fn details_fit(&self) -> bool {
        let fits = |detail: &Detail| {
            let event = self.events.get(detail.at().wrapping_sub(1));
            match (detail, event.map(|event| &event.op)) {
                (Detail::File { at, stat, .. } | Detail::Path { at, stat, .. }, _) => {
                    *at <= self.events.len() && stat.atime.1.max(stat.mtime.1) < 1_000_000_000
                }
                (
                    Detail::Directory { at, .. }
                    | Detail::Copies { at }
                    | Detail::Disk { at, .. }
                    | Detail::WriteBack { at, .. },
                    _,
                ) => *at == 0,
                (Detail::Ranges { .. }, Some(Op::Sync { .. }))
                | (Detail::Within { .. }, Some(Op::SyncAll | Op::CreateUnnamed { .. }))
                | (Detail::Line { .. }, Some(Op::Print { .. }))
                | (Detail::Chown { .. } | Detail::Utimes { .. }, Some(Op::Mode { .. })) => true,
                _ => false,
            }
        };
        // An event has at most one detail about itself, and that comes before those about files.
        let follows = |a: &Detail, b: &Detail| {
            a.at() < b.at() || a.at() == b.at() && (b.is_stat() || b.at() == 0)
        };
        self.details.iter().all(fits) && self.details.is_sorted_by(follows)
    }

    fn offsets_are_valid(&self) -> bool {
        let fits = |offset: u64, len: u64| i64::try_from(offset.saturating_add(len)).is_ok();
        self.events.iter().all(|event| match &event.op {
            Op::Write { offset, data, .. } => fits(*offset, data.len() as u64),
            Op::Allocate { offset, len, .. } => fits(*offset, *len),
            Op::SetLen { len, .. } => fits(0, *len),
            _ => true,
        })
    }

    fn references_are_valid(&self, bytes: usize) -> bool {
        let has_bytes = |range: &Range<usize>| range.start <= range.end && range.end <= bytes;
        let files_are_valid = self.before.iter().all(|existing| match &existing.node {
            Node::File { extents, .. } => extents.iter().all(|(_, range)| has_bytes(range)),
            _ => true,
        });
        let writes_are_valid = self.events.iter().all(|event| match &event.op {
            Op::Write { data, .. } => has_bytes(data),
            _ => true,
        });
        let mut stacks = self.events.iter().filter_map(|event| event.stack);
        files_are_valid
            && writes_are_valid
            && stacks.all(|stack| (stack as usize) < self.stacks.len())
    }
}

fn write_lines(out: &mut impl Write, values: &[impl Serialize]) -> io::Result<()> {
    values.iter().try_for_each(|value| {
        serde_json::to_writer(&mut *out, value)?;
        out.write_all(b"\n")
    })
}

fn damaged(why: impl Into<String>) -> ReadError {
    ReadError::Damaged(why.into())
}

/// Passes bytes on, and keeps their hash.
pub(super) struct Hashed<W> {
    to: W,
    pub hasher: Xxh3Default,
}

impl<W> Hashed<W> {
    pub fn new(to: W) -> Self {
        let hasher = Xxh3Default::new();
        Hashed { to, hasher }
    }

    /// The end of a file of version 2. It has `CHECKSUM_LEN` bytes.
    fn checksum(&self) -> String {
        format!("\nxxh3 {:016x}\n", self.hasher.digest())
    }
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.to.write(bytes)?;
        self.hasher.update(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Reads the parts of a file, in order.
struct Lines {
    file: BufReader<File>,
    hashed: Hashed<io::Sink>,
}

impl Lines {
    fn line(&mut self, len_max: u64) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        (&mut self.file)
            .take(len_max)
            .read_until(b'\n', &mut line)?;
        self.hashed.write_all(&line)?;
        Ok(line)
    }

    fn version(&mut self) -> Result<u32, ReadError> {
        // A byte order mark is not part of what the checksum covers.
        let mark = "\u{feff}".as_bytes();
        if self.file.fill_buf()?.starts_with(mark) {
            self.file.consume(mark.len());
        }
        // A file of another kind may have no line end for gigabytes.
        let line = self.line(100)?;
        let first = std::str::from_utf8(&line).ok();
        match first.and_then(|line| line.strip_prefix(FORMAT)?.trim().parse().ok()) {
            Some(version @ 1..=VERSION) => Ok(version),
            Some(other) => Err(ReadError::Version(other)),
            None => Err(ReadError::NotARecording),
        }
    }

    fn next<T: DeserializeOwned>(&mut self) -> Result<T, ReadError> {
        let line = self.line(u64::MAX)?;
        if line.last() != Some(&b'\n') {
            return Err(damaged("it ends in the middle of a line"));
        }
        serde_json::from_slice(&line).map_err(|error| damaged(error.to_string()))
    }

    fn many<T: DeserializeOwned>(&mut self, count: usize) -> Result<Vec<T>, ReadError> {
        (0..count).map(|_| self.next()).collect()
    }

    /// The written bytes. After them, the file must end, or from version 2 on have its checksum.
    fn data(
        mut self,
        bytes: usize,
        version: u32,
        keep: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), ReadError> {
        let checksum_len = if version > 1 { CHECKSUM_LEN } else { 0 };
        let (mut found, mut piece) = (0, Vec::new());
        while (&mut self.file)
            .take(PIECE as u64)
            .read_to_end(&mut piece)?
            > 0
        {
            // The last bytes may turn out to be the checksum.
            let len = piece.len().saturating_sub(checksum_len);
            self.hashed.write_all(&piece[..len])?;
            keep(&piece[..len.min(bytes.saturating_sub(found))])?;
            found += len;
            piece.drain(..len);
        }
        if found != bytes {
            return Err(damaged(format!(
                "it has {found} bytes of data instead of {bytes}"
            )));
        }
        if version > 1 && piece != self.hashed.checksum().as_bytes() {
            return Err(damaged("its checksum is wrong"));
        }
        Ok(())
    }
}
