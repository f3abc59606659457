//! Walks the frames that HotSpot's compilers made. The code of each is an `nmethod`, which lists
//! for each of its calls the *scopes*: the method and bytecode, and those that it is inlined into.

use std::sync::Arc;

use super::{FRAMES_MAX, Frame, Jvm, Line, Reader};
use crate::lock;

/// A call in compiled code.
#[derive(Debug)]
pub(super) struct Call {
    blob: u64,
    /// The number of the compilation.
    id: u64,
    lines: Vec<Line>,
    frame_bytes: u64,
}

/// The addresses of an `nmethod`'s parts.
struct Parts {
    code: u64,
    /// An array of `PcDesc`, sorted by the offset of the call.
    calls: std::ops::Range<u64>,
    scopes: u64,
    methods: u64,
}

impl Jvm {
    pub(super) fn step_compiled(
        &self,
        memory: &mut Reader<'_>,
        frame: Frame,
        lines: &mut Vec<Line>,
    ) -> Option<Frame> {
        let known = lock(&self.compiled_calls).get(&frame.pc).cloned();
        // The code may have been replaced by another at the same address.
        let is_current = |call: &Arc<Call>| self.compile_id(memory, call.blob) == Some(call.id);
        let call = known.filter(is_current).or_else(|| {
            let call = Arc::new(self.read_call(memory, frame.pc)?);
            lock(&self.compiled_calls).insert(frame.pc, call.clone());
            Some(call)
        })?;
        lines.extend_from_slice(&call.lines);
        let sp = frame.sp + call.frame_bytes;
        Some(Frame {
            pc: memory.pointer(sp.checked_sub(8)?)?,
            sp,
            fp: memory.pointer(sp.checked_sub(16)?),
        })
    }

    fn compile_id(&self, memory: &mut Reader<'_>, blob: u64) -> Option<u64> {
        self.number::<4>(memory, blob, "nmethod::_compile_id")
    }

    fn read_call(&self, memory: &mut Reader<'_>, pc: u64) -> Option<Call> {
        let blob = self.blob_at(memory, pc)?;
        let kind = self.pointer(memory, blob, "nmethod::_name")?;
        let mut lines = Vec::new();
        match &*memory.c_string(kind)? {
            "nmethod" => self.add_scopes(memory, blob, pc, &mut lines)?,
            "native nmethod" => {
                let method = self.pointer(memory, blob, "nmethod::_method")?;
                lines.push(self.line(memory, method, None)?);
            }
            _ => return None,
        }
        Some(Call {
            blob,
            id: self.compile_id(memory, blob)?,
            lines,
            frame_bytes: 8 * self.number::<4>(memory, blob, "nmethod::_frame_size")?,
        })
    }

    /// The `CodeBlob` that has the instruction at `pc`.
    fn blob_at(&self, memory: &mut Reader<'_>, pc: u64) -> Option<u64> {
        const HEAPS_MAX: u64 = 16;
        const FREE: u64 = 0xff;
        let heaps = self.pointer(memory, 0, "CodeCache::_heaps")?;
        let len = self.number::<4>(memory, heaps, "GrowableArrayBase::_len")?;
        let heaps = self.pointer(memory, heaps, "GrowableArray<int>::_data")?;
        let (heap, low) = (0..len.min(HEAPS_MAX)).find_map(|n| {
            let heap = memory.pointer(heaps + 8 * n)?;
            let space = heap + self.structs.get("CodeHeap::_memory")?;
            let low = self.pointer(memory, space, "VirtualSpace::_low")?;
            let high = self.pointer(memory, space, "VirtualSpace::_high")?;
            (low..high).contains(&pc).then_some((heap, low))
        })?;
        let shift = self.number::<4>(memory, heap, "CodeHeap::_log2_segment_size")? % 32;
        let map = heap + self.structs.get("CodeHeap::_segmap")?;
        let map = self.pointer(memory, map, "VirtualSpace::_low")?;
        // The map has a byte for each segment: how far to go back towards the start of its block.
        let mut segment = (pc - low) >> shift;
        loop {
            match memory.number::<1>(map + segment)? {
                0 => return Some(low + (segment << shift) + self.structs.get("HeapBlock")?),
                FREE => return None,
                back => segment = segment.checked_sub(back)?,
            }
        }
    }

    fn add_scopes(
        &self,
        memory: &mut Reader<'_>,
        blob: u64,
        pc: u64,
        lines: &mut Vec<Line>,
    ) -> Option<()> {
        let parts = self.parts(memory, blob)?;
        let mut scope = self.scope_of_call(memory, &parts, pc)?;
        for _ in 0..FRAMES_MAX {
            let mut at = parts.scopes + scope;
            scope = self.compressed(memory, &mut at)?;
            // Both count from 1.
            let method = self.compressed(memory, &mut at)?.checked_sub(1)?;
            let index = self.compressed(memory, &mut at)?.checked_sub(1);
            let method = memory.pointer(parts.methods + 8 * method)?;
            lines.push(self.line(memory, method, index)?);
            if scope == 0 {
                return Some(());
            }
        }
        None
    }

    /// The offset of the innermost scope of the call that returns to `pc`. There is none for a frame
    /// that waits to be deoptimized, and a nearby call's could have another line.
    fn scope_of_call(&self, memory: &mut Reader<'_>, parts: &Parts, pc: u64) -> Option<u64> {
        let wanted = i32::try_from(pc.checked_sub(parts.code)?).ok()?;
        let size = self.structs.get("PcDesc")?;
        let len = parts.calls.end.checked_sub(parts.calls.start)?;
        let (mut low, mut high) = (0, len.checked_div(size)?);
        while low < high {
            let middle = low.midpoint(high);
            let call = parts.calls.start + middle * size;
            // The first entry has the offset -1.
            let offset = self.number::<4>(memory, call, "PcDesc::_pc_offset")? as i32;
            if offset == wanted {
                let scope = self.number::<4>(memory, call, "PcDesc::_scope_decode_offset");
                return scope.filter(|scope| *scope != 0);
            } else if offset < wanted {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        None
    }

    fn parts(&self, memory: &mut Reader<'_>, blob: u64) -> Option<Parts> {
        let mut offset = |field| self.number::<4>(memory, blob, field);
        let calls = offset("nmethod::_scopes_pcs_offset")?;
        if self.structs.get("nmethod::_immutable_data").is_none() {
            return Some(Parts {
                calls: blob + calls..blob + offset("nmethod::_dependencies_offset")?,
                methods: blob + offset("nmethod::_metadata_offset")?,
                code: self.pointer(memory, blob, "nmethod::_code_begin")?,
                scopes: self.pointer(memory, blob, "nmethod::_scopes_data_begin")?,
            });
        }
        // Version 23 moved the calls and scopes out of the blob, and 25 the methods.
        let code = blob + offset("nmethod::_code_offset")?;
        let scopes = offset("nmethod::_scopes_data_offset")?;
        let methods = if self.structs.get("nmethod::_mutable_data").is_some() {
            offset("nmethod::_relocation_size")?
                + self.pointer(memory, blob, "nmethod::_mutable_data")?
        } else {
            blob + offset("nmethod::_data_offset")?
                + self.number::<2>(memory, blob, "nmethod::_metadata_offset")?
        };
        let data = self.pointer(memory, blob, "nmethod::_immutable_data")?;
        Some(Parts {
            code,
            calls: data + calls..data + scopes,
            scopes: data + scopes,
            methods,
        })
    }
}
