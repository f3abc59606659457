//! Reads the Java frames of a HotSpot thread from the JVM's memory, as its serviceability agent
//! does. This needs no agent, option or safepoint.
//!
//! A thread that is in a native method has left the position of its last Java frame in its
//! `JavaThread`. From there on, each frame is either interpreted or compiled. The walk ends at
//! any other frame.

mod compiled;
mod method;
mod structs;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock};

use super::{Attached, Caller, FRAMES_MAX, FrameProvider, Line, Reader, Runtime, wants_more};
use crate::lock;
use crate::source::memory::Maps;
use structs::Structs;

pub(super) const RUNTIME: Runtime = Runtime {
    name: "Java",
    program: "java",
    symbols: &["gHotSpotVMStructs", "gHotSpotVMTypes"],
    attach,
};

/// More threads than this are taken for garbage.
const THREADS_MAX: u64 = 1 << 16;

// Where an interpreted frame has these, in bytes below its frame pointer.
const SENDER_SP: u64 = 8;
const METHOD: u64 = 24;
const BYTECODE_POINTER: u64 = 64;

#[derive(Debug)]
struct Jvm {
    structs: Structs,
    version: u64,
    // The rest are caches: without them, a recording takes several times as long.
    interpreter: OnceLock<Range<u64>>,
    /// The `JavaThread` that last had this thread ID.
    threads: Mutex<BTreeMap<u32, u64>>,
    lines: Mutex<BTreeMap<method::Bytecode, Line>>,
    /// By the return address.
    compiled_calls: Mutex<BTreeMap<u64, Arc<compiled::Call>>>,
}

#[derive(Debug, Clone, Copy)]
struct Frame {
    pc: u64,
    sp: u64,
    /// Compiled code uses this register for anything.
    fp: Option<u64>,
}

fn attach(memory: &mut Reader<'_>, maps: &Maps) -> Attached {
    const UNREADABLE: &str = "the JVM's description of its structures can't be read";
    let structs = Structs::read(memory, maps).ok_or(UNREADABLE)?;
    // Version 8 has other frames, and calls itself 25.
    if structs.get("CodeCache::_heaps").is_none() {
        return Err("versions before 11 are not supported".into());
    }
    let version = structs.get("Abstract_VM_Version::_vm_major_version");
    let version = version
        .and_then(|at| memory.number::<4>(at))
        .ok_or(UNREADABLE)?;
    Ok(Arc::new(Jvm {
        structs,
        version,
        interpreter: OnceLock::new(),
        threads: Mutex::default(),
        lines: Mutex::default(),
        compiled_calls: Mutex::default(),
    }))
}

impl FrameProvider for Jvm {
    fn frames(&self, memory: &mut Reader<'_>, caller: &Caller<'_>) -> Result<Vec<Line>, String> {
        let Some(mut frame) = self.last_java_frame(memory, caller.tid) else {
            return Ok(Vec::new());
        };
        let mut lines = Vec::new();
        for _ in 0..FRAMES_MAX {
            match self.step(memory, frame, &mut lines) {
                Some(sender) if sender.sp > frame.sp && wants_more(&lines) => frame = sender,
                _ => break,
            }
        }
        if lines.is_empty() {
            return Err(format!(
                "the frames of version {} can't be read",
                self.version
            ));
        }
        Ok(lines)
    }
}

impl Jvm {
    /// The pointer in a field of the structure at `object`. That is 0 for a static field.
    fn pointer(&self, memory: &mut Reader<'_>, object: u64, field: &str) -> Option<u64> {
        memory.pointer(object + self.structs.get(field)?)
    }

    /// The same for a field with an unsigned number of `LEN` bytes.
    fn number<const LEN: usize>(
        &self,
        memory: &mut Reader<'_>,
        object: u64,
        field: &str,
    ) -> Option<u64> {
        memory.number::<LEN>(object + self.structs.get(field)?)
    }

