//! Reads the frames of a CPython thread from the interpreter's memory, as py-spy does. Nothing is
//! loaded into the program, so `-I`, `-S` and the user's `sitecustomize` make no difference.
//!
//! A thread that is in a system call does not change its frames, with or without the GIL.

mod layout;
mod line_table;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::{Attached, Caller, FRAMES_MAX, FrameProvider, Line, Reader, Runtime, wants_more};
use crate::lock;
use crate::source::memory::Maps;
use layout::Layout;

pub(super) const RUNTIME: Runtime = Runtime {
    name: "Python",
    program: "python",
    symbols: &[
        "PyCode_Type",
        "_PyRuntime",
        "Py_Version",
        "Py_NewRef",
        "PyFrame_GetCode",
    ],
    attach,
};

/// Where a `pthread_t` has the kernel's thread ID, in glibc and in musl on x86-64. Python's own
/// copy of that ID is missing before 3.11, and in some versions stale after a `fork`.
const TID_OFFSETS: [u64; 2] = [0x2d0, 0x30];

#[derive(Debug)]
struct Python {
    /// The addresses of `_PyRuntime` and `PyCode_Type`.
    runtime: u64,
    code_type: u64,
    layout: Layout,
    /// A cache. The user's lines are read each time, because freed objects leave their addresses to
    /// others, and such a line must be right.
    library_lines: Mutex<BTreeMap<Position, (String, Line)>>,
}

/// An instruction of a code object, and the addresses of the objects that describe it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    code: u64,
    offset: u64,
    file: u64,
    function: u64,
    table: u64,
    first_line: u64,
}

fn attach(memory: &mut Reader<'_>, maps: &Maps) -> Attached {
    const TOO_OLD: &str = "versions before 3.9 are not supported";
    let runtime = maps.export("_PyRuntime").ok_or(TOO_OLD)?;
    let code_type = maps.export("PyCode_Type").ok_or(TOO_OLD)?;
    // Before 3.11 the version is not exported. Each of these functions was new in its version.
    let minor = match maps.export("Py_Version") {
        Some(at) => memory.number::<1>(at + 2).ok_or("its version is unknown")?,
        None if maps.export("Py_NewRef").is_some() => 10,
        None if maps.export("PyFrame_GetCode").is_some() => 9,
        None => return Err(TOO_OLD.into()),
    };
    let layout = Layout::of(minor, memory, runtime);
    let layout = layout.ok_or(format!("version 3.{minor} is not supported"))?;
    Ok(Arc::new(Python {
        runtime,
        code_type,
        layout,
        library_lines: Mutex::default(),
    }))
}

impl FrameProvider for Python {
    fn frames(&self, memory: &mut Reader<'_>, caller: &Caller<'_>) -> Result<Vec<Line>, String> {
        let mut next = self.innermost_frame(memory, caller.tid);
        let mut lines = Vec::new();
        let mut inner_file = String::new();
        for _ in 0..FRAMES_MAX {
            let Some(frame) = next.filter(|_| wants_more(&lines)) else {
                break;
            };
            next = memory.pointer(frame + self.layout.frame_previous);
            if self.is_entry_frame(memory, frame) {
                continue;
            }
            let Some((file, mut line)) = self.line(memory, frame) else {
                if lines.is_empty() {
                    return Err("the frames of this build of it can't be read".into());
                }
                break;
            };
            line.library |= is_launcher(&file, &inner_file);
            lines.push(line);
            // Not `<frozen importlib._bootstrap>`, which is between a script and its imports.
            if !file.starts_with('<') {
                inner_file = file;
            }
        }
        Ok(lines)
    }
}

impl Python {
    fn innermost_frame(&self, memory: &mut Reader<'_>, tid: u32) -> Option<u64> {
        let layout = &self.layout;
        let head = self.runtime + layout.interpreters_head;
        let mut frames = Vec::new();
        for interpreter in memory.list(head, layout.interpreter_next) {
            let head = interpreter + layout.threads_head;
            for state in memory.list(head, layout.thread_next) {
                frames.extend(self.frame_of_thread(memory, state, tid));
            }
        }
        // A thread that has entered a second interpreter has frames in both, in an unknown order.
        (frames.len() == 1).then(|| frames[0])
    }

