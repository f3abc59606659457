//! Replaces instructions by jumps to trampolines. All addresses are offsets from the module's start.
//!
//! A jump has five bytes, so it may cover the next instructions too, and other code may jump to those. So
//! each byte of its distance is a breakpoint, whose handler leads on to the copy of the covered
//! instruction. That fixed distance ends in the module's *shadow*, which has a second jump.

use std::io;
use std::os::unix::fs::FileExt;

use afterimage_disk::explore::launcher::Access;
use iced_x86::{Code, Decoder, DecoderOptions, Mnemonic, OpKind, Register};
use libc::*;
use serde::{Deserialize, Serialize};

use super::module::Module;
use super::scan::{Kind, Operand, access_of};
use crate::linux::threads::kernel;

const BREAKPOINT: u8 = 0xCC;
const JUMP: [u8; 5] = [0xE9, BREAKPOINT, BREAKPOINT, BREAKPOINT, BREAKPOINT];
const TO_SHADOW: i64 = JUMP.len() as i64 + i32::from_le_bytes([BREAKPOINT; 4]) as i64;
/// At its breakpoint, a trampoline has skipped the red zone of the stack, and has pushed one register.
pub(super) const SAVED_BYTES: i64 = 128 + 8;

#[derive(Serialize, Deserialize)]
pub struct Patch {
    pub module: Module,
    /// The trampolines begin here, after the shadow.
    start: i64,
    /// In order.
    sites: Vec<Site>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Site {
    pub at: i64,
    pub kind: Kind,
    pub operand: Operand,
    trampoline: i64,
    /// For each byte of the jump, where the trampoline has the instruction that began there, or 0.
    copies: [u8; JUMP.len()],
    /// Where it goes on after its second switch point, or 0.
    after: u8,
    /// Otherwise the next instruction can't be moved, and a slower breakpoint leads to the trampoline.
    has_jump: bool,
}

pub(super) enum Trap<'a> {
    /// It only leads to a trampoline.
    Detour,
    Due(&'a Site, Kind),
}

/// The four bytes with which an instruction that ends at `end` refers to `target`.
fn distance(end: i64, target: i64) -> [u8; 4] {
    i32::try_from(target - end)
        .expect("a module is smaller than 1 GiB")
        .to_le_bytes()
}

/// The start of a trampoline. None of these instructions changes a flag.
fn countdown(kind: Kind) -> Vec<u8> {
    let [is_counted, left] = super::counter_offsets().map(i32::to_le_bytes);
    #[rustfmt::skip]
    let counting: &[&[u8]] = &[
        &[0x64, 0x48, 0x8B, 0x0C, 0x25], &left,  // mov rcx, LEFT
        &[0x48, 0x8D, 0x49, 0xFF],               // lea rcx, [rcx - 1]
        &[0x64, 0x48, 0x89, 0x0C, 0x25], &left,  // mov LEFT, rcx
        &[0xE3, 2, 0xEB, 1],                     // jrcxz due; jmp done
    ];
    let counting = if kind == Kind::Catch {
        Vec::new()
    } else {
        counting.concat()
    };
    #[rustfmt::skip]
    let all: &[&[u8]] = &[
        &[0x48, 0x8D, 0x64, 0x24, 0x80, 0x51],           // lea rsp, [rsp - 128]; push rcx
        &[0x64, 0x0F, 0xB6, 0x0C, 0x25], &is_counted,    // movzx ecx, IS_COUNTED
        &[0xE3, counting.len() as u8 + 1], &counting,    // jrcxz done
        &[BREAKPOINT],                                   // due: int3
        &[0x59, 0x48, 0x8D, 0xA4, 0x24, 0x80, 0, 0, 0],  // done: pop rcx; lea rsp, [rsp + 128]
    ];
    all.concat()
}

/// The next instruction as it must be at the address `to`, if it can be moved.
fn moved(decoder: &mut Decoder<'_>, code: &[u8], to: i64) -> Option<Vec<u8>> {
    let (start, instruction) = (decoder.position(), decoder.decode());
    let mut bytes = code[start..decoder.position()].to_vec();
    // A call would push an address without unwinding tables, and the filter checks where a system call is.
    let is_fixed = matches!(
        instruction.mnemonic(),
        Mnemonic::Call | Mnemonic::Syscall | Mnemonic::Int3
    );
    if is_fixed
        || instruction.code() == Code::INVALID
        || start > 0 && access_of(&instruction).is_some()
    {
        return None;
    }
    if instruction.op0_kind() == OpKind::NearBranch64 {
        bytes = match bytes[..] {
            [0xE9 | 0xEB, ..] => vec![0xE9],
            [condition @ 0x70..0x80, _] | [0x0F, condition @ 0x80..0x90, ..] => {
                vec![0x0F, 0x80 | condition & 0xF]
            }
            _ => return None,
        };
        bytes.extend(distance(
            to + bytes.len() as i64 + 4,
            instruction.near_branch64() as i64,
        ));
    } else if instruction.memory_base() == Register::RIP {
        let at = decoder
            .get_constant_offsets(&instruction)
            .displacement_offset();
        let new = distance(
            to + bytes.len() as i64,
            instruction.memory_displacement64() as i64,
        );
        bytes[at..at + 4].copy_from_slice(&new);
    }
    Some(bytes)
}

impl Patch {
    /// The module's code ends at `end`.
    pub(super) fn new(module: Module, end: usize) -> Self {
        Patch {
            module,
            start: end as i64 + TO_SHADOW,
            sites: Vec::new(),
        }
    }