    /// The addresses of all `JavaThread`s. They are in a linked list before version 13.
    fn threads(&self, memory: &mut Reader<'_>) -> Option<Vec<u64>> {
        if let Some(head) = self.structs.get("Threads::_thread_list") {
            return Some(memory.list(head, self.structs.get("JavaThread::_next")?));
        }
        let list = self.pointer(memory, 0, "ThreadsSMRSupport::_java_thread_list")?;
        let len = self.number::<4>(memory, list, "ThreadsList::_length")?;
        let threads = self.pointer(memory, list, "ThreadsList::_threads")?;
        let indexes = 0..len.min(THREADS_MAX);
        indexes.map(|n| memory.pointer(threads + 8 * n)).collect()
    }

    /// The `JavaThread` with this thread ID.
    fn thread(&self, memory: &mut Reader<'_>, tid: u32) -> Option<u64> {
        let has_tid = |memory: &mut Reader<'_>, thread| {
            let os_thread = self.pointer(memory, thread, "JavaThread::_osthread");
            let id = os_thread.and_then(|it| self.number::<4>(memory, it, "OSThread::_thread_id"));
            id == Some(tid.into())
        };
        let known = lock(&self.threads).get(&tid).copied();
        if known.is_some_and(|thread| has_tid(memory, thread)) {
            return known;
        }
        let mut all = self.threads(memory)?.into_iter();
        let thread = all.find(|thread| has_tid(memory, *thread))?;
        lock(&self.threads).insert(tid, thread);
        Some(thread)
    }

    fn last_java_frame(&self, memory: &mut Reader<'_>, tid: u32) -> Option<Frame> {
        let anchor = self.thread(memory, tid)? + self.structs.get("JavaThread::_anchor")?;
        let sp = self.pointer(memory, anchor, "JavaFrameAnchor::_last_Java_sp")?;
        let pc = self.pointer(memory, anchor, "JavaFrameAnchor::_last_Java_pc");
        Some(Frame {
            pc: pc.or_else(|| memory.pointer(sp.checked_sub(8)?))?,
            sp,
            fp: self.pointer(memory, anchor, "JavaFrameAnchor::_last_Java_fp"),
        })
    }

    /// The addresses of the interpreter's code.
    fn interpreter(&self, memory: &mut Reader<'_>) -> Option<&Range<u64>> {
        if let Some(known) = self.interpreter.get() {
            return Some(known);
        }
        let stubs = self.pointer(memory, 0, "AbstractInterpreter::_code")?;
        let start = self.pointer(memory, stubs, "StubQueue::_stub_buffer")?;
        let len = self.number::<4>(memory, stubs, "StubQueue::_buffer_limit")?;
        Some(self.interpreter.get_or_init(|| start..start + len))
    }

    /// Adds the lines of a frame, and returns the frame that called it.
    fn step(&self, memory: &mut Reader<'_>, frame: Frame, lines: &mut Vec<Line>) -> Option<Frame> {
        if !self.interpreter(memory)?.contains(&frame.pc) {
            return self.step_compiled(memory, frame, lines);
        }
        let fp = frame.fp.filter(|fp| *fp >= BYTECODE_POINTER)?;
        let method = memory.pointer(fp - METHOD)?;
        let bytecodes = self.bytecodes(memory, method)?;
        let index = memory.word(fp - BYTECODE_POINTER)?.checked_sub(bytecodes);
        lines.push(self.line(memory, method, index)?);
        Some(Frame {
            pc: memory.pointer(fp + 8)?,
            sp: memory.pointer(fp - SENDER_SP)?,
            fp: memory.pointer(fp),
        })
    }

    /// Reads a number in HotSpot's UNSIGNED5 encoding, and advances `at`.
    fn compressed(&self, memory: &mut Reader<'_>, at: &mut u64) -> Option<u64> {
        // From version 20 on, no byte is zero.
        let bias = u64::from(self.version >= 20);
        let mut sum = 0;
        for shift in [0, 6, 12, 18, 24] {
            let byte = memory.number::<1>(*at)?;
            *at += 1;
            sum += byte.checked_sub(bias)? << shift;
            if byte < 192 {
                break;
            }
        }
        Some(sum)
    }
}
