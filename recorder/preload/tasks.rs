//! Notes the stack of each call that allocates a task of tokio. `src/source/tasks.rs` says why.

use core::ffi::{c_int, c_void};
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicPtr, AtomicUsize};

use crate::libc::{self, LIBC};
use crate::table::{SLOT_WORDS, SLOTS, TASK_ALIGNMENT, slot_of};

type PosixMemalign = unsafe extern "C" fn(*mut *mut c_void, usize, usize) -> c_int;

/// In the place of a task's address, while a thread fills the slot.
const BUSY: usize = 1;

#[cfg_attr(preload, unsafe(no_mangle))]
pub static AFTERIMAGE_TASKS: [AtomicUsize; 1 + SLOTS * SLOT_WORDS] =
    [const { AtomicUsize::new(0) }; _];

static NEXT: AtomicPtr<c_void> = AtomicPtr::new(core::ptr::null_mut());

/// # Safety
///
/// As for libc's function: it writes the address of the memory to `result`.
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn posix_memalign(
    result: *mut *mut c_void,
    alignment: usize,
    size: usize,
) -> c_int {
    // The constructor of another library can come here before ours has run.
    if NEXT.load(Relaxed).is_null() {
        start();
    }
    // SAFETY: the address is null, or that of the function with this name.
    let next: Option<PosixMemalign> = unsafe { core::mem::transmute(NEXT.load(Relaxed)) };
    // SAFETY: both functions have the contract of this one.
    let error = unsafe { next.unwrap_or(by_memalign)(result, alignment, size) };
    if error == 0 && alignment == TASK_ALIGNMENT {
        // SAFETY: the call has succeeded, so it has written the address.
        note(unsafe { result.read() } as usize);
    }
    error
}

/// For a program that has no `dlsym`, as with glibc before 2.34.
unsafe extern "C" fn by_memalign(result: *mut *mut c_void, alignment: usize, size: usize) -> c_int {
    const ENOMEM: c_int = 12;
    const EINVAL: c_int = 22;
    if !alignment.is_power_of_two() || alignment < size_of::<usize>() {
        return EINVAL;
    }
    let memory = LIBC.memalign.map(|memalign| memalign(alignment, size));
    let Some(memory) = memory.filter(|memory| !memory.is_null()) else {
        return ENOMEM;
    };
    // SAFETY: the caller vouches for `result`.
    unsafe { result.write(memory) };
    0
}

#[used]
#[cfg_attr(preload, unsafe(link_section = ".init_array"))]
static AT_START: extern "C" fn() = start;

/// `dlsym` takes the loader's lock, which a later caller of `posix_memalign` may not expect.
extern "C" fn start() {
    NEXT.store(libc::next(c"posix_memalign"), Relaxed);
}

fn note(task: usize) {
    // A program in Rust has the unwinder, for its panics.
    let Some(backtrace) = LIBC.unwind_backtrace else {
        return;
    };
    let slot = AFTERIMAGE_TASKS.get(slot_of(task)..slot_of(task) + SLOT_WORDS);
    let Some([address, returns @ ..]) = slot else {
        return;
    };
    // The other thread then leaves the address of its own task there, so this one stays unknown.
    if address.swap(BUSY, Acquire) == BUSY {
        return;
    }
    let mut free = returns.iter();
    // SAFETY: `add_frame` gets the argument that it expects.
    unsafe { backtrace(add_frame, (&raw mut free).cast()) };
    if let Some(end) = free.next() {
        end.store(0, Relaxed);
    }
    AFTERIMAGE_TASKS[0].store(1, Relaxed);
    address.store(task, Release);
}

/// `free` points to an iterator over the free words of a slot.
unsafe extern "C" fn add_frame(frame: *mut c_void, free: *mut c_void) -> c_int {
    const GO_ON: c_int = 0;
    const STOP: c_int = 4;
    // SAFETY: `note` has passed this, and does not use it meanwhile.
    let free = unsafe { &mut *free.cast::<core::slice::Iter<'_, AtomicUsize>>() };
    let Some((word, return_address)) = free.next().zip(LIBC.unwind_get_ip) else {
        return STOP;
    };
    // SAFETY: the unwinder has passed this frame.
    word.store(unsafe { return_address(frame) }, Relaxed);
    GO_ON
}
