//! Computes the size of a function's stack frame from its x86-64 instructions, for unwinding.
//!
//! `module.rs` needs this for functions with a frame pointer: their unwind tables locate the return
//! address relative to that register. But the kernel reports only the stack pointer of a blocked
//! thread. Compilers mostly move that by constants, which are added up here.

use std::collections::BTreeMap;

use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};

/// How far the stack pointer is below the canonical frame address, just above the return address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Depth {
    pub bytes: u64,
    /// If false, the depth is at least `bytes`: the stack was aligned, or given a variable length.
    pub is_exact: bool,
}

/// The depth after the last instruction of `code`, the first part of the function at `start`.
///
/// Instructions are read in order. If a jump leads to a later instruction, the depth there is known
/// from the jump.
pub(super) fn of(code: &[u8], start: u64) -> Depth {
    let mut decoder = Decoder::with_ip(64, code, start, DecoderOptions::NONE);
    let mut jumps = BTreeMap::new();
    let mut state = State::at_entry();
    let mut falls_through = true;
    // Code that only a jump table reaches is assumed to have the depth of the latest call.
    let mut at_call = state;
    while decoder.can_decode() {
        let instruction = decoder.decode();
        match jumps.remove(&instruction.ip()) {
            Some(known) => state = known,
            None if !falls_through => state = at_call,
            None => {}
        }
        state.execute(&instruction);
        falls_through = true;
        match instruction.mnemonic() {
            Mnemonic::Call => at_call = state,
            Mnemonic::Ret | Mnemonic::Ud2 | Mnemonic::Int3 => falls_through = false,
            Mnemonic::Jmp => {
                jumps.insert(instruction.near_branch_target(), state);
                falls_through = false;
            }
            _ if instruction.op0_kind() == OpKind::NearBranch64 => {
                jumps.insert(instruction.near_branch_target(), state);
            }
            _ => {}
        }
    }
    state.sp
}

#[derive(Debug, Clone, Copy)]
struct State {
    sp: Depth,
    /// The depth of the frame pointer, once it is set.
    bp: Option<u64>,
    /// The depth of `r11`: loops that touch each page of a large frame end when the stack pointer
    /// reaches it.
    r11: Option<u64>,
}

impl State {
    fn at_entry() -> State {
        State {
            // The return address.
            sp: Depth {
                bytes: 8,
                is_exact: true,
            },
            bp: None,
            r11: None,
        }
    }

    fn execute(&mut self, i: &Instruction) {
        use Register::{R11, RBP, RSP};
        let to = i.op0_register();
        let from = i.op1_register();
        let immediate = || i.immediate(1).cast_signed();
        match i.mnemonic() {
            Mnemonic::Push => self.grow(8),
            Mnemonic::Pop => self.grow(-8),
            // The same as `mov rsp, rbp` and `pop rbp`.
            Mnemonic::Leave => self.set(self.bp.map(|bp| bp.wrapping_sub(8))),
            Mnemonic::Mov if (to, from) == (RBP, RSP) => self.bp = Some(self.sp.bytes),
            Mnemonic::Mov if (to, from) == (RSP, RBP) => self.set(self.bp),
            Mnemonic::Mov if (to, from) == (R11, RSP) => self.r11 = Some(self.sp.bytes),
            // Skips to the end of the loop that `r11` limits.
            Mnemonic::Cmp if (to, from) == (RSP, R11) => self.set(self.r11),
            Mnemonic::Lea if to == RSP || to == R11 => self.load_address(i),
            Mnemonic::Sub | Mnemonic::Add if to == RSP && from != Register::None => {
                self.sp.is_exact = false; // moved by a register, as for `alloca`
            }
            Mnemonic::Sub if to == RSP => self.grow(immediate()),
            Mnemonic::Add if to == RSP => self.grow(immediate().wrapping_neg()),
            Mnemonic::Sub if to == R11 && from == Register::None => {
                self.r11 = self.r11.map(|r11| r11.wrapping_add_signed(immediate()));
            }
            Mnemonic::And if to == RSP => self.sp.is_exact = false,
            _ => {}
        }
    }

    fn load_address(&mut self, i: &Instruction) {
        let base = match i.memory_base() {
            _ if i.memory_index() != Register::None => None,
            Register::RSP => Some(self.sp.bytes),
            Register::RBP => self.bp,
            _ => None,
        };
        let depth = base.map(|base| base.wrapping_sub(i.memory_displacement64()));
        if i.op0_register() == Register::R11 {
            self.r11 = depth;
        } else if i.memory_base() == Register::RSP {
            // The depth stays as exact as it was.
            self.sp.bytes = depth.unwrap_or(self.sp.bytes);
            self.sp.is_exact &= depth.is_some();
        } else {
            self.set(depth);
        }
    }

    fn grow(&mut self, bytes: i64) {
        self.sp.bytes = self.sp.bytes.wrapping_add_signed(bytes);
    }

    /// Moves the stack pointer to `depth`. If that is unknown, the old depth stays, as inexact.
    fn set(&mut self, depth: Option<u64>) {
        self.sp.bytes = depth.unwrap_or(self.sp.bytes);
        self.sp.is_exact = depth.is_some();
    }
}
