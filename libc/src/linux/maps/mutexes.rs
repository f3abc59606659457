//! A locked `pthread_mutex_t` that processes share, as in LMDB's lock file, has the real ID of its
//! holder, which differs in each run. On the disk it is held by another process.

use std::collections::BTreeMap;

use libc::FUTEX_TID_MASK;

/// Places among the 32-bit words of a mutex, which are part of glibc's ABI.
const FUTEX: usize = 0;
const OWNER: usize = 2;
pub(super) const KIND: usize = 4;
/// The links in the holder's list of robust mutexes.
const LINKS: std::ops::Range<usize> = 6..10;

const OTHER_THREAD: u32 = 1;

/// By offset, the kind of each mutex that `pthread_mutex_init` has put into a file. Nothing else is
/// changed, however much it looks like a mutex.
#[derive(Default)]
pub(super) struct SharedMutexes(pub BTreeMap<u64, u32>);

impl SharedMutexes {
    pub fn hide_thread_ids(&mut self, page: &mut [u8], page_offset: u64) {
        let within = page_offset..page_offset + page.len() as u64;
        for (offset, kind) in Vec::from_iter(self.0.range(within).map(|it| (*it.0, *it.1))) {
            let words = page[(offset - page_offset) as usize..].as_chunks_mut().0;
            if words.len() < LINKS.end || words[KIND] != kind.to_ne_bytes() {
                // The mutex was destroyed or overwritten.
                self.0.remove(&offset);
                continue;
            }
            let [futex, owner] = [FUTEX, OWNER].map(|it| u32::from_ne_bytes(words[it]));
            if (1..=FUTEX_TID_MASK).contains(&owner) {
                words[OWNER] = OTHER_THREAD.to_ne_bytes();
                if futex & FUTEX_TID_MASK == owner {
                    words[FUTEX] = (futex & !FUTEX_TID_MASK | OTHER_THREAD).to_ne_bytes();
                    words[LINKS].fill([0; 4]);
                }
            }
        }
    }
}
