//! Finds the threads that hold a lock of Rust's standard library. Its word does not name them, so a run is
//! repeated with a trap at each atomic, and each change of the word is put down to the thread that made it.

use afterimage_disk::explore::launcher::SwitchPoint;
use serde::{Deserialize, Serialize};

use super::scheduler::Id;

/// The count of readers in the state of a `RwLock`. A writer sets all its bits.
const RW_LOCK_COUNT: u32 = (1 << 30) - 1;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct LockWord {
    pub address: usize,
    pub is_rw_lock: bool,
}

struct Watched {
    word: LockWord,
    /// The thread that has used the word last, and the count that it found there.
    last: Option<(Id, i64)>,
    /// What each thread has added to the count since the lock was last free.
    shares: [i64; SwitchPoint::THREADS_MAX],
    has_untracked_thread: bool,
}

pub(super) struct Holders(Vec<Watched>);

impl Holders {
    pub fn new(words: &[LockWord]) -> Self {
        let watched = words.iter().map(|word| Watched {
            word: *word,
            last: None,
            shares: [0; _],
            has_untracked_thread: false,
        });
        Holders(watched.collect())
    }

    pub fn is_watching(&self) -> bool {
        !self.0.is_empty()
    }

    /// # Safety
    ///
    /// The thread is about to use this address atomically, and no other thread runs.
    pub unsafe fn before_atomic(&mut self, me: Id, address: usize) {
        if let Some(watched) = self.0.iter_mut().find(|it| it.word.address == address) {
            // SAFETY: the caller's promise. A futex is aligned, so all its bytes are in that page.
            unsafe { watched.look(me) };
        }
    }

    /// For each word, its holders if they are known.
    ///
    /// # Safety
    ///
    /// Each word is still that of a lock, and no other thread runs.
    pub unsafe fn finish(&mut self) -> Vec<Option<Vec<Id>>> {
        let holders = self.0.iter_mut().map(|watched| {
            let (last, _) = watched.last?;
            // SAFETY: the caller's promise.
            unsafe { watched.look(last) };
            let shares = watched.shares;
            let is_known = !watched.has_untracked_thread && shares.iter().all(|share| *share >= 0);
            is_known.then(|| (0..shares.len()).filter(|id| shares[*id] > 0).collect())
        });
        holders.collect()
    }
}

impl Watched {
    /// # Safety
    ///
    /// The word can be read.
    unsafe fn look(&mut self, me: Id) {
        // SAFETY: the caller's promise.
        let value = unsafe { (self.word.address as *const u32).read_volatile() };
        let count = i64::from(if self.word.is_rw_lock {
            value & RW_LOCK_COUNT
        } else {
            value.min(1)
        });
        // Nothing traps while the first thread is alone.
        let (user, before) = self.last.replace((me, count)).unwrap_or((0, 0));
        match self.shares.get_mut(user) {
            _ if count == 0 => (self.shares, self.has_untracked_thread) = ([0; _], false),
            Some(share) => *share += count - before,
            None => self.has_untracked_thread = true,
        }
    }
}
