//! What the library uses of the program's libc. All of it is optional: a dynamic program need not
//! have a libc, and Go's do not.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::ptr::{NonNull, null_mut};

pub type Stream = *mut c_void;
pub type Setvbuf = unsafe extern "C" fn(Stream, *mut c_char, c_int, usize) -> c_int;
type Handler = Option<extern "C" fn()>;
type FrameHandler = unsafe extern "C" fn(*mut c_void, *mut c_void) -> c_int;

/// The addresses of libc's symbols, in the order of the table below.
#[repr(C)]
pub struct Libc {
    errno_location: Option<extern "C" fn() -> *mut c_int>,
    pub stdout: Option<NonNull<Stream>>,
    pub getenv: Option<unsafe extern "C" fn(*const c_char) -> *mut c_char>,
    dlsym: Option<unsafe extern "C" fn(*mut c_void, *const c_char) -> *mut c_void>,
    /// glibc's other name for `setvbuf`. Before version 2.34, it has no `dlsym`.
    pub io_setvbuf: Option<Setvbuf>,
    register_atfork: Option<extern "C" fn(Handler, Handler, Handler, *mut c_void) -> c_int>,
    pthread_atfork: Option<extern "C" fn(Handler, Handler, Handler) -> c_int>,
    pub memalign: Option<extern "C" fn(usize, usize) -> *mut c_void>,
    /// This and the next are of `libgcc_s`.
    pub unwind_backtrace: Option<unsafe extern "C" fn(FrameHandler, *mut c_void) -> c_int>,
    pub unwind_get_ip: Option<unsafe extern "C" fn(*mut c_void) -> usize>,
}

// The loader leaves a weak symbol null if no library has it. Stable Rust can't declare one.
#[cfg(preload)]
core::arch::global_asm!(
    ".pushsection .data.rel.ro, \"aw\"",
    ".balign 8",
    ".globl AFTERIMAGE_LIBC",
    ".hidden AFTERIMAGE_LIBC",
    "AFTERIMAGE_LIBC:",
    ".irp name, __errno_location, stdout, getenv, dlsym, _IO_setvbuf, __register_atfork, pthread_atfork, memalign, _Unwind_Backtrace, _Unwind_GetIP",
    ".weak \\name",
    ".quad \\name",
    ".endr",
    ".popsection",
);

// SAFETY: the table above has this layout, and only the loader writes it.
unsafe extern "C" {
    #[link_name = "AFTERIMAGE_LIBC"]
    pub safe static LIBC: Libc;
}

/// The kernel returns an error as its negated number. libc returns -1, and sets `errno`.
pub fn libc_result(result: isize) -> isize {
    if !(-4095..0).contains(&result) {
        return result;
    }
    if let Some(errno_location) = LIBC.errno_location {
        // SAFETY: libc returns the address of this thread's `errno`.
        unsafe { *errno_location() = -result as c_int };
    }
    -1
}

/// The function that the program would call by this name without this library. Null if unknown.
pub fn next(name: &CStr) -> *mut c_void {
    const RTLD_NEXT: *mut c_void = -1isize as *mut c_void;
    let Some(dlsym) = LIBC.dlsym else {
        return null_mut();
    };
    // SAFETY: the name ends with a zero.
    let found = unsafe { dlsym(RTLD_NEXT, name.as_ptr()) };
    // `dlsym` goes by its return address, so this must not be a tail call.
    core::hint::black_box(found)
}

/// Has `handler` run in the child of each `fork`, but not of `vfork`.
pub fn after_fork(handler: extern "C" fn()) {
    if let Some(register) = LIBC.register_atfork {
        register(None, None, Some(handler), null_mut());
    } else if let Some(register) = LIBC.pthread_atfork {
        register(None, None, Some(handler));
    }
}
