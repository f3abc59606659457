//! Unwinds the x86-64 stack of a recorded thread that is blocked in a file operation, so that a
//! report can name the source line. The entry point is `stack`.
//!
//! The unwind tables of a *module* (executable or shared library) say where a function's return
//! address is. Without them, or if they need an unknown frame pointer, the stack is scanned.
//!
//! `pc` is the program counter, `sp` the stack pointer, and `bp` the frame pointer. A function's
//! CFA (canonical frame address) is the address just above its return address.

use std::sync::Arc;

use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};

use super::depth::Depth;
use super::known::Return;
use super::lock;
use super::memory::{Holds, Maps, Process, Registers};
use super::module::{Cfa, Modules, Rule};

/// Outer frames beyond this many are left out.
const FRAMES_MAX: usize = 128;

/// If the size of a frame is not known, its end is searched for in this many words.
const WORDS_MAX: u64 = 8192;

/// The address of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Site {
    /// An address in the module's file.
    Module { number: u32, address: u64 },
    /// An address in instructions that the process generated while it ran.
    Generated { pid: u32, address: u64 },
}

/// The calls that led to where a thread is blocked, innermost first.
pub(super) struct Stack {
    pub sites: Vec<Site>,
    /// The return addresses on the stack, by which `known.rs` recognizes it without unwinding.
    pub returns: Vec<Return>,
}

/// `None` if the stack can't be read, for example because an exec has replaced the memory.
pub(super) fn stack(process: &Process, modules: &Modules, at: Registers) -> Option<Stack> {
    let mut walk = Walk {
        process,
        modules,
        maps: process.maps(),
        maps_are_new: false,
        window: [0; WINDOW],
        window_at: 0,
        window_len: 0,
        returns: Vec::new(),
    };
    walk.maps_containing(at.sp)?;
    walk.word(at.sp)?;
    let mut sites = Vec::new();
    let mut frame = Frame {
        pc: at.pc,
        sp: at.sp,
        bp: None,
    };
    while sites.len() < FRAMES_MAX
        && let Some(caller) = walk.caller(frame, &mut sites)
        && caller.sp > frame.sp
    {
        frame = caller;
    }
    let returns = walk.returns;
    Some(Stack { sites, returns })
}

#[derive(Debug, Clone, Copy)]
struct Frame {
    /// The address at which the function continues.
    pc: u64,
    sp: u64,
    /// Unknown until a function is found that saved it: the kernel reports only `pc` and `sp`.
    bp: Option<u64>,
}

const WINDOW: usize = 4096;

struct Walk<'a> {
    process: &'a Process,
    modules: &'a Modules,
    maps: Arc<Maps>,
    maps_are_new: bool,
    /// A cached copy of `window_len` bytes of the stack, from the address `window_at`.
    window: [u8; WINDOW],
    window_at: u64,
    window_len: usize,
    returns: Vec<Return>,
}

