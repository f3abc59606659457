//! The bounds on the memory for all clients' large calls and answers together. Small ones are
//! bounded by the number of connections, and are never held up by large ones.
//!
//! A call waits in its socket until there is room. An answer can't wait, because its size shows
//! only when it is made: without room it is dropped, and the client asks again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::ANSWER_BYTES_MAX;
use crate::call::Answer;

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
}

impl Default for Buffers {
    fn default() -> Self {
        Buffers {
            calls: Semaphore::new(CALLS_BYTES_MAX),
            answer_bytes: AtomicUsize::new(0),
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

    pub fn hold_read_answer(self: &Arc<Self>, body: Vec<u8>) -> Held {
        self.hold(body, READS_BYTES_MAX, Answer::Busy)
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
}