    /// Adds a trampoline to `out`. `code` is the function from the address `at` on. With `counts_after`,
    /// a second switch point follows the instruction.
    pub(super) fn add(
        &mut self,
        out: &mut Vec<u8>,
        code: &[u8],
        at: i64,
        (kind, operand): (Kind, Operand),
        counts_after: bool,
    ) {
        let trampoline = self.start + out.len() as i64;
        let covering = |len: usize| {
            let mut decoder = Decoder::with_ip(64, code, at as u64, DecoderOptions::NONE);
            let (mut bytes, mut copies, mut after) = (countdown(kind), [0; JUMP.len()], 0);
            while decoder.position() < len {
                copies[decoder.position()] = bytes.len() as u8;
                bytes.extend(moved(&mut decoder, code, trampoline + bytes.len() as i64)?);
                if counts_after && after == 0 {
                    bytes.extend(countdown(kind));
                    after = bytes.len() as u8;
                }
            }
            bytes.push(JUMP[0]);
            bytes.extend(distance(
                trampoline + bytes.len() as i64 + 4,
                decoder.ip() as i64,
            ));
            Some((
                bytes,
                Site {
                    at,
                    kind,
                    operand,
                    trampoline,
                    copies,
                    after,
                    has_jump: len > 1,
                },
            ))
        };
        // Two functions may have the same code.
        let is_new = self.sites.last().is_none_or(|last| last.at < at);
        if let Some((bytes, site)) = covering(JUMP.len())
            .or_else(|| covering(1))
            .filter(|_| is_new)
        {
            out.extend(bytes);
            self.sites.push(site);
        }
    }

    /// Whether some loads are switch points: see `scan.rs`.
    pub fn has_loads(&self) -> bool {
        self.sites.iter().any(|it| {
            it.kind == Kind::Atomic(Access::Reads) && it.operand == Operand::FIRST_ARGUMENT
        })
    }

    /// Maps the shadow and the trampolines, and returns the module's address. `None` if their place is
    /// taken, or does not exist because the executable is not position-independent.
    pub(super) fn place(&self, code: &[u8]) -> io::Result<Option<usize>> {
        let (Some(loaded), Some(first)) = (self.module.locate(), self.sites.first()) else {
            return Ok(None);
        };
        let address = |offset: i64| (loaded.base as i64 + offset) as u64;
        let start = address(first.at + TO_SHADOW) & !0xFFF;
        let len = (address(self.start) - start) as usize + code.len();
        let flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE;
        // SAFETY: it replaces no other map.
        if unsafe {
            mmap(
                start as *mut c_void,
                len,
                PROT_READ | PROT_EXEC,
                flags,
                -1,
                0,
            )
        } as u64
            != start
        {
            return Ok(None);
        }
        let memory = kernel::memory()?;
        memory.write_all_at(code, address(self.start))?;
        for site in self.sites.iter().filter(|it| it.has_jump) {
            let shadow = site.at + TO_SHADOW;
            let [a, b, c, d] = distance(shadow + JUMP.len() as i64, site.trampoline);
            memory.write_all_at(&[JUMP[0], a, b, c, d], address(shadow))?;
        }
        Ok(Some(loaded.base))
    }

    pub(super) fn apply(&self, base: usize) -> io::Result<()> {
        let memory = kernel::memory()?;
        self.sites.iter().try_for_each(|site| {
            let bytes: &[u8] = if site.has_jump { &JUMP } else { &[BREAKPOINT] };
            memory.write_all_at(bytes, base as u64 + site.at as u64)
        })
    }

    /// What the breakpoint at this address means, and where the thread goes on.
    pub(super) fn trap_at(&self, address: i64) -> Option<(Trap<'_>, i64)> {
        // Trampolines lie before the module.
        let start = |site: &Site| {
            if address < 0 {
                site.trampoline
            } else {
                site.at
            }
        };
        let site = self.sites[..self.sites.partition_point(|it| start(it) <= address)].last()?;
        let (trap, next) = match (address - start(site)) as usize {
            within if address < 0 && within < site.copies[0].into() => {
                (Trap::Due(site, site.kind), site.copies[0])
            }
            within if address < 0 => (within < site.after.into())
                .then_some((Trap::Due(site, Kind::Atomic(Access::Reads)), site.after))?,
            0 => (Trap::Detour, 0),
            within => (Trap::Detour, *site.copies.get(within)?),
        };
        Some((trap, site.trampoline + i64::from(next)))
    }
}
