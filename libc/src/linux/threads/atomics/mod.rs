//! Makes atomic instructions switch points, with no help from the compiler.
//!
//! The test finds them in its own code (`scan`), and a template replaces each by a jump to a trampoline
//! (`patch`). That counts down a number of its thread, and traps when the number reaches 0. So a thread
//! runs at nearly its full speed, and still stops at exactly the atomic that the scheduler has chosen.

mod module;
mod patch;
mod scan;

use std::cell::Cell;
use std::io;

use afterimage_disk::explore::launcher::Access;
use libc::*;

pub(super) use self::module::Module;
pub(super) use self::patch::Patch;
use self::patch::{SAVED_BYTES, Trap};
use self::scan::Kind;
pub(super) use self::scan::PATCHES;

use super::scheduler::Place;
use super::{baton, panics};
use crate::linux::route::unobserved;

thread_local! {
    /// Whether this thread runs the store's code. Trampolines read it.
    static IS_COUNTED: Cell<bool> = const { Cell::new(false) };
    /// The number of atomics until the next trap. Trampolines change it.
    static LEFT: Cell<u64> = const { Cell::new(0) };
    /// The instruction at which this thread has trapped, or 0.
    pub(super) static TRAPPED_AT: Cell<usize> = const { Cell::new(0) };
}

/// Each with the address of its module. Not a `OnceLock`, whose atomics would trap within the handler.
static mut INSTALLED: &[(usize, Patch)] = &[];

/// The words that the global allocator uses atomically. Our own code allocates and can't give way, so no
/// thread is preempted at those: it may hold the allocator's lock.
static mut ALLOCATOR_WORDS: ([u64; 64], usize) = ([0; 64], 0);

/// Returns the former value. The compiler can't see the trampolines, so all accesses are volatile.
pub(super) fn set_counted(is_counted: bool) -> bool {
    // SAFETY: the cell belongs to this thread.
    IS_COUNTED.with(|it| unsafe {
        (
            it.as_ptr().read_volatile(),
            it.as_ptr().write_volatile(is_counted),
        )
            .0
    })
}

/// Runs our own code, whose atomics are no switch points.
#[inline(always)]
pub(in crate::linux) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let outer = set_counted(false);
    let value = work();
    set_counted(outer);
    value
}

pub(super) fn left() -> u32 {
    // SAFETY: the cell belongs to this thread.
    LEFT.with(|it| unsafe { it.as_ptr().read_volatile() }) as u32
}

pub(super) fn trap_after(atomics: u32) {
    // SAFETY: the cell belongs to this thread.
    LEFT.with(|it| unsafe { it.as_ptr().write_volatile(atomics.into()) });
}

fn thread_pointer() -> usize {
    let pointer;
    // SAFETY: the ABI keeps the address of the thread's block in its first word.
    unsafe { std::arch::asm!("mov {}, fs:0", out(reg) pointer, options(nostack, readonly)) };
    pointer
}

/// Those of `IS_COUNTED` and `LEFT` from the thread pointer, which are the same in each thread.
fn counter_offsets() -> [i32; 2] {
    let addresses = [
        IS_COUNTED.with(|it| it.as_ptr().addr()),
        LEFT.with(|it| it.as_ptr().addr()),
    ];
    addresses.map(|it| it.wrapping_sub(thread_pointer()) as i32)
}

/// In a build without optimization, all mutexes share one instruction. The depth of the stack tells
/// its callers apart, at no cost.
pub(super) fn context(instruction: usize, stack: usize) -> u64 {
    (instruction ^ thread_pointer().wrapping_sub(stack) << 40) as u64
}

/// Returns the modules that have room for their trampolines. No other thread may run.
pub(super) fn install(patches: Vec<(Patch, Vec<u8>)>) -> io::Result<Vec<Module>> {
    let mut placed = Vec::new();
    for (patch, code) in patches {
        placed.extend(patch.place(&code)?.map(|base| (base, patch)));
    }
    let placed = &*placed.leak();
    // SAFETY: only this thread runs, and nothing traps yet.
    unsafe { INSTALLED = placed };
    placed
        .iter()
        .try_for_each(|(base, patch)| patch.apply(*base))?;
    // Each atomic of these calls traps, and is added to `ALLOCATOR_WORDS`.
    trap_after(1);
    set_counted(true);
    for bytes in [8, 512, 32 << 10] {
        std::hint::black_box(vec![0_u8; bytes]).reserve(bytes);
        std::hint::black_box(Vec::<u8>::with_capacity(bytes));
    }
    set_counted(false);
    Ok(placed.iter().map(|(_, patch)| patch.module).collect())
}

fn at_atomic(access: Access, address: u64, context: u64) {
    let words = &raw mut ALLOCATOR_WORDS;
    // SAFETY: only one thread at a time counts its atomics, and the reference ends before it gives way.
    let (words, len) = unsafe { &mut *words };
    let is_in_allocator = words[..*len].contains(&address);
    if baton::me().is_some() {
        return baton::at_atomic(Place {
            access,
            address,
            context,
            is_in_allocator,
        });
    } else if !is_in_allocator && *len < words.len() {
        (words[*len], *len) = (address, *len + 1);
    }
    trap_after(1);
}

/// Handles a breakpoint. Returns false if it is not one of ours.
pub(super) fn on_breakpoint(registers: &mut [greg_t; 23]) -> bool {
    let [ip, sp] = [REG_RIP as usize, REG_RSP as usize];
    let address = registers[ip] - 1;
    // SAFETY: it is set once, before the first breakpoint.
    let mut patches = unsafe { INSTALLED }.iter();
    let Some((base, (trap, next))) =
        patches.find_map(|(base, it)| Some((*base as i64, it.trap_at(address - *base as i64)?)))
    else {
        return false;
    };
    if let Trap::Due(site, kind) = trap {
        // The thread is shown as it was at the instruction, so that its stack can be unwound.
        // SAFETY: the trampoline has pushed that register.
        registers[REG_RCX as usize] = unsafe { *(registers[sp] as *const greg_t) };
        (registers[sp], registers[ip]) = (registers[sp] + SAVED_BYTES, base + site.at);
        TRAPPED_AT.set(registers[ip] as usize);
        let context = context(registers[ip] as usize, registers[sp] as usize);
        uncounted(|| {
            unobserved(|| match kind {
                Kind::Atomic(access) => at_atomic(access, site.operand.address(registers), context),
                Kind::Catch => panics::on_catch(),
            });
        });
        TRAPPED_AT.set(0);
    }
    registers[ip] = base + next;
    true
}