impl Walk<'_> {
    /// Adds the frame's call to `sites` and returns the frame that made it.
    fn caller(&mut self, frame: Frame, sites: &mut Vec<Site>) -> Option<Frame> {
        // The address of the call, not of the instruction after it, which may belong to another
        // line or function.
        let call = frame.pc.checked_sub(1)?;
        let maps = self.maps_containing(call)?;
        match &maps.at(call)?.holds {
            Holds::Code(module, bias) => {
                // An address in the process is the address in the module's file plus `bias`.
                let address = call.wrapping_sub(*bias);
                sites.push(Site::Module {
                    number: module.number,
                    address,
                });
                let read_code = |start: u64, len: usize| {
                    let mut code = vec![0; len];
                    let from = start.wrapping_add(*bias);
                    let read_len = self.process.read(&maps, from, &mut code).len();
                    code.truncate(read_len);
                    code
                };
                match module.rule(address, read_code) {
                    Some(rule) => self.by_rule(frame, rule, rule.start.wrapping_add(*bias)),
                    None => self.by_return_address(frame),
                }
            }
            Holds::Generated => {
                sites.push(Site::Generated {
                    pid: self.process.pid,
                    address: call,
                });
                self.by_epilogue(frame)
                    .or_else(|| self.by_frame_pointer(frame))
            }
            Holds::Data | Holds::Mounted => None,
        }
    }

    /// Finds the caller as the module's tables say. `start` is the function's loaded address.
    /// `rule.bp` is the offset from the CFA at which the function saved its caller's `bp`.
    fn by_rule(&mut self, frame: Frame, rule: Rule, start: u64) -> Option<Frame> {
        if rule.is_outermost {
            return None;
        }
        let cfa = match (rule.cfa, frame.bp) {
            (Cfa::Sp(offset), _) => frame.sp.checked_add_signed(offset)?,
            (Cfa::Bp(offset, _), Some(bp)) => bp.checked_add_signed(offset)?,
            (Cfa::AtBp(offset, _), Some(bp)) => self.word(bp.checked_add_signed(offset)?)?,
            (Cfa::Bp(_, depth) | Cfa::AtBp(_, depth), None) => {
                self.find_cfa(frame.sp, depth, start)?
            }
            (Cfa::Unknown, _) => return None,
        };
        let bp = match rule.bp {
            Some(offset) => self.word(cfa.checked_add_signed(offset)?),
            None => frame.bp,
        };
        self.caller_above(cfa, bp)
    }

    /// The caller of the function with this CFA.
    fn caller_above(&mut self, cfa: u64, bp: Option<u64>) -> Option<Frame> {
        let at = cfa.checked_sub(8)?;
        let pc = self.word(at)?;
        self.returns.push(Return { at, to: pc });
        Some(Frame { pc, sp: cfa, bp })
    }

    /// Scans for the CFA of the function at `start`, beginning at its computed frame size `depth`.
    /// Unless `depth.is_exact`, that is a lower bound: the frame is aligned or of variable size.
    fn find_cfa(&mut self, sp: u64, depth: Depth, start: u64) -> Option<u64> {
        // Below the CFA there is the return address.
        let first = sp.checked_add(depth.bytes.checked_sub(8)?)?;
        let mut likely = None;
        for n in 0..WORDS_MAX {
            let at = first.checked_add(8 * n)?;
            let Some(word) = self.word(at) else {
                break;
            };
            let cfa = at + 8;
            if !self.follows_call(word) {
                continue;
            }
            if depth.is_exact && n == 0 {
                return Some(cfa);
            }
            // The word may be left over from an earlier call. Prefer a call of this very function,
            // else take the first call whose target is unknown.
            if let Some(call) = self.call_before(word) {
                match self.target(&call) {
                    Some(target) if target == start => return Some(cfa),
                    Some(_) => {}
                    None => likely = likely.or(Some(cfa)),
                }
            }
        }
        likely
    }

    /// For functions without tables, which are small: scans up from `sp` for the first word that
    /// can be a return address. If the scan reaches the frame pointer first, follows that instead.
    fn by_return_address(&mut self, frame: Frame) -> Option<Frame> {
        let frame_pointer = frame.bp.filter(|bp| *bp >= frame.sp);
        for n in 0..WORDS_MAX {
            let at = frame.sp.checked_add(8 * n)?;
            if frame_pointer == Some(at) {
                return self.by_frame_pointer(frame);
            }
            let word = self.word(at)?;
            if self.follows_call(word) {
                return self.caller_above(at + 8, frame.bp);
            }
        }
        None
    }

    /// Here `bp` points to the caller's saved `bp`, followed by the return address.
    fn by_frame_pointer(&mut self, frame: Frame) -> Option<Frame> {
        let bp = frame.bp.filter(|bp| *bp >= frame.sp)?;
        let outer = self.word(bp);
        self.caller_above(bp.checked_add(16)?, outer)
    }

    /// Emulates the code at `pc` if it is only `pop`, `add rsp` and `ret`. Python generates such a
    /// trampoline for each of its functions.
    fn by_epilogue(&mut self, frame: Frame) -> Option<Frame> {
        let mut code = [0; 32];
        let code = self.process.read(&self.maps, frame.pc, &mut code);
        let mut decoder = Decoder::with_ip(64, code, frame.pc, DecoderOptions::NONE);
        let (mut sp, mut bp) = (frame.sp, frame.bp);
        while decoder.can_decode() {
            let i = decoder.decode();
            match (i.mnemonic(), i.op0_register()) {
                (Mnemonic::Ret, _) => return self.caller_above(sp.checked_add(8)?, bp),
                (Mnemonic::Pop, register) => {
                    if register == Register::RBP {
                        bp = self.word(sp);
                    }
                    sp = sp.checked_add(8)?;
                }
                (Mnemonic::Add, Register::RSP) if i.op1_register() == Register::None => {
                    sp = sp.checked_add(i.immediate(1))?;
                }
                _ => return None,
            }
        }
        None
    }

    /// Whether this can be a return address.
    fn follows_call(&self, address: u64) -> bool {
        match self.maps.at(address.wrapping_sub(1)).map(|map| &map.holds) {
            Some(Holds::Code(..)) => {
                if let Some(known) = lock(&self.maps.follows_call).get(&address) {
                    return *known;
                }
                let follows = self.call_before(address).is_some();
                lock(&self.maps.follows_call).insert(address, follows);
                follows
            }
            Some(Holds::Generated) => self.call_before(address).is_some(),
            _ => false,
        }
    }

    /// The call instruction that ends at this address.
    fn call_before(&self, address: u64) -> Option<Instruction> {
        const LEN_MAX: usize = 7;
        let start = address.checked_sub(LEN_MAX as u64)?;
        let mut code = [0; LEN_MAX];
        let code = self.process.read(&self.maps, start, &mut code);
        if code.len() < LEN_MAX {
            return None;
        }
        // Try each length, from the shortest call (two bytes) up.
        (0..=LEN_MAX - 2).rev().find_map(|skip| {
            let code = &code[skip..];
            let ip = start + skip as u64;
            let call = Decoder::with_ip(64, code, ip, DecoderOptions::NONE).decode();
            (call.mnemonic() == Mnemonic::Call && call.next_ip() == address).then_some(call)
        })
    }

    /// The function that a call or jump leads to, also through the stub of a shared library's
    /// function. `None` if the target is in a register.
    fn target(&self, i: &Instruction) -> Option<u64> {
        if i.op0_kind() == OpKind::NearBranch64 {
            let target = i.near_branch_target();
            return Some(self.stub_target(target).unwrap_or(target));
        }
        if !i.is_ip_rel_memory_operand() {
            return None;
        }
        let mut word = [0; 8];
        self.process
            .read(&self.maps, i.ip_rel_memory_address(), &mut word);
        Some(u64::from_le_bytes(word))
    }

    /// Where the code at `at` jumps, if it is a PLT stub: maybe `endbr64`, then `jmp [rip + n]`.
    fn stub_target(&self, at: u64) -> Option<u64> {
        let mut code = [0; 16];
        let code = self.process.read(&self.maps, at, &mut code);
        let mut decoder = Decoder::with_ip(64, code, at, DecoderOptions::NONE);
        let first = decoder.decode();
        let jump = match first.mnemonic() {
            Mnemonic::Endbr64 => decoder.decode(),
            _ => first,
        };
        if jump.mnemonic() == Mnemonic::Jmp && jump.is_ip_rel_memory_operand() {
            self.target(&jump)
        } else {
            None
        }
    }

    /// The memory maps, if they have this address. If the cached ones don't, rereads them once.
    fn maps_containing(&mut self, address: u64) -> Option<Arc<Maps>> {
        if self.maps.at(address).is_none() && !self.maps_are_new {
            self.maps = self.process.read_maps(self.modules);
            self.maps_are_new = true;
        }
        self.maps.at(address)?;
        Some(self.maps.clone())
    }

    /// Eight bytes of the stack.
    fn word(&mut self, at: u64) -> Option<u64> {
        if let Some(word) = self.word_in_window(at) {
            return Some(word);
        }
        // The walk goes upwards, but saved registers lie a little below each return address.
        let below = at.saturating_sub(256);
        self.window_at = self.maps.at(at)?.from.max(below);
        let read = self
            .process
            .read(&self.maps, self.window_at, &mut self.window);
        self.window_len = read.len();
        self.word_in_window(at)
    }

    fn word_in_window(&self, at: u64) -> Option<u64> {
        let offset = usize::try_from(at.checked_sub(self.window_at)?).ok()?;
        let window = &self.window[..self.window_len];
        let word = window.get(offset..offset.checked_add(8)?)?;
        word.try_into().ok().map(u64::from_le_bytes)
    }
}

#[cfg(test)]
mod tests;
