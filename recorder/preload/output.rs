//! Makes the program print each line at once, so that it is recorded in order with the file
//! operations. A standard output that is redirected to a file keeps its usual buffering: otherwise
//! the recording would have writes that the program never makes. `sort -o` is an example.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::mem::transmute;
use core::ptr::null_mut;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicIsize, AtomicPtr};

use crate::codes;
use crate::kernel::{call, notify_recorder, syscall};
use crate::libc::{self, LIBC, Setvbuf, Stream, libc_result};

const STDOUT: c_int = 1;
const FULLY_BUFFERED: c_int = 0;
const LINE_BUFFERED: c_int = 1;
const UNBUFFERED: c_int = 2;

/// libc's `stdout` while its buffering is ours to choose. Null once the program has chosen.
static STREAM: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
static PROGRAM_HAS_CHOSEN: AtomicBool = AtomicBool::new(false);
static IS_LINE_BUFFERED: AtomicBool = AtomicBool::new(false);
/// The process that `STREAM` belongs to. A child of `vfork` sees its parent's.
static OWNER: AtomicIsize = AtomicIsize::new(0);

/// libc's own versions of the functions below.
static NEXT_CLOSE: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
static NEXT_DUP: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
static NEXT_DUP2: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
static NEXT_DUP3: AtomicPtr<c_void> = AtomicPtr::new(null_mut());

/// Runs before `main`.
pub extern "C" fn start() {
    // Not on first use: that may be in a signal handler, or within `malloc`.
    NEXT_CLOSE.store(libc::next(c"close"), Relaxed);
    NEXT_DUP.store(libc::next(c"dup"), Relaxed);
    NEXT_DUP2.store(libc::next(c"dup2"), Relaxed);
    NEXT_DUP3.store(libc::next(c"dup3"), Relaxed);
    let at_once = !is_redirected_to_file();
    set_switch(c"PYTHONUNBUFFERED", codes::PYTHON_SWITCH, at_once);
    set_switch(c"PERL5OPT", codes::PERL_SWITCH, at_once);
    if let Some(stdout) = LIBC.stdout
        && is_recorded()
        && !PROGRAM_HAS_CHOSEN.load(Relaxed)
    {
        // SAFETY: this is the address of libc's variable, and libc is initialized before us.
        STREAM.store(unsafe { stdout.read() }, Relaxed);
        become_owner();
        libc::after_fork(become_owner);
        set_line_buffered(true);
    }
}

fn process_id() -> isize {
    // SAFETY: the call accesses no memory.
    unsafe { syscall(call::GETPID, []) }
}

extern "C" fn become_owner() {
    OWNER.store(process_id(), Relaxed);
}

fn is_recorded() -> bool {
    notify_recorder::<{ codes::IS_OUTPUT }, _>(STDOUT, [])
}

fn is_redirected_to_file() -> bool {
    const EMPTY_PATH_AND_DONT_SYNC: isize = 0x1000 | 0x4000;
    const STATX_TYPE: isize = 1;
    const MODE_AT: usize = 14;
    let mut statx = core::mem::MaybeUninit::<[u16; 128]>::uninit();
    let (path, to) = (c"".as_ptr() as isize, statx.as_mut_ptr() as isize);
    let arguments = [
        STDOUT as isize,
        path,
        EMPTY_PATH_AND_DONT_SYNC,
        STATX_TYPE,
        to,
    ];
    // SAFETY: `struct statx` has 256 bytes, and the kernel fills all of them if it returns 0.
    let is_file = unsafe {
        syscall(call::STATX, arguments) == 0
            && statx.assume_init_ref()[MODE_AT] & 0o170_000 == 0o100_000
    };
    is_file && !is_recorded()
}

/// If the variable ends with `switch` and a digit, the recorder has set it. Sets that digit.
fn set_switch(variable: &CStr, switch: &str, is_on: bool) {
    let Some(getenv) = LIBC.getenv else { return };
    // SAFETY: the name ends with a zero, and no other thread exists yet.
    let value = unsafe { getenv(variable.as_ptr()) }.cast::<u8>();
    if value.is_null() {
        return;
    }
    let mut len = 0;
    // SAFETY: the value ends with a zero. A plain read would be compiled to libc's `strlen`.
    while unsafe { value.add(len).read_volatile() } != 0 {
        len += 1;
    }
    // SAFETY: the kernel has put the environment on the stack, and nothing else uses it now.
    let value = unsafe { core::slice::from_raw_parts_mut(value, len) };
    if let [before @ .., digit @ (b'0' | b'1')] = value
        && before.len() >= switch.len()
        && (before.iter().rev().zip(switch.bytes().rev())).all(|(a, b)| *a == b)
    {
        *digit = b'0' + u8::from(is_on);
    }
}

fn set_line_buffered(by_line: bool) {
    let stream = STREAM.load(Relaxed);
    if stream.is_null()
        || OWNER.load(Relaxed) != process_id()
        || IS_LINE_BUFFERED.swap(by_line, Relaxed) == by_line
    {
        return;
    }
    let mode = if by_line {
        LINE_BUFFERED
    } else {
        FULLY_BUFFERED
    };
    // SAFETY: libc's standard output is a static object. Without a buffer, only its mode changes.
    unsafe { next_setvbuf(stream, null_mut(), mode, 0) };
}