    /// The innermost frame of a `PyThreadState`, if that belongs to the thread `tid`.
    fn frame_of_thread(&self, memory: &mut Reader<'_>, state: u64, tid: u32) -> Option<u64> {
        let pthread = memory.pointer(state + self.layout.thread_id)?;
        let has_tid = |offset| memory.number::<4>(pthread + offset) == Some(tid.into());
        if !TID_OFFSETS.into_iter().any(has_tid) {
            return None;
        }
        let mut frame = memory.pointer(state + self.layout.thread_frame)?;
        if let Some(offset) = self.layout.cframe_frame {
            frame = memory.pointer(frame + offset)?;
        }
        // From 3.15 on, an idle thread has an entry frame.
        let is_idle = self.is_entry_frame(memory, frame)
            && memory.pointer(frame + self.layout.frame_previous).is_none();
        (!is_idle).then_some(frame)
    }

    /// Whether the frame only marks a call from C.
    fn is_entry_frame(&self, memory: &mut Reader<'_>, frame: u64) -> bool {
        const FIRST_OWNER_IN_C: u64 = 3;
        let owner = self.layout.frame_owner;
        owner.is_some_and(|owner| memory.number::<1>(frame + owner) >= Some(FIRST_OWNER_IN_C))
    }

    fn position(&self, memory: &mut Reader<'_>, frame: u64) -> Option<Position> {
        let layout = &self.layout;
        // From 3.14 on, the low bits of the pointer are tags.
        let code = memory.pointer(frame + layout.frame_code)? & !3;
        // This fails for a build whose structures differ from the layout.
        if memory.pointer(code + layout.object_type)? != self.code_type {
            return None;
        }
        let instruction = frame + layout.frame_instruction;
        let offset = match layout.minor {
            9 => memory.number::<4>(instruction)?,
            10 => memory.number::<4>(instruction)? * 2,
            _ => {
                let start = self.instructions(memory, frame, code)?;
                memory.pointer(instruction)?.checked_sub(start)?
            }
        };
        Some(Position {
            code,
            offset,
            file: memory.pointer(code + layout.code_file)?,
            function: memory.pointer(code + layout.code_name)?,
            table: memory.pointer(code + layout.code_line_table)?,
            first_line: memory.number::<4>(code + layout.code_first_line)?,
        })
    }

    /// The path of a frame's file, and its line.
    fn line(&self, memory: &mut Reader<'_>, frame: u64) -> Option<(String, Line)> {
        let at = self.position(memory, frame)?;
        if let Some(known) = lock(&self.library_lines).get(&at) {
            return Some(known.clone());
        }
        let len = memory.word(at.table + self.layout.bytes_len)?;
        let table = memory.bytes(at.table + self.layout.bytes_data, len)?;
        let first = at.first_line.cast_signed();
        let number = line_table::line(self.layout.minor, &table, first, at.offset)?;
        let file = self.string(memory, at.file)?;
        let line = Line::of_script(&file, number, &self.string(memory, at.function)?);
        if line.library {
            lock(&self.library_lines).insert(at, (file.clone(), line.clone()));
        }
        Some((file, line))
    }

    /// Where the frame's bytecode begins. Without the GIL, each thread may have its own copy.
    fn instructions(&self, memory: &mut Reader<'_>, frame: u64, code: u64) -> Option<u64> {
        let Some((frame_index, code_copies)) = self.layout.thread_local_code else {
            return Some(code + self.layout.code_instructions);
        };
        let index = memory.number::<4>(frame + frame_index)?;
        let copies = memory.pointer(code + code_copies)?;
        memory.pointer(copies + 8 + 8 * index) // After the length of the array.
    }

    /// The text of a `str`.
    fn string(&self, memory: &mut Reader<'_>, object: u64) -> Option<String> {
        let layout = &self.layout;
        let len = memory.word(object + layout.string_len)?;
        let state = memory.number::<4>(object + layout.string_state)? >> layout.string_kind_shift;
        let (width, is_compact, is_ascii) = (state & 7, state & 8 != 0, state & 16 != 0);
        if !is_compact || ![1, 2, 4].contains(&width) {
            return None;
        }
        let header = layout.string_headers[usize::from(!is_ascii)];
        let bytes = memory.bytes(object + header, len * width)?;
        if is_ascii {
            return String::from_utf8(bytes).ok();
        }
        let characters = bytes.chunks(width as usize).map(|bytes| {
            let code = bytes.iter().rfold(0, |sum, b| sum << 8 | u32::from(*b));
            char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
        });
        Some(characters.collect())
    }
}

/// Whether `file` is a script such as `venv/bin/black`, which pip wrote to call an installed
/// package.
fn is_launcher(file: &str, called_file: &str) -> bool {
    file.rsplit_once("/bin/").is_some_and(|(prefix, name)| {
        let package = called_file.strip_prefix(prefix).unwrap_or_default();
        !name.contains(['/', '.']) && package.starts_with("/lib") && package.contains("-packages/")
    })
}
