//! The recording in progress. A back end adds each file operation and each printed line of the
//! program here, in order, with the bytes that were written.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::acks::AckTexts;
use super::content::Bytes;
use super::notes::Note;
use crate::recording::{By, Detail, Event, FileId, Op, Owner};

/// The longest write that the kernel passes on in one piece.
pub const WHOLE_WRITE: usize = 1 << 20;

#[derive(Debug, Default)]
pub struct Log {
    pub bytes: Bytes,
    pub events: Vec<Event>,
    /// Their number, for those who can't lock the log.
    pub event_count: Arc<AtomicUsize>,
    pub details: Vec<Detail>,
    /// Warnings for the user, each with the number of times it occurred.
    pub notes: BTreeMap<String, u64>,
    /// See [`Recording::owners`](crate::recording::Recording::owners).
    pub owners: BTreeMap<String, Owner>,
    /// The names of programs that wrote files without the preloaded library. Some of their
    /// operations are not seen.
    pub without_library: BTreeSet<String>,
    pub caller: Caller,
    pub acks: AckTexts,
    printed: Printed,
    next_file: u64,
    operations: u32,
}

/// The number of a call stack, and its [`Call::site`](super::FileCall::site).
pub type Stack = (u32, Option<u64>);

/// Samples the call stack of the blocked thread with this ID.
pub type StackReader = Box<dyn Fn(u32) -> Option<Stack> + Send + Sync>;

/// The thread that made the current call.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// 0 if it is not known.
    pub thread: u32,
    /// See [`Call::site`](super::FileCall::site).
    pub site: Option<u64>,
    /// An index into the recording's table of stack traces.
    pub stack: Option<u32>,
    /// The name of its program.
    pub process: Option<Arc<str>>,
}

impl Caller {
    pub fn new(thread: u32, stack: Option<Stack>, process: Option<Arc<str>>) -> Caller {
        Caller {
            thread,
            site: stack.and_then(|(_, site)| site),
            stack: stack.map(|(number, _)| number),
            process,
        }
    }
}

#[derive(Debug, Default)]
struct Printed {
    /// The beginning of a line that has not ended yet.
    line: Vec<u8>,
    /// One call printed several acknowledgements: a sign of buffered output.
    several_at_once: bool,
    /// One call printed several lines and a part of another, because the program's buffer was full.
    cut_mid_line: bool,
}

/// What is known about a write request besides its bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct WriteInfo {
    pub by: By,
    /// The request belongs to the same system call as the previous one.
    pub continues: bool,
}

impl Log {
    /// `initial`: the contents of the files that exist already. `next_file`: the first unused id.
    pub fn new(initial: Arc<Vec<u8>>, next_file: u64) -> Log {
        Log {
            bytes: Bytes::new(initial),
            next_file,
            ..Log::default()
        }
    }

    /// Skips the ids below `next`, so that these events can continue another recording.
    pub fn number_files_from(&mut self, next: FileId) {
        self.next_file = self.next_file.max(next.0);
    }

    pub fn new_file(&mut self) -> FileId {
        self.next_file += 1;
        FileId(self.next_file - 1)
    }

    pub fn push(&mut self, op: Op) {
        self.add(op, /* continues */ false);
    }

    /// The number of the last operation, as in
    /// [`Recording::numbers`](crate::recording::Recording::numbers).
    pub fn operations(&self) -> u32 {
        self.operations
    }

    /// Adds a detail of the last event. `detail` gets the number of events.
    pub fn add_detail(&mut self, detail: impl FnOnce(usize) -> Detail) {
        self.details.push(detail(self.events.len()));
    }

    fn add(&mut self, op: Op, continues: bool) {
        self.operations += u32::from(op.is_numbered() && !continues);
        tracing::trace!(number = self.operations, thread = self.caller.thread, ?op);
        self.events.push(Event {
            op,
            stack: self.caller.stack,
            process: self.caller.process.as_deref().map(str::to_owned),
            continues,
        });
        self.event_count.store(self.events.len(), Ordering::Relaxed);
    }

