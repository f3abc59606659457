//! The file format of a `Recording`, which holds a program's file operations and printed lines.
//!
//! The first line has the format and its version. The second one is the [`Head`] as JSON. Then each
//! event is a line of JSON. After the last event come the written bytes, up to the end of the file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{End, Event, Existing, Frame, Node, Op, Owner, Recording};

/// A file with a recording begins with these words.
pub const FORMAT: &str = "afterimage recording";
const VERSION: u32 = 1;

/// The fields of a [`Recording`], except that `events` and `bytes` are only counts.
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
    bytes: usize,
}

/// Why a file can't be read as a recording.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("not a recording")]
    NotARecording,
    #[error("a recording of version {0}; this afterimage reads version {VERSION}")]
    Version(u32),
    #[error("the recording is cut off or damaged: {0}")]
    Damaged(String),
}

impl Recording {
    /// Saves the recording to a file, which is replaced if it exists.
    #[allow(clippy::disallowed_methods)] // The user's file, not the engine's.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        let mut out = BufWriter::new(File::create(path)?);
        writeln!(out, "{FORMAT} {VERSION}")?;
        let head = Head {
            command: self.command.clone(),
            before: self.before.clone(),
            stacks: self.stacks.clone(),
            owners: self.owners.clone(),
            notes: self.notes.clone(),
            end: self.end.clone(),
            events: self.events.len(),
            bytes: self.data.len(),
        };
        serde_json::to_writer(&mut out, &head)?;
        out.write_all(b"\n")?;
        for event in &self.events {
            serde_json::to_writer(&mut out, event)?;
            out.write_all(b"\n")?;
        }
        out.write_all(&self.data)?;
        out.flush()
    }

    /// Reads what [`Recording::save`] wrote.
    #[allow(clippy::disallowed_methods)] // The user's file, not the engine's.
    pub fn load(path: &Path) -> Result<Recording, ReadError> {
        let mut file = BufReader::new(File::open(path)?);
        let mut line = Vec::new();
        // A file of another kind may have no line end for gigabytes.
        (&mut file).take(100).read_until(b'\n', &mut line)?;
        let first = std::str::from_utf8(&line).ok();
        let version = first.and_then(|line| line.strip_prefix(FORMAT)?.trim().parse().ok());
        match version {
            Some(VERSION) => (),
            Some(other) => return Err(ReadError::Version(other)),
            None => return Err(ReadError::NotARecording),
        }
        let head: Head = read_line(&mut file, &mut line)?;
        let events = (0..head.events).map(|_| read_line(&mut file, &mut line));
        let events: Vec<Event> = events.collect::<Result<_, _>>()?;
        let mut data = Vec::new();
        file.read_to_end(&mut data)?;
        if data.len() != head.bytes {
            let (found, bytes) = (data.len(), head.bytes);
            return Err(ReadError::Damaged(format!(
                "it has {found} bytes of data instead of {bytes}"
            )));
        }
        let recording = Recording {
            command: head.command,
            before: head.before,
            events,
            data,
            stacks: head.stacks,
            owners: head.owners,
            notes: head.notes,
            end: head.end,
        };
        if !recording.references_are_valid() {
            let why = "it refers to bytes or stacks that it does not have";
            return Err(ReadError::Damaged(why.into()));
        }
        Ok(recording)
    }

    fn references_are_valid(&self) -> bool {
        let has_bytes = |range: &Range<usize>| self.data.get(range.clone()).is_some();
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

fn read_line<T: for<'a> Deserialize<'a>>(
    file: &mut impl BufRead,
    line: &mut Vec<u8>,
) -> Result<T, ReadError> {
    line.clear();
    file.read_until(b'\n', line)?;
    if line.last() != Some(&b'\n') {
        return Err(ReadError::Damaged("it ends in the middle of a line".into()));
    }
    serde_json::from_slice(line).map_err(|error| ReadError::Damaged(error.to_string()))
}
