//! Calls OpenRaft's `IOFlushed` callbacks when their writes are durable.
//!
//! `LogStore` calls `wait_for_room`, submits a batch to the engine, and passes its *ticket*
//! (sequence number) to `push`. One thread waits for the tickets in order, so no async task has to
//! block. Without threads, the caller steps the store and calls `complete_up_to`.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use afterimage_engine::Result;
use afterimage_engine::store::Ticket;
use afterimage_engine::threads::Threads;
use openraft::alias::OneshotSenderOf;
use openraft::async_runtime::OneshotSender;
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;

use crate::config::Config;
use crate::error::to_io;
use crate::log_driver::LogDriver;

/// Submitting waits while more bytes than this are not yet durable. The limit is well below the one
/// at which [`Threads::append`] would block the runtime's thread.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

pub(crate) struct Completions<C: Config> {
    queue: Queue<C>,
    room: Arc<Mutex<Room<C>>>,
    /// The thread, with the driver that it waits for.
    thread: Option<(JoinHandle<()>, Arc<LogDriver>)>,
}

enum Queue<C: Config> {
    ToThread(Sender<Ack<C>>),
    /// Without threads: callbacks wait here for [`Completions::complete_up_to`].
    Stepped(Mutex<VecDeque<Ack<C>>>),
    /// The queue is being dropped.
    Closed,
}

struct Ack<C: Config> {
    ticket: Ticket,
    in_flight: InFlight<C>,
    done: IOFlushed<C>,
}

impl<C: Config> Ack<C> {
    /// Whether its result is known, given the latest durable ticket or the store's failure.
    fn is_due(&self, persisted: &Result<Ticket>) -> bool {
        match persisted {
            Ok(persisted) => *persisted >= self.ticket,
            Err(_) => true,
        }
    }

    fn complete(self, result: io::Result<()>) {
        drop(self.in_flight);
        self.done.io_completed(result);
    }
}

/// Bytes that count in `Room` until this is dropped. So they are also given back if the thread
/// ends without calling their callback.
struct InFlight<C: Config> {
    bytes: usize,
    room: Arc<Mutex<Room<C>>>,
}

impl<C: Config> Drop for InFlight<C> {
    fn drop(&mut self) {
        let mut room = lock(&self.room);
        room.in_flight_bytes -= self.bytes;
        if room.in_flight_bytes <= IN_FLIGHT_BYTES_MAX
            && let Some(waiting) = room.waiting.take()
        {
            drop(room);
            // The task that waited may have given up.
            waiting.send(()).ok();
        }
    }
}

/// Backpressure: the bytes that are not yet durable, and the task that waits for them to shrink.
#[derive(Default)]
struct Room<C: Config> {
    in_flight_bytes: usize,
    /// The log has one writer, so at most one task waits.
    waiting: Option<OneshotSenderOf<C, ()>>,
}

impl<C: Config> Completions<C> {
    /// Fails if the system can't start a thread.
    pub fn start(driver: Arc<LogDriver>) -> io::Result<Self> {
        let (queue, completions) = channel();
        let waits_for = driver.clone();
        let thread = std::thread::Builder::new()
            .name("afterimage-completions".into())
            .spawn(move || match &*driver {
                LogDriver::Threads(threads) => call_back(threads, &completions),
                LogDriver::Stepped(_) => unreachable!("a stepped log has no thread"),
            })?;
        Ok(Completions {
            queue: Queue::ToThread(queue),
            room: Arc::default(),
            thread: Some((thread, waits_for)),
        })
    }

    /// For a caller that calls [`Completions::complete_up_to`] itself.
    pub fn without_threads() -> Self {
        Completions {
            queue: Queue::Stepped(Mutex::default()),
            room: Arc::default(),
            thread: None,
        }
    }

    /// Whether [`Completions::complete_up_to`] would call a callback.
    pub fn has_due(&self, persisted: &Result<Ticket>) -> bool {
        let Queue::Stepped(queue) = &self.queue else {
            return false;
        };
        lock(queue).front().is_some_and(|ack| ack.is_due(persisted))
    }

    /// Completes the callbacks up to the ticket `persisted`. An error fails all waiting callbacks.
    pub fn complete_up_to(&self, persisted: &Result<Ticket>) {
        let Queue::Stepped(queue) = &self.queue else {
            return;
        };
        // The queue is unlocked while a callback runs.
        let next_due = || lock(queue).pop_front_if(|ack| ack.is_due(persisted));
        while let Some(ack) = next_due() {
            ack.complete(persisted.clone().map(drop).map_err(to_io));
        }
    }

    /// Waits, without blocking, while too much data is not durable yet.
    pub async fn wait_for_room(&self) {
        loop {
            let freed = {
                let mut room = lock(&self.room);
                if room.in_flight_bytes <= IN_FLIGHT_BYTES_MAX {
                    return;
                }
                let (sender, freed) = C::oneshot();
                room.waiting = Some(sender);
                freed
            };
            // Only the wake-up matters: the loop checks again.
            freed.await.ok();
        }
    }

    /// Calls `done` once this ticket's batch is durable, or will never be.
    /// Tickets must come in order.
    pub fn push(&self, ticket: Ticket, bytes: usize, done: IOFlushed<C>) {
        lock(&self.room).in_flight_bytes += bytes;
        let room = self.room.clone();
        let ack = Ack {
            ticket,
            in_flight: InFlight { bytes, room },
            done,
        };
        match &self.queue {
            Queue::ToThread(queue) => {
                if let Err(unsent) = queue.send(ack) {
                    // Only a panic of a callback ends the thread early.
                    let gone = io::Error::other("the thread that calls back has ended");
                    unsent.0.complete(Err(gone));
                }
            }
            Queue::Stepped(queue) => lock(queue).push_back(ack),
            Queue::Closed => unreachable!("open until it is dropped"),
        }
    }

    /// Like [`Completions::push`], but waits for the result.
    pub async fn wait(&self, ticket: Ticket) -> io::Result<()> {
        let (done, result) = C::oneshot();
        self.push(ticket, 0, IOFlushed::signal(done));
        result
            .await
            .unwrap_or_else(|_| Err(io::Error::other("the thread that calls back has ended")))
    }
}

/// Joins the thread, if there is one, after it has called all outstanding callbacks.
impl<C: Config> Drop for Completions<C> {
    fn drop(&mut self) {
        self.queue = Queue::Closed;
        if let Some((thread, driver)) = self.thread.take() {
            // On a full disk this fails the thread's wait. Otherwise `join` would wait for space.
            driver.finish();
            // If the thread panicked, that was already printed, and `drop` can't return an error.
            thread.join().ok();
        }
    }
}

impl<C: Config> fmt::Debug for Completions<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Completions").finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No user code runs under the lock.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn call_back<C: Config>(threads: &Threads, completions: &Receiver<Ack<C>>) {
    for ack in completions {
        let result = threads.wait(ack.ticket);
        ack.complete(result.map_err(to_io));
    }
}
