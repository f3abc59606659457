//! Serves the calls that a filter holds, also those of a thread of this process.

use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::thread::{self, Builder};
use std::{fmt, io};

use libc::{seccomp_notif, sock_filter};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, retry_on_intr};

use crate::privileges::give_up_the_machine;
use crate::seccomp::{answer_call, held_call, listen_to_calls, wake_in_turn};
use crate::{Call, Caller, lock};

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

/// The result of a held call that must not run.
pub type Answer = dyn Fn(&Caller, Call) -> Option<i64> + Send + Sync;

/// Watches the closures of one test. Its clones are the same watcher.
///
/// The threads and processes that a closure starts inherit its filter, and nothing can remove that. Those
/// that outlive the closure may be a pool, which later closures use, and so does the rest of the process.
/// So their calls are answered like those of the closures that are running, and run while there is none.
/// Such a thread can't watch in its turn: Linux refuses a second listener with `EBUSY`.
#[derive(Clone, Default)]
pub struct Watcher {
    running: Arc<Mutex<Vec<Arc<Answer>>>>,
}

impl Watcher {
    /// Runs `work` on a new thread, while this thread answers the calls that `filter` holds. `answer` is
    /// not called after this has returned, and must not wait for a lock that `work` may hold in such a call.
    pub fn watch<T: Send>(
        &self,
        filter: &[sock_filter],
        answer: impl Fn(&Caller, Call) -> Option<i64> + Send + Sync + 'static,
        work: impl FnOnce() -> T + Send,
    ) -> io::Result<T> {
        let (running, ended) = UnixStream::pair()?;
        let (sender, receiver) = mpsc::sync_channel(1);
        let answer: Arc<Answer> = Arc::new(answer);
        self.running().push(answer.clone());
        let registered = Registered(self, answer);
        thread::scope(|scope| {
            // A test's messages name it after its thread.
            let name = thread::current().name().unwrap_or("main").to_owned();
            let worker =
                Builder::new()
                    .name(name)
                    .spawn_scoped(scope, move || -> io::Result<T> {
                        let _running = ShutDownOnDrop(running);
                        give_up_the_machine()?;
                        let sent = sender.send(listen_to_calls(filter)?);
                        sent.expect("the receiver waits for the listener");
                        Ok(work())
                    })?;
            let served = receiver.recv().map_or(Ok(()), |listener| {
                wake_in_turn(&listener);
                serve(&listener, Some(&ended), &*registered.1)?;
                drop(registered);
                // Before the join, because the destructors of thread-local values may make such calls.
                let watcher = self.clone();
                let answer = move |caller: &Caller, call| watcher.answer_pool(caller, call);
                Builder::new()
                    .spawn(move || serve(&listener, None, &answer))
                    .map(drop)
            });
            let joined = worker.join();
            served?;
            joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Each running closure learns of the call, since any of them may have asked for it.
    fn answer_pool(&self, caller: &Caller, call: Call) -> Option<i64> {
        let running = self.running();
        let results = running.iter().map(|answer| answer(caller, call));
        results.fold(None, Option::or)
    }

    fn running(&self) -> MutexGuard<'_, Vec<Arc<Answer>>> {
        lock(&self.running)
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watcher").finish_non_exhaustive()
    }
}

/// The answer of a closure that is running.
struct Registered<'a>(&'a Watcher, Arc<Answer>);

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        (self.0.running()).retain(|answer| !Arc::ptr_eq(answer, &self.1));
    }
}

/// Ends when `until` is shut down, or when the last thread with the filter has ended.
pub fn serve(listener: &OwnedFd, until: Option<&UnixStream>, answer: &Answer) -> io::Result<()> {
    let mut ready = vec![PollFd::new(listener, PollFlags::IN)];
    ready.extend(until.map(|socket| PollFd::new(socket, PollFlags::IN)));
    loop {
        retry_on_intr(|| poll(&mut ready, None))?;
        let has_ended = ready[1..].iter().any(|socket| !socket.revents().is_empty());
        if has_ended || !ready[0].revents().contains(PollFlags::IN) {
            return Ok(());
        }
        serve_call(listener, |held| {
            Ok(answer(&Caller::new(held.pid), Call::held(held)))
        })?;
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
