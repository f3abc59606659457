//! Serves the calls that a filter holds, also those of a thread of this process.

use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::mpsc;
use std::thread::{self, Builder};

use libc::{seccomp_notif, sock_filter};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, retry_on_intr};

use crate::seccomp::{answer_call, held_call, listen_to_calls, wake_in_turn};
use crate::{Call, Caller};

/// Receives one call, and ends it with the result of `answer`: see [`answer_call`].
pub fn serve_call(
    listener: &OwnedFd,
    answer: impl FnOnce(&seccomp_notif) -> io::Result<Option<i64>>,
) -> io::Result<()> {
    let served =
        held_call(listener).and_then(|held| answer_call(listener, held.id, answer(&held)?));
    match served.as_ref().map_err(Errno::from_io_error) {
        // The caller was killed or interrupted meanwhile.
        Err(Some(Errno::NOENT | Errno::INTR)) => Ok(()),
        _ => served,
    }
}

/// Runs `work` on a new thread, while this thread answers the calls that `filter` holds.
///
/// The threads and processes that `work` starts inherit the filter, and nothing can remove it. Those
/// that outlive `work` may be a pool that the whole process shares, so their later calls all run. Such
/// a thread can't watch in its turn: Linux refuses a second listener with `EBUSY`.
///
/// `answer` must not wait for a lock that `work` may hold in such a call.
pub fn watch<T: Send>(
    filter: &[sock_filter],
    mut answer: impl FnMut(&Caller, Call) -> Option<i64>,
    work: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    let (running, ended) = UnixStream::pair()?;
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::scope(|scope| {
        // A test's messages name it after its thread.
        let name = thread::current().name().unwrap_or("main").to_owned();
        let worker = Builder::new()
            .name(name)
            .spawn_scoped(scope, move || -> io::Result<T> {
                let _running = ShutDownOnDrop(running);
                let sent = sender.send(listen_to_calls(filter)?);
                sent.expect("the receiver waits for the listener");
                Ok(work())
            })?;
        let served = receiver.recv().map_or(Ok(()), |listener| {
            wake_in_turn(&listener);
            serve(&listener, Some(&ended), |held| {
                answer(&Caller::new(held.pid), Call::held(held)?)
            })?;
            // Before the join, because the destructors of thread-local values may make such calls.
            let release = move || serve(&listener, None, |_| None);
            Builder::new().spawn(release).map(drop)
        });
        let joined = worker.join();
        served?;
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Ends when `until` is shut down, or when the last thread with the filter has ended.
fn serve(
    listener: &OwnedFd,
    until: Option<&UnixStream>,
    mut answer: impl FnMut(&seccomp_notif) -> Option<i64>,
) -> io::Result<()> {
    let mut ready = vec![PollFd::new(listener, PollFlags::IN)];
    ready.extend(until.map(|socket| PollFd::new(socket, PollFlags::IN)));
    loop {
        retry_on_intr(|| poll(&mut ready, None))?;
        let has_ended = ready[1..].iter().any(|socket| !socket.revents().is_empty());
        if has_ended || !ready[0].revents().contains(PollFlags::IN) {
            return Ok(());
        }
        serve_call(listener, |held| Ok(answer(held)))?;
    }
}

/// Closing would not end the connection while a child that another thread has forked has a copy.
struct ShutDownOnDrop(UnixStream);

impl Drop for ShutDownOnDrop {
    fn drop(&mut self) {
        // That fails only if the other end is closed, and then nobody waits.
        let _ = self.0.shutdown(Shutdown::Write);
    }
}
