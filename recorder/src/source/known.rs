//! Recognizes stacks that were unwound before. A program makes most of its operations in a few
//! places, again and again, and recognizing a stack takes only a fraction of the time.

use std::collections::BTreeMap;

use super::memory::{Process, Registers};
use crate::sys;

/// A stack with a return address further up than this is not kept.
const SPAN_MAX: u64 = 64 << 10;

/// At most this many stacks are kept: more would cost more than they save.
const STACKS_MAX: usize = 4096;

/// The known stacks of one process.
#[derive(Debug, Default)]
pub(super) struct KnownStacks {
    /// By stack pointer and program counter.
    stacks: BTreeMap<(u64, u64), Vec<Stack>>,
    count: usize,
    /// A buffer for the thread's stack.
    memory: Vec<u8>,
}

#[derive(Debug)]
struct Stack {
    returns: Vec<Return>,
    number: u32,
}

/// A return address on a stack: where it is stored, and where it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Return {
    pub at: u64,
    pub to: u64,
}

impl KnownStacks {
    /// The number of the thread's stack, if it is known. The innermost return address tells which
    /// function is the caller, the size of its frame tells where the next return address is, and so
    /// on. So if all return addresses are the same, the functions are the same, too.
    pub fn find(&mut self, process: &Process, at: Registers) -> Option<u32> {
        let stacks = self.stacks.get(&(at.sp, at.pc))?;
        let ends = stacks.iter().filter_map(|stack| stack.returns.last());
        let end = ends.map(|last| last.at + 8).max().unwrap_or(at.sp);
        self.memory.resize(usize::try_from(end - at.sp).ok()?, 0);
        // The direct call takes half the time of a read in `/proc`, but containers may forbid it.
        let memory = if sys::read_memory(process.pid, at.sp, &mut self.memory) {
            &self.memory
        } else {
            process.read(&process.maps(), at.sp, &mut self.memory)
        };
        let word = |at_word: u64| {
            let from = usize::try_from(at_word - at.sp).ok()?;
            let word = memory.get(from..from + 8)?;
            word.try_into().ok().map(u64::from_le_bytes)
        };
        let is_same = |stack: &&Stack| {
            let mut returns = stack.returns.iter();
            returns.all(|known| word(known.at) == Some(known.to))
        };
        stacks.iter().find(is_same).map(|stack| stack.number)
    }

    pub fn add(&mut self, at: Registers, returns: Vec<Return>, number: u32) {
        let is_near = |address: &Return| (at.sp..at.sp + SPAN_MAX).contains(&address.at);
        if returns.is_empty() || !returns.iter().all(is_near) {
            return;
        }
        if self.count == STACKS_MAX {
            self.stacks.clear();
            self.count = 0;
        }
        self.count += 1;
        let stacks = self.stacks.entry((at.sp, at.pc)).or_default();
        stacks.push(Stack { returns, number });
    }
}