    /// Counts something that was refused, or that can't be recorded.
    pub fn note(&mut self, what: impl ToString) {
        let what = what.to_string();
        tracing::debug!(what, "note");
        *self.notes.entry(what).or_default() += 1;
    }

    /// Records a write. Returns the position of the data in `self.bytes`.
    pub fn write(&mut self, file: FileId, offset: u64, bytes: &[u8], info: WriteInfo) -> usize {
        let at = self.bytes.push(bytes);
        // `at` also counts the initial files' bytes. An event's range counts only written ones.
        let data = self.bytes.written_range(at..at + bytes.len());
        let joined = if info.continues {
            self.join(file, offset, &data)
        } else {
            0
        };
        if joined < data.len() {
            let op = Op::Write {
                file,
                offset: offset + joined as u64,
                data: data.start + joined..data.end,
                by: info.by,
            };
            self.add(op, info.continues);
        }
        at
    }

    /// The kernel may split one `write` into several requests. This merges a piece into the last
    /// event if they are contiguous, up to `WHOLE_WRITE`. Returns how many bytes were merged.
    fn join(&mut self, to_file: FileId, at_offset: u64, more: &Range<usize>) -> usize {
        let last = self.events.last_mut().map(|event| &mut event.op);
        let Some(Op::Write {
            file, offset, data, ..
        }) = last
        else {
            return 0;
        };
        let follows_in_file = *file == to_file && *offset + data.len() as u64 == at_offset;
        if !follows_in_file || data.end != more.start {
            return 0;
        }
        let joined = more.len().min(WHOLE_WRITE.saturating_sub(data.len()));
        data.end += joined;
        joined
    }

    /// Records text that the program printed. Each acknowledgement becomes an event when it ends.
    pub fn print(&mut self, text: &[u8]) {
        let mut lines = 0;
        for part in text.split_inclusive(|byte| *byte == b'\n') {
            self.printed.line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                self.printed.line.pop();
                lines += usize::from(self.end_line());
            }
        }
        self.printed.several_at_once |= lines > 1;
        let line_ends = text.iter().filter(|byte| **byte == b'\n').count();
        self.printed.cut_mid_line |= line_ends > 1 && !text.ends_with(b"\n");
    }

    /// Called when the program has exited. Flushes its last line.
    pub fn end_output(&mut self) {
        if !self.printed.line.is_empty() {
            self.end_line();
        }
    }

    /// Called when the recording ends. Adds warnings.
    pub fn end(&mut self) {
        self.end_output();
        // A printed line promises that earlier work is durable, so buffered output hides losses.
        // `is_numbered` excludes prints, changes of mode, and stores to memory maps.
        let last_operation = self.events.iter().rposition(|event| event.op.is_numbered());
        let first_print = self.events.iter().position(|event| event.op.is_print());
        let printed_only_after_work =
            last_operation.is_some_and(|last| first_print.is_none_or(|first| last < first));
        let all_at_the_end = printed_only_after_work && self.printed.several_at_once;
        if all_at_the_end || self.printed.cut_mid_line {
            self.note(Note::LateOutput);
        }
        for program in std::mem::take(&mut self.without_library) {
            self.note(format!(
                "{program}: its sync_file_range, syncfs and sync are not seen"
            ));
        }
    }

    /// Returns whether the line is an acknowledgement.
    fn end_line(&mut self) -> bool {
        let bytes = std::mem::take(&mut self.printed.line);
        let line = String::from_utf8_lossy(&bytes).into_owned();
        if !self.acks.select(&line) {
            return false;
        }
        let is_exact = line.as_bytes() == bytes;
        self.push(Op::Print { line });
        if !is_exact {
            self.add_detail(|at| Detail::Line { at, bytes });
        }
        true
    }
}
