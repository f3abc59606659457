//! Takes the recorder's hook out of `NODE_OPTIONS` if this is a Node that may not load it. Under
//! its permission model, or a policy, Node would exit because it can't read the hook's file.

use core::ffi::c_char;
use core::mem::MaybeUninit;

use crate::kernel::{call, syscall};
use crate::libc::LIBC;

const READ: isize = if cfg!(target_arch = "x86_64") { 0 } else { 63 };

/// How the option begins and ends: see `source/runtime/node/hook.rs`.
const START: &[u8] = b"--require \"";
const END: &[u8] = b"/afterimage-hook.cjs\"";

// Null in any other program than Node: see `libc.rs`.
#[cfg(preload)]
core::arch::global_asm!(
    ".pushsection .data.rel.ro, \"aw\"",
    ".balign 8",
    ".globl AFTERIMAGE_NODE",
    ".hidden AFTERIMAGE_NODE",
    "AFTERIMAGE_NODE:",
    ".weak node_module_register",
    ".quad node_module_register",
    ".popsection",
);

// SAFETY: the word above has this type, and only the loader writes it.
unsafe extern "C" {
    #[link_name = "AFTERIMAGE_NODE"]
    safe static NODE: usize;
}

#[used]
#[cfg_attr(preload, unsafe(link_section = ".init_array"))]
static AT_START: extern "C" fn() = start;

extern "C" fn start() {
    let Some(getenv) = LIBC.getenv.filter(|_| NODE != 0) else {
        return;
    };
    // SAFETY: the name ends with a zero, and no other thread exists yet.
    let value: *mut c_char = unsafe { getenv(c"NODE_OPTIONS".as_ptr()) };
    if value.is_null() {
        return;
    }
    // SAFETY: the value ends with a zero. A plain read would be compiled to libc's `strlen`.
    let len = (0..).take_while(|at| unsafe { value.add(*at).read_volatile() } != 0);
    // SAFETY: the kernel has put the environment on the stack, and nothing else uses it now.
    let options = unsafe { core::slice::from_raw_parts_mut(value.cast::<u8>(), len.count()) };
    if !restricts(options) && !command_line_restricts() {
        return;
    }
    let mut start = 0;
    for at in 0..options.len() {
        if has_at(options, at, START) {
            start = at;
        } else if has_at(options, at, END) {
            for byte in options.iter_mut().take(at + END.len()).skip(start) {
                // SAFETY: it is a reference. A plain write would be compiled to libc's `memset`.
                unsafe { core::ptr::write_volatile(byte, b' ') };
            }
        }
    }
}

fn command_line_restricts() -> bool {
    const CURRENT_DIRECTORY: isize = -100;
    const LEN_MAX: usize = 32 << 10;
    let mut buffer = MaybeUninit::<[u8; LEN_MAX]>::uninit();
    let (path, to) = (c"/proc/self/cmdline".as_ptr(), buffer.as_mut_ptr());
    // SAFETY: the path ends with a zero, and the kernel fills as much of the buffer as it says.
    unsafe {
        let file = syscall(call::OPENAT, [CURRENT_DIRECTORY, path as isize]);
        let len = syscall(READ, [file, to as isize, LEN_MAX as isize]);
        syscall(call::CLOSE, [file]);
        // Without `/proc` the hook is of no use.
        len < 0 || restricts(core::slice::from_raw_parts(to.cast(), len as usize))
    }
}

fn restricts(options: &[u8]) -> bool {
    let has = |name: &[u8]| (0..options.len()).any(|at| has_at(options, at, name));
    has(b"--permission") || has(b"--experimental-permission") || has(b"--experimental-policy")
}

fn has_at(text: &[u8], at: usize, part: &[u8]) -> bool {
    let mut part = part.iter().enumerate();
    part.all(|(n, byte)| text.get(at + n) == Some(byte))
}
