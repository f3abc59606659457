//! Pipes, and the standard streams that turn into lines.

use std::collections::VecDeque;
use std::mem;

use rustix::io::{Errno, Result};

use super::transfer::Transfer;
use super::{Context, IN, Kind, OPEN_FLAGS, OUT, ObjectId, Objects, Reply, refuse, require, when};
use crate::interface::{Event, Stream};

const CAPACITY: usize = 64 << 10;
const CAPACITY_MAX: usize = 1 << 20;
const LINE_BYTES_MAX: usize = 16 << 20;

pub struct Output {
    stream: Stream,
    line: Vec<u8>,
    has_had_line: bool,
}

impl Output {
    pub fn new(stream: Stream) -> Output {
        Output {
            stream,
            line: Vec::new(),
            has_had_line: false,
        }
    }

    /// Returns the completed lines. A line loses whatever exceeds the limit.
    pub fn write(&mut self, bytes: &[u8]) -> Vec<Event> {
        let mut lines = Vec::new();
        for (index, piece) in bytes.split(|byte| *byte == b'\n').enumerate() {
            if index > 0 {
                lines.push(self.take_line());
            }
            let room = LINE_BYTES_MAX - self.line.len();
            self.line.extend(&piece[..room.min(piece.len())]);
        }
        lines
    }

    pub fn finish(mut self) -> Option<Event> {
        (!self.line.is_empty()).then(|| self.take_line())
    }

    fn take_line(&mut self) -> Event {
        let line = mem::take(&mut self.line);
        self.has_had_line = true;
        Event::Line(self.stream, String::from_utf8_lossy(&line).into_owned())
    }
}

/// The reading end of a pipe, which owns the contents.
pub struct Pipe {
    pub writer: ObjectId,
    pub bytes: VecDeque<u8>,
    capacity: usize,
}

impl Pipe {
    pub fn is_writable(&self) -> bool {
        self.room() >= libc::PIPE_BUF
    }

    fn room(&self) -> usize {
        self.capacity - self.bytes.len()
    }
}

impl Objects {
    /// A pipe that stays open, and to which only the simulator writes.
    pub fn open_input(&mut self) -> ObjectId {
        self.open(Kind::Input(VecDeque::new()), 0)
    }

    /// A pipe that is at its end.
    pub fn open_empty_input(&mut self) -> ObjectId {
        let pipe = Pipe {
            writer: ObjectId(u64::MAX),
            bytes: VecDeque::new(),
            capacity: CAPACITY,
        };
        self.open(Kind::PipeReader(pipe), 0)
    }

    /// The text is lost if the program has closed its input.
    pub fn write_input(&mut self, id: ObjectId, text: &str) {
        if let Some(Kind::Input(bytes)) = self.all.get_mut(&id).map(|it| &mut it.kind) {
            bytes.extend(text.as_bytes());
            self.wake(id, IN);
        }
    }

    /// A full buffer ends in the middle of a line, and one that has never filled leaves no line at all.
    pub fn has_unflushed_assertions(&self) -> bool {
        self.all.values().any(|object| {
            matches!(&object.kind, Kind::Output(it)
                if it.stream == Stream::Assertions && (!it.has_had_line || !it.line.is_empty()))
        })
    }

    /// Some SDKs give up the file for their assertions unless they can truncate it, or seek in it.
    pub fn acts_as_file(&self, id: ObjectId) -> bool {
        matches!(&self.all[&id].kind, Kind::Output(it) if it.stream == Stream::Assertions)
    }

    pub(super) fn open_pipe(&mut self, at: u64, flags: i32, cx: &Context) -> Result<Reply> {
        if flags & libc::O_DIRECT != 0 {
            return refuse("pipes in packet mode", Errno::INVAL);
        }
        require(flags & !OPEN_FLAGS == 0, Errno::INVAL)?;
        cx.memory.put(at, [-1_i32; 2])?;
        let [reader, writer] = self.next_pair();
        let pipe = Pipe {
            writer,
            bytes: VecDeque::new(),
            capacity: CAPACITY,
        };
        self.open(Kind::PipeReader(pipe), flags);
        self.open(Kind::PipeWriter { reader }, flags);
        Ok(Reply::opens_pair([reader, writer], flags, at))
    }

    /// The pipe of either end, unless its reader has gone.
    pub(super) fn pipe(&mut self, mut id: ObjectId) -> Option<&mut Pipe> {
        if let Kind::PipeWriter { reader } = self.all[&id].kind {
            id = reader;
        }
        match &mut self.all.get_mut(&id)?.kind {
            Kind::PipeReader(pipe) => Some(pipe),
            _ => None,
        }
    }

    pub(super) fn pipe_read(&mut self, id: ObjectId, to: &Transfer) -> Result<usize> {
        require(self.readiness(id) != 0, Errno::AGAIN)?;
        let pipe = self.pipe(id).ok_or(Errno::BADF)?;
        let (writer, was_full) = (pipe.writer, !pipe.is_writable());
        let count = to.drain(&mut pipe.bytes)?;
        self.wake(writer, when(was_full, OUT));
        Ok(count)
    }

    pub(super) fn pipe_write(&mut self, reader: ObjectId, from: &Transfer) -> Result<usize> {
        require(self.all.contains_key(&reader), Errno::PIPE)?;
        let pipe = self.pipe(reader).ok_or(Errno::BADF)?;
        // A write of up to PIPE_BUF bytes is atomic.
        require(pipe.room() >= from.len.min(libc::PIPE_BUF), Errno::AGAIN)?;
        let bytes = from.load(pipe.room())?;
        pipe.bytes.extend(&bytes);
        self.wake(reader, IN);
        Ok(bytes.len())
    }

    pub(super) fn pipe_size(&mut self, id: ObjectId, new: Option<i32>) -> Result<Reply> {
        require(self.mode(id) == libc::S_IFIFO, Errno::BADF)?;
        let wanted = new.map(usize::try_from).transpose().or(Err(Errno::INVAL))?;
        let wanted = wanted.map(|size| size.max(libc::PIPE_BUF).next_power_of_two());
        require(wanted <= Some(CAPACITY_MAX), Errno::PERM)?;
        let Some(pipe) = self.pipe(id) else {
            return Ok(Reply::Done(wanted.unwrap_or(CAPACITY) as i64));
        };
        let (writer, size) = (pipe.writer, wanted.unwrap_or(pipe.capacity));
        require(size >= pipe.bytes.len(), Errno::BUSY)?;
        let has_grown = mem::replace(&mut pipe.capacity, size) < size;
        self.wake(writer, when(has_grown, OUT));
        Ok(Reply::Done(size as i64))
    }
}
