//! A cache of unwound call stacks. The recorder unwinds the program's stack to find the source line
//! of a file operation. The same few stacks recur, and recognizing one is much faster than
//! unwinding it. So the caller tries `find` first; after a miss it unwinds, and calls `add`.

use std::collections::BTreeMap;

use super::memory::{Process, Registers};
use crate::sys;

/// A stack is not cached if a return address lies this many bytes or more above the stack pointer.
const SPAN_MAX: u64 = 64 << 10;

/// The cache is cleared when it holds this many stacks: more would cost more than they save.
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
    /// The `number` that was passed to `add` for the thread's current stack, if it is cached.
    ///
    /// Comparing the saved return addresses is enough: each one determines the calling function,
    /// whose frame size determines where the next one is stored.
    pub fn find(&mut self, process: &Process, regs: Registers) -> Option<u32> {
        let stacks = self.stacks.get(&(regs.sp, regs.pc))?;
        let ends = stacks.iter().filter_map(|stack| stack.returns.last());
        let end = ends.map(|last| last.at + 8).max().unwrap_or(regs.sp);
        self.memory.resize(usize::try_from(end - regs.sp).ok()?, 0);
        // The direct call takes half the time of a read in `/proc`, but containers may forbid it.
        let memory = if sys::read_memory(process.pid, regs.sp, &mut self.memory) {
            &self.memory
        } else {
            process.read(&process.maps(), regs.sp, &mut self.memory)
        };
        let word = |address: u64| {
            let from = usize::try_from(address - regs.sp).ok()?;
            let word = memory.get(from..from + 8)?;
            word.try_into().ok().map(u64::from_le_bytes)
        };
        let is_same = |stack: &&Stack| {
            let mut returns = stack.returns.iter();
            returns.all(|known| word(known.at) == Some(known.to))
        };
        stacks.iter().find(is_same).map(|stack| stack.number)
    }

    pub fn add(&mut self, regs: Registers, returns: Vec<Return>, number: u32) {
        let is_near = |address: &Return| (regs.sp..regs.sp + SPAN_MAX).contains(&address.at);
        if returns.is_empty() || !returns.iter().all(is_near) {
            return;
        }
        if self.count == STACKS_MAX {
            self.stacks.clear();
            self.count = 0;
        }
        self.count += 1;
        let stacks = self.stacks.entry((regs.sp, regs.pc)).or_default();
        stacks.push(Stack { returns, number });
    }
}
