//! Finds the atomic instructions in the test's own code.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CStr;
use std::sync::LazyLock;

use afterimage_disk::explore::launcher::Access;
use iced_x86::{Code, Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};
use libc::*;
use serde::{Deserialize, Serialize};

use super::module::{Module, address_of};
use super::patch::Patch;
use crate::linux::threads::symbols::SYMBOLS;

/// Each with the code of its trampolines.
pub static PATCHES: LazyLock<Vec<(Patch, Vec<u8>)>> = LazyLock::new(|| {
    [Module::Executable, Module::Pthread]
        .into_iter()
        .filter_map(patch_of)
        .collect()
});

/// The rest of glibc is left alone, because our own code needs its allocator at any time.
const PTHREAD_LOCKS: [&CStr; 8] = [
    c"pthread_cond_wait",
    c"pthread_cond_timedwait",
    c"pthread_cond_clockwait",
    c"pthread_mutex_lock",
    c"pthread_mutex_trylock",
    c"pthread_rwlock_rdlock",
    c"pthread_rwlock_wrlock",
    c"pthread_spin_lock",
];

/// An atomic load or store is mostly a plain move. But without optimization, it is a function of its own.
const FUNCTIONS: [(&CStr, Kind); 5] = [
    (
        c"4core4sync6atomic11atomic_load",
        Kind::Atomic(Access::Reads),
    ),
    (
        c"4core4sync6atomic12atomic_store",
        Kind::Atomic(Access::Writes),
    ),
    // They begin with such a load, and a wake-up can be lost just before it. They count as writes, since
    // they change who waits.
    (c"7Condvar4wait", Kind::Atomic(Access::Writes)),
    (c"7Condvar12wait_timeout", Kind::Atomic(Access::Writes)),
    (c"__rust_panic_cleanup", Kind::Catch),
];

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Kind {
    Atomic(Access),
    /// A panic is caught here: see `panics.rs`.
    Catch,
}

/// An address in memory: a displacement, and up to two of the saved registers with their factors.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Operand(i64, [(c_int, i64); 2]);

impl Operand {
    pub const FIRST_ARGUMENT: Operand = Operand(0, [(REG_RDI, 1), (0, 0)]);

    fn of(instruction: &Instruction) -> Self {
        const SAVED: [c_int; 16] = [
            REG_RAX, REG_RCX, REG_RDX, REG_RBX, REG_RSP, REG_RBP, REG_RSI, REG_RDI, REG_R8, REG_R9,
            REG_R10, REG_R11, REG_R12, REG_R13, REG_R14, REG_R15,
        ];
        let displacement = instruction.memory_displacement64() as i64;
        if instruction.memory_base() == Register::RIP {
            return Operand(
                displacement - instruction.ip() as i64,
                [(REG_RIP, 1), (0, 0)],
            );
        }
        let term = |register: Register, factor: u32| {
            let saved = SAVED.get((register as usize).wrapping_sub(Register::RAX as usize));
            saved.map_or((0, 0), |it| (*it, factor.into()))
        };
        Operand(
            displacement,
            [
                term(instruction.memory_base(), 1),
                term(instruction.memory_index(), instruction.memory_index_scale()),
            ],
        )
    }

    pub fn address(self, registers: &[greg_t]) -> u64 {
        let term =
            |(register, factor): (c_int, i64)| registers[register as usize].wrapping_mul(factor);
        self.0
            .wrapping_add(term(self.1[0]))
            .wrapping_add(term(self.1[1])) as u64
    }
}

/// `pause` counts too, so that a spin loop on a plain load comes to the end of its time slice.
pub(super) fn access_of(instruction: &Instruction) -> Option<Access> {
    match instruction.mnemonic() {
        Mnemonic::Pause => Some(Access::Reads),
        Mnemonic::Xchg if instruction.op0_kind() == OpKind::Memory => Some(Access::Writes),
        _ if !instruction.has_lock_prefix() => None,
        Mnemonic::Cmpxchg => Some(Access::Locks),
        _ => Some(Access::Writes),
    }
}

fn patch_of(module: Module) -> Option<(Patch, Vec<u8>)> {
    let loaded = module.locate()?;
    let mut functions = loaded.functions();
    if module == Module::Pthread {
        let wanted = PTHREAD_LOCKS.map(address_of);
        functions.retain(|it| wanted.contains(&it.as_ptr().addr()));
    }
    let named = FUNCTIONS.iter().flat_map(|(part, kind)| {
        SYMBOLS
            .containing(part)
            .into_iter()
            .map(|it| (it.start, *kind))
    });
    let named = BTreeMap::from_iter(named);
    let unoptimized = BTreeSet::from_iter(
        SYMBOLS
            .containing(c"4core4sync6atomic")
            .iter()
            .map(|it| it.start),
    );
    let end = functions.last()?.as_ptr_range().end.addr() - loaded.base;
    let (mut patch, mut code) = (Patch::new(module, end), Vec::new());
    for function in functions {
        let start = function.as_ptr().addr();
        let entry = named
            .get(&start)
            .map(|kind| (0, *kind, Operand::FIRST_ARGUMENT));
        let sites = entry.into_iter().chain(atomics_in(function));
        for (at, kind, operand) in sites {
            // In optimized code, a load or store that follows has no switch point of its own.
            let is_instruction = at > 0 || entry.is_none();
            let counts_after = is_instruction
                && kind != Kind::Atomic(Access::Reads)
                && !unoptimized.contains(&start);
            patch.add(
                &mut code,
                &function[at..],
                (start + at - loaded.base) as i64,
                (kind, operand),
                counts_after,
            );
        }
    }
    Some((patch, code))
}

/// A function with an instruction that is unknown has none, because it may have data in it.
fn atomics_in(function: &[u8]) -> Vec<(usize, Kind, Operand)> {
    let (mut found, mut instruction) = (Vec::new(), Instruction::default());
    let Some(last) = last_candidate(function) else {
        return found;
    };
    let mut decoder = Decoder::new(64, function, DecoderOptions::NONE);
    while decoder.position() <= last {
        decoder.decode_out(&mut instruction);
        if instruction.code() == Code::INVALID {
            return Vec::new();
        } else if let Some(access) = access_of(&instruction) {
            found.push((
                instruction.ip() as usize,
                Kind::Atomic(access),
                Operand::of(&instruction),
            ));
        }
    }
    found
}

/// The last byte that may be the prefix `lock`, the opcode of `xchg`, or a `pause`. A test's build of the
/// decoder is slow, and most functions have no such byte.
fn last_candidate(code: &[u8]) -> Option<usize> {
    let is_candidate = |rest: &[u8]| match rest {
        // These are the rest of a small number, and no instruction that a compiler would write.
        [0xF0, _, 0, 0, ..] | [0xF0, 0xF0..=0xFF, 0xFF, ..] | [0x86 | 0x87, 0, 0, ..] => false,
        [0xF0, 0x40..=0x4F, 0x88..=0x8D, ..] => false,
        [0xF0, ..] | [0x86 | 0x87, 0..0xC0, ..] | [0xF3, 0x90, ..] => true,
        _ => false,
    };
    let last_of = |byte: c_int| {
        let mut len = code.len();
        loop {
            // SAFETY: it reads a part of `code`.
            len = unsafe { memrchr(code.as_ptr().cast(), byte, len) }
                .addr()
                .checked_sub(code.as_ptr().addr())?;
            if is_candidate(&code[len..]) {
                return Some(len);
            }
        }
    };
    last_of(0xF0)
        .max(last_of(0x86))
        .max(last_of(0x87))
        .max(last_of(0xF3))
}
