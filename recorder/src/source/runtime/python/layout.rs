//! The offsets of the fields in CPython's structures on x86-64. They are fixed within a minor
//! version. To add one, print `offsetof` of each field with its headers and `Py_BUILD_CORE`.

use super::Reader;

#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub minor: u64,
    pub interpreters_head: u64,
    pub interpreter_next: u64,
    pub threads_head: u64,
    pub thread_next: u64,
    pub thread_id: u64,
    pub thread_frame: u64,
    /// In 3.11 and 3.12, `thread_frame` leads to a `_PyCFrame`, which has the frame here.
    pub cframe_frame: Option<u64>,
    pub frame_previous: u64,
    pub frame_code: u64,
    /// `f_lasti`, `prev_instr` or `instr_ptr`.
    pub frame_instruction: u64,
    pub frame_owner: Option<u64>,
    pub code_file: u64,
    pub code_name: u64,
    pub code_line_table: u64,
    pub code_first_line: u64,
    /// `co_code_adaptive`, from 3.11 on.
    pub code_instructions: u64,
    /// `tlbc_index` of a frame and `co_tlbc` of a code object, in free-threaded builds from 3.14 on.
    pub thread_local_code: Option<(u64, u64)>,
    pub object_type: u64,
    pub bytes_len: u64,
    pub bytes_data: u64,
    pub string_len: u64,
    pub string_state: u64,
    /// The first bit of `kind` in the state. `compact` and `ascii` follow it.
    pub string_kind_shift: u32,
    /// The sizes of `PyASCIIObject` and `PyCompactUnicodeObject`.
    pub string_headers: [u64; 2],
}

const V3_9: Layout = Layout {
    minor: 9,
    interpreters_head: 32,
    interpreter_next: 0,
    threads_head: 8,
    thread_next: 8,
    thread_id: 176,
    thread_frame: 24,
    cframe_frame: None,
    frame_previous: 24,
    frame_code: 32,
    frame_instruction: 104,
    frame_owner: None,
    code_file: 104,
    code_name: 112,
    code_line_table: 120,
    code_first_line: 40,
    code_instructions: 0,
    thread_local_code: None,
    object_type: 8,
    bytes_len: 16,
    bytes_data: 32,
    string_len: 16,
    string_state: 32,
    string_kind_shift: 2,
    string_headers: [48, 72],
};

const V3_10: Layout = Layout {
    minor: 10,
    frame_instruction: 96,
    ..V3_9
};

const V3_11: Layout = Layout {
    minor: 11,
    interpreters_head: 40,
    threads_head: 16,
    thread_id: 152,
    thread_frame: 56,
    cframe_frame: Some(8),
    frame_previous: 48,
    frame_instruction: 56,
    code_file: 112,
    code_name: 120,
    code_line_table: 136,
    code_first_line: 72,
    code_instructions: 184,
    ..V3_10
};

const V3_12: Layout = Layout {
    minor: 12,
    threads_head: 72,
    thread_id: 136,
    cframe_frame: Some(0),
    frame_previous: 8,
    frame_code: 0,
    frame_owner: Some(70),
    code_first_line: 68,
    code_instructions: 192,
    string_headers: [40, 56],
    ..V3_11
};

/// From 3.13 on, `_PyRuntime` begins with `_Py_DebugOffsets`, a table of the offsets of this build.
/// These are positions in that table: mostly of the first needed field of each structure.
struct Positions {
    thread_next: u64,
    thread_id: u64,
    thread_frame: u64,
    frame_previous: u64,
    code_file: u64,
    object_type: u64,
    bytes_len: u64,
}

impl Layout {
    /// `runtime` is the address of `_PyRuntime`.
    pub fn of(minor: u64, memory: &mut Reader<'_>, runtime: u64) -> Option<Layout> {
        #[rustfmt::skip] // A table.
        let positions = match minor {
            9 => return Some(V3_9),
            10 => return Some(V3_10),
            11 => return Some(V3_11),
            12 => return Some(V3_12),
            13 => Positions { thread_next: 168, thread_id: 192, thread_frame: 184,
                frame_previous: 232, code_file: 280, object_type: 360, bytes_len: 520 },
            14 => Positions { thread_next: 192, thread_id: 216, thread_frame: 208,
                frame_previous: 256, code_file: 320, object_type: 408, bytes_len: 600 },
            15 => Positions { thread_next: 192, thread_id: 240, thread_frame: 208,
                frame_previous: 320, code_file: 384, object_type: 472, bytes_len: 696 },
            _ => return None,
        };
        Layout::published(minor, &positions, |at| memory.word(runtime + at))
    }

    fn published(
        minor: u64,
        at: &Positions,
        mut read: impl FnMut(u64) -> Option<u64>,
    ) -> Option<Layout> {
        let is_free_threaded = read(16)? != 0;
        let has_local_code = is_free_threaded && minor >= 14;
        let ascii_header = read(at.bytes_len + 40)?;
        Some(Layout {
            minor,
            interpreters_head: read(40)?,
            interpreter_next: read(64)?,
            threads_head: read(72)?,
            thread_next: read(at.thread_next)?,
            thread_id: read(at.thread_id)?,
            thread_frame: read(at.thread_frame)?,
            cframe_frame: None,
            frame_previous: read(at.frame_previous)?,
            frame_code: read(at.frame_previous + 8)?,
            frame_instruction: read(at.frame_previous + 16)?,
            frame_owner: Some(read(at.frame_previous + 32)?),
            code_file: read(at.code_file)?,
            code_name: read(at.code_file + 8)?,
            code_line_table: read(at.code_file + 24)?,
            code_first_line: read(at.code_file + 32)?,
            code_instructions: read(at.code_file + 64)?,
            thread_local_code: if has_local_code {
                Some((read(at.frame_previous + 48)?, read(at.code_file + 72)?))
            } else {
                None
            },
            object_type: read(at.object_type)?,
            bytes_len: read(at.bytes_len)?,
            bytes_data: read(at.bytes_len + 8)?,
            string_state: read(at.bytes_len + 24)?,
            string_len: read(at.bytes_len + 32)?,
            // There, `interned` has a byte of its own.
            string_kind_shift: if has_local_code { 8 } else { 2 },
            string_headers: [ascii_header, ascii_header + 16],
        })
    }
}
