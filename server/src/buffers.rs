//! The bounds on the memory for all clients' large calls and answers together. Small ones are
//! bounded by the number of connections, and are never held up by large ones.
//!
//! A call waits in its socket until there is room. An answer can't wait, because its size shows
//! only when it is made: without room it is dropped, and the client asks again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::call::Answer;
use crate::{ANSWER_BYTES_MAX, lock};

pub const SMALL_BYTES_MAX: usize = 16 << 10;
const CALLS_BYTES_MAX: usize = 64 << 20;
/// The answer to a read is dropped if all answers would take more than this.
const READS_BYTES_MAX: usize = 64 << 20;
/// The same for a command. It is higher, because a retry gets that answer only for a while.
const COMMANDS_BYTES_MAX: usize = 192 << 20;

/// An answer, with its share of the memory until it is sent.
#[derive(Debug)]
pub struct Held(pub Answer, pub Option<Share>);

#[derive(Debug)]
pub struct Share(Arc<Buffers>, usize);

impl Drop for Share {
    fn drop(&mut self) {
        self.0.answer_bytes.fetch_sub(self.1, Relaxed);
    }
}

#[derive(Debug)]
pub struct Buffers {
    calls: Semaphore,
    answer_bytes: AtomicUsize,
    /// The reads that wait. The node would collect the answers of a whole batch before it hands
    /// out any, so each is counted here as soon as it is made.
    reads: Mutex<BTreeMap<u64, Read>>,
    last_ticket: AtomicU64,
}

#[derive(Debug)]
struct Read {
    /// The server's own handle takes its answer at once, whatever its size.
    is_local: bool,
    answer: Option<Held>,
}

impl Default for Buffers {
    fn default() -> Self {
        Buffers {
            calls: Semaphore::new(CALLS_BYTES_MAX),
            answer_bytes: AtomicUsize::new(0),
            reads: Mutex::default(),
            last_ticket: AtomicU64::new(0),
        }
    }
}

impl Buffers {
    /// Waits until a call of this size may be read.
    pub async fn reserve_call(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        if bytes <= SMALL_BYTES_MAX {
            return None;
        }
        let bytes = bytes.min(CALLS_BYTES_MAX) as u32;
        self.calls.acquire_many(bytes).await.ok()
    }

    /// Whether a client that holds memory and makes no progress is in the way of others.
    pub fn are_short(&self) -> bool {
        self.answer_bytes.load(Relaxed) > READS_BYTES_MAX / 2
            || self.calls.available_permits() < CALLS_BYTES_MAX / 2
    }

    pub fn hold_command_answer(self: &Arc<Self>, body: Vec<u8>) -> Held {
        self.hold(body, COMMANDS_BYTES_MAX, Answer::Unknown)
    }

    fn hold(self: &Arc<Self>, body: Vec<u8>, max: usize, dropped: fn(String) -> Answer) -> Held {
        let bytes = body.len();
        if bytes <= SMALL_BYTES_MAX {
            return Held(Answer::Done(body), None);
        }
        if bytes > ANSWER_BYTES_MAX {
            return Held(Answer::TooLarge(bytes as u64), None);
        }
        let before = self.answer_bytes.fetch_add(bytes, Relaxed);
        let share = Share(self.clone(), bytes);
        if before + bytes > max {
            let why = "too many large answers wait to be read by their clients";
            return Held(dropped(why.to_owned()), None);
        }
        Held(Answer::Done(body), Some(share))
    }

    pub fn begin_read(self: &Arc<Self>, is_local: bool) -> Ticket {
        let number = self.last_ticket.fetch_add(1, Relaxed);
        lock(&self.reads).insert(
            number,
            Read {
                is_local,
                answer: None,
            },
        );
        Ticket(self.clone(), number)
    }

    /// Runs the query and keeps its answer or refusal, if the holder of the ticket still waits.
    pub fn answer_read(
        self: &Arc<Self>,
        ticket: u64,
        query: impl FnOnce() -> Result<Vec<u8>, String>,
    ) {
        let Some(is_local) = lock(&self.reads).get(&ticket).map(|read| read.is_local) else {
            return;
        };
        let held = match query() {
            Ok(body) if is_local => Held(Answer::Done(body), None),
            Ok(body) => self.hold(body, READS_BYTES_MAX, Answer::Busy),
            Err(why) => Held(Answer::Refused(why), None),
        };
        if let Some(read) = lock(&self.reads).get_mut(&ticket) {
            read.answer = Some(held);
        }
    }
}

/// The claim to the answer of one read.
#[derive(Debug)]
pub struct Ticket(Arc<Buffers>, u64);

impl Ticket {
    pub fn number(&self) -> u64 {
        self.1
    }

    pub fn take(&self) -> Option<Held> {
        lock(&self.0.reads).remove(&self.1)?.answer
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.take();
    }
}
