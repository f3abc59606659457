//! Notices a program that needs a terminal. Its standard output is recorded, so it has none.

use std::io::{self, IsTerminal, PipeReader, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::event::{PollFd, PollFlags, poll};

use super::{Program, RecordError, RunOptions};
use crate::capture::notes::Note;

/// Editors and pagers begin by switching to the alternate screen.
const ALTERNATE_SCREEN: &[u8] = b"\x1b[?1049h";
/// How programs and libc say that a terminal is missing, in lower case.
const COMPLAINTS: [&str; 6] = [
    "a terminal",
    "a tty",
    "opening terminal",
    "/dev/tty",
    "enotty",
    "inappropriate ioctl for device",
];
/// So many bytes of standard error are kept, because a message may come in several writes.
const TAIL_LEN: usize = 64;

/// Calls `run`, and returns the note to add if the program has failed.
pub(super) fn watch(
    program: &Program,
    run: impl FnOnce(&Program, RunOptions) -> Result<(), RecordError>,
) -> Result<Option<Note>, RecordError> {
    let draws = Arc::new(AtomicBool::new(false));
    let (seen, show) = (draws.clone(), program.show.clone());
    let program = program.clone().show(move |bytes| {
        let mut windows = bytes.windows(ALTERNATE_SCREEN.len());
        if windows.any(|it| it == ALTERNATE_SCREEN) && !seen.swap(true, Ordering::Relaxed) {
            // At once, because it may now wait for keys that nobody knows to press.
            relay(format!("afterimage: {}\r\n", Note::NeedsTerminal).as_bytes());
        }
        if let Some(show) = &show {
            show(bytes);
        }
    });
    // A terminal stays the program's, so only the user can read the complaint.
    if io::stderr().is_terminal() {
        return run(&program, RunOptions::default()).map(|()| Some(Note::NoTerminal));
    }
    let ((errors, writer), (ended, mut end)) = (io::pipe()?, io::pipe()?);
    let options = RunOptions {
        stderr: Some(writer.into()),
        ..RunOptions::default()
    };
    let ended = &ended;
    std::thread::scope(move |scope| {
        let complains = scope.spawn(move || complains(errors, ended));
        let result = run(&program, options);
        end.write_all(&[0])?;
        let complains = complains.join().expect("it does not panic");
        let needs_one =
            result.and(complains.map_err(RecordError::Io))? || draws.load(Ordering::Relaxed);
        Ok(needs_one.then_some(Note::NeedsTerminal))
    })
}

/// Passes the program's standard error on. A process that another thread has forked may hold the
/// pipe open, so `ended` says when the program is gone.
fn complains(mut errors: PipeReader, ended: &PipeReader) -> io::Result<bool> {
    let (mut buffer, mut tail, mut has_complained) = ([0; 8192], Vec::new(), false);
    loop {
        let mut both = [&errors, ended].map(|pipe| PollFd::new(pipe, PollFlags::IN));
        rustix::io::retry_on_intr(|| poll(&mut both, None))?;
        if !both[0].revents().contains(PollFlags::IN) {
            return Ok(has_complained);
        }
        let len = errors.read(&mut buffer)?;
        relay(&buffer[..len]);
        tail.drain(..tail.len().saturating_sub(TAIL_LEN));
        tail.extend(buffer[..len].to_ascii_lowercase());
        let text = String::from_utf8_lossy(&tail);
        has_complained |= COMPLAINTS.iter().any(|words| text.contains(words));
    }
}

fn relay(bytes: &[u8]) {
    // If standard error is closed, there is no place left to report that.
    let _ = io::stderr().write_all(bytes);
}
