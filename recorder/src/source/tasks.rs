//! Finds the call that has asked for the job which a thread of tokio's pool is running.
//!
//! A recorded program's threads run in parallel, and the recorder does not see which of them wakes which. Nor would
//! that prove anything: a busy thread takes its next job without being woken. But the call that asks for a job
//! allocates its task, and the preloaded library notes that stack under the task's address. The pool's thread has the
//! address on its stack for as long as it runs the job.
//!
//! The stack may also have the addresses of earlier jobs, whose memory other jobs have reused. So the answer is given
//! only if exactly one address leads to a running job.

mod table;

use std::collections::BTreeSet;

use super::memory::{Holds, Maps, Process};
use super::runtime::Reader;
use super::unwind::Site;
pub(super) use table::SYMBOL;
use table::{SLOT_WORDS, TASK_ALIGNMENT, slot_of};

const WORD_BYTES: u64 = 8;
/// A job that has no code of the user's takes far less.
const STACK_BYTES_MAX: usize = 64 << 10;

/// The stack that has asked for the job of the blocked thread whose stack pointer is `sp`.
pub(super) fn requester(process: &Process, memory: &Reader<'_>, sp: u64) -> Option<Vec<Site>> {
    let maps = process.maps();
    let table = maps.export(SYMBOL)?;
    if words(memory, table, 1)? == [0] {
        return None;
    }
    let mut stack = vec![0; STACK_BYTES_MAX];
    let stack = words_of(process.read(&maps, sp, &mut stack));
    let aligned = stack.filter(|word| word.is_multiple_of(TASK_ALIGNMENT as u64));
    let mut jobs = BTreeSet::from_iter(aligned);
    jobs.retain(|task| words(memory, *task, 4).is_some_and(|header| is_running_job(&header)));
    let job = jobs.pop_first().filter(|_| jobs.is_empty())?;

    let slot_at = table + slot_of(job as usize) as u64 * WORD_BYTES;
    let slot = words(memory, slot_at, SLOT_WORDS as u64)?;
    // Another task may have taken the slot, also while it was read.
    if slot[0] != job || words(memory, slot_at, 1)? != [job] {
        return None;
    }
    let sites = slot[1..].iter().map_while(|to| site_of(&maps, *to));
    Some(sites.collect())
}

/// The header of a task has its state, a link that only a queued task uses, its functions, and its owner. The jobs of
/// the pool are the tasks without an owner.
fn is_running_job(header: &[u64]) -> bool {
    const LIFECYCLE: u64 = 0b11;
    const RUNNING: u64 = 0b01;
    const REFERENCES_SHIFT: u32 = 6;
    // The pool has two references, and the `JoinHandle` and its `AbortHandle`s have one each.
    const REFERENCES: std::ops::Range<u64> = 2..64;
    matches!(*header, [state, 0, (1..), 0]
        if state & LIFECYCLE == RUNNING && REFERENCES.contains(&(state >> REFERENCES_SHIFT)))
}

fn site_of(maps: &Maps, return_address: u64) -> Option<Site> {
    let call = return_address.checked_sub(1)?;
    let Holds::Code(module, bias) = maps.holds(call)? else {
        return None;
    };
    Some(Site::Module {
        number: module.number,
        address: call.wrapping_sub(*bias),
    })
}

fn words(memory: &Reader<'_>, at: u64, count: u64) -> Option<Vec<u64>> {
    Some(words_of(&memory.fresh(at, count * WORD_BYTES)?).collect())
}

fn words_of(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes)
}