/// Passes on the result of a call that returns a new descriptor.
fn duplicated(file: c_int) -> c_int {
    if file == STDOUT && !STREAM.load(Relaxed).is_null() {
        set_line_buffered(!is_redirected_to_file());
    }
    file
}

/// Calls libc's function in `next`, or if that is not known, the kernel's with this `number`.
///
/// # Safety
///
/// Both must take up to three integers, and be sound with these.
unsafe fn pass_on(next: &AtomicPtr<c_void>, number: isize, [a, b, c]: [c_int; 3]) -> c_int {
    type Function = unsafe extern "C" fn(c_int, c_int, c_int) -> c_int;
    // SAFETY: arguments are passed in registers, so a function ignores those that it does not take.
    unsafe {
        match transmute::<*mut c_void, Option<Function>>(next.load(Relaxed)) {
            Some(next) => next(a, b, c),
            None => libc_result(syscall(number, [a as isize, b as isize, c as isize])) as c_int,
        }
    }
}

/// # Safety
///
/// As for libc's `close`: nobody else may own the descriptor.
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn close(file: c_int) -> c_int {
    // The next file that is opened takes its place.
    if file == STDOUT {
        set_line_buffered(false);
    }
    // SAFETY: this is the call that the caller asked for.
    unsafe { pass_on(&NEXT_CLOSE, call::CLOSE, [file, 0, 0]) }
}

#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn dup(file: c_int) -> c_int {
    // SAFETY: the call only makes a new descriptor.
    duplicated(unsafe { pass_on(&NEXT_DUP, call::DUP, [file, 0, 0]) })
}

/// # Safety
///
/// As for libc's `dup2`, which closes `to`.
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn dup2(file: c_int, to: c_int) -> c_int {
    const F_GETFD: isize = 1;
    // Not every processor has the system call `dup2`, and `dup3` refuses this case.
    if file == to {
        // SAFETY: `F_GETFD` accesses no memory.
        let flags = libc_result(unsafe { syscall(call::FCNTL, [file as isize, F_GETFD]) });
        return if flags < 0 { -1 } else { to };
    }
    // SAFETY: this is the call that the caller asked for.
    duplicated(unsafe { pass_on(&NEXT_DUP2, call::DUP3, [file, to, 0]) })
}

/// # Safety
///
/// As for libc's `dup3`, which closes `to`.
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn dup3(file: c_int, to: c_int, flags: c_int) -> c_int {
    // SAFETY: this is the call that the caller asked for.
    duplicated(unsafe { pass_on(&NEXT_DUP3, call::DUP3, [file, to, flags]) })
}

/// # Safety
///
/// As for libc's `setvbuf`.
unsafe fn next_setvbuf(stream: Stream, buffer: *mut c_char, mode: c_int, size: usize) -> c_int {
    // SAFETY: a function of this name has this type.
    let by_name = || unsafe { transmute::<*mut c_void, Option<Setvbuf>>(libc::next(c"setvbuf")) };
    match LIBC.io_setvbuf.or_else(by_name) {
        // SAFETY: the two functions have the same contract.
        Some(setvbuf) => unsafe { setvbuf(stream, buffer, mode, size) },
        None => -1,
    }
}

/// A program that chooses the buffering of its standard output keeps its choice.
///
/// # Safety
///
/// As for libc's `setvbuf`: the stream must be open, and the buffer must outlive it.
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn setvbuf(
    stream: Stream,
    buffer: *mut c_char,
    mode: c_int,
    size: usize,
) -> c_int {
    program_chooses(stream);
    // SAFETY: this is the call that the caller asked for.
    unsafe { next_setvbuf(stream, buffer, mode, size) }
}

fn program_chooses(stream: Stream) {
    // SAFETY: this is the address of libc's variable.
    let stdout = LIBC.stdout.map(|stdout| unsafe { stdout.read() });
    if stdout == Some(stream) {
        PROGRAM_HAS_CHOSEN.store(true, Relaxed);
        STREAM.store(null_mut(), Relaxed);
    }
}

/// # Safety
///
/// As for [`setvbuf`].
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn setlinebuf(stream: Stream) {
    // SAFETY: this is how libc defines the function.
    unsafe { setvbuf(stream, null_mut(), LINE_BUFFERED, 0) };
}

/// # Safety
///
/// As for [`setvbuf`].
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn setbuffer(stream: Stream, buffer: *mut c_char, size: usize) {
    let mode = if buffer.is_null() {
        UNBUFFERED
    } else {
        FULLY_BUFFERED
    };
    // SAFETY: this is how libc defines the function.
    unsafe { setvbuf(stream, buffer, mode, size) };
}

/// # Safety
///
/// As for [`setvbuf`]. The buffer must have libc's `BUFSIZ` bytes.
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn setbuf(stream: Stream, buffer: *mut c_char) {
    // `BUFSIZ` of glibc, and that of musl.
    let size = if LIBC.io_setvbuf.is_some() {
        8192
    } else {
        1024
    };
    // SAFETY: this is how libc defines the function.
    unsafe { setbuffer(stream, buffer, size) };
}
