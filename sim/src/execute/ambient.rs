//! Simulates the time and the randomness that members take directly from the system, by
//! `Instant::now`, `SystemTime::now`, the keys of a `HashMap` or the `getrandom` crate.
//!
//! All of these call libc's `clock_gettime` or `getrandom`. On 64-bit Linux, this module overrides
//! both at link time. On a thread that holds an [`Ambient`] guard, they return simulated values. On
//! other threads, and on other systems, callers get the real ones.

use std::cell::Cell;

/// When each run begins, in milliseconds since 1970.
pub const EPOCH_MS: i64 = 1_700_000_000_000;

/// The state of the simulated clock and random stream of one thread.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(madsim, allow(dead_code))] // Only `libc_functions` reads the fields.
struct Simulated {
    seed: u64,
    /// The number of 64-bit random words generated so far.
    drawn: u64,
    /// The time since the run began.
    now_us: u64,
    /// How far the wall clock is ahead of [`EPOCH_MS`] plus `now_us`. Negative if it is behind.
    ahead_ms: i64,
}

thread_local! {
    // `Cell<Option<_>>` has no destructor here, so it can be read even while the thread ends.
    static SIMULATED: Cell<Option<Simulated>> = const { Cell::new(None) };
}

/// A guard: while it exists, its thread gets simulated time and randomness. It holds the previous
/// state, which it restores on drop. Each run needs a new thread, because std generates the keys of
/// `HashMap`s only once per thread.
#[derive(Debug)]
pub struct Ambient(Option<Simulated>);

impl Ambient {
    pub fn of_run(seed: u64) -> Self {
        let begin = Simulated {
            seed,
            drawn: 0,
            now_us: 0,
            ahead_ms: 0,
        };
        Ambient(SIMULATED.replace(Some(begin)))
    }
}

impl Drop for Ambient {
    fn drop(&mut self) {
        SIMULATED.set(self.0);
    }
}

/// Sets this thread's time since the run began, and the offset of its wall clock.
pub(crate) fn set_now(now_us: u64, ahead_ms: i64) {
    SIMULATED.set(SIMULATED.get().map(|simulated| Simulated {
        now_us,
        ahead_ms,
        ..simulated
    }));
}

// madsim, another simulator, overrides the same symbols, so the two can't be linked together.
#[cfg(all(target_os = "linux", target_pointer_width = "64", not(madsim)))]
#[allow(unsafe_code)]
mod libc_functions {
    use std::ffi::CStr;
    use std::mem::transmute;
    use std::sync::atomic::{AtomicPtr, Ordering};

    use libc::{c_int, c_uint, c_void, clockid_t, size_t, ssize_t, timespec};

    use super::{EPOCH_MS, SIMULATED, Simulated};
    use crate::rng::hash;

    type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;
    type Getrandom = unsafe extern "C" fn(*mut c_void, size_t, c_uint) -> ssize_t;

    // libc's own functions, which avoid the system call where the kernel's vDSO lets them. Null
    // until `find_originals` has run, and in a statically linked program.
    pub(super) static CLOCK_GETTIME: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    pub(super) static GETRANDOM: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());

    // Looked up before `main`, not on first use: `dlsym` locks and may allocate, and the first
    // caller may be an allocator or a signal handler.
    // SAFETY: the section holds pointers to functions that the loader calls, and this is one. It
    // needs nothing of Rust's runtime.
    #[used]
    #[unsafe(link_section = ".init_array")]
    static FIND_ORIGINALS: extern "C" fn() = find_originals;

    extern "C" fn find_originals() {
        // SAFETY: the name ends with a zero byte.
        let next = |name: &CStr| unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) };
        CLOCK_GETTIME.store(next(c"clock_gettime"), Ordering::Relaxed);
        GETRANDOM.store(next(c"getrandom"), Ordering::Relaxed);
    }

    /// The time that a clock shows, in microseconds. `None`: this clock is not simulated.
    fn read_clock_us(clock: clockid_t, simulated: Simulated) -> Option<i64> {
        let since_begin = simulated.now_us as i64;
        match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
                Some((EPOCH_MS + simulated.ahead_ms) * 1000 + since_begin)
            }
            libc::CLOCK_MONOTONIC
            | libc::CLOCK_MONOTONIC_COARSE
            | libc::CLOCK_MONOTONIC_RAW
            | libc::CLOCK_BOOTTIME => Some(since_begin),
            _ => None,
        }
    }

    /// # Safety
    ///
    /// As libc's: `time` can be written to.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let simulated = SIMULATED.get();
        let Some(us) = simulated.and_then(|simulated| read_clock_us(clock, simulated)) else {
            let original = CLOCK_GETTIME.load(Ordering::Relaxed);
            // SAFETY: the pointer is null or libc's function of this name and type. It, or else
            // the kernel, gets the caller's arguments.
            return unsafe {
                match transmute::<*mut c_void, Option<ClockGettime>>(original) {
                    Some(original) => original(clock, time),
                    None => libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int,
                }
            };
        };
        let tv_sec = us.div_euclid(1_000_000);
        let tv_nsec = us.rem_euclid(1_000_000) * 1000;
        // SAFETY: the caller guarantees that `time` is writable.
        unsafe { time.write(timespec { tv_sec, tv_nsec }) };
        0
    }

    /// # Safety
    ///
    /// As libc's: `to` is null, or `len` bytes can be written to it.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(to: *mut c_void, len: size_t, flags: c_uint) -> ssize_t {
        // A slice may not be null, even an empty one. The kernel has the right answer for that.
        let Some(mut simulated) = SIMULATED.get().filter(|_| !to.is_null()) else {
            let original = GETRANDOM.load(Ordering::Relaxed);
            // SAFETY: as in `clock_gettime`. libc's function may write to `to` itself, so a null
            // pointer goes to the kernel.
            return unsafe {
                match transmute::<*mut c_void, Option<Getrandom>>(original) {
                    Some(original) if !to.is_null() => original(to, len, flags),
                    _ => libc::syscall(libc::SYS_getrandom, to, len, flags) as ssize_t,
                }
            };
        };
        // SAFETY: the caller guarantees `len` writable bytes. Zeroing initializes them for a slice.
        let to = unsafe {
            to.write_bytes(0, len);
            std::slice::from_raw_parts_mut(to.cast::<u8>(), len)
        };
        for chunk in to.chunks_mut(8) {
            simulated.drawn += 1;
            let drawn = hash(&[simulated.seed, simulated.drawn]).to_le_bytes();
            chunk.copy_from_slice(&drawn[..chunk.len()]);
        }
        SIMULATED.set(Some(simulated));
        len as ssize_t
    }
}

#[cfg(all(test, target_os = "linux", target_pointer_width = "64", not(madsim)))]
#[allow(unsafe_code)]
mod tests {
    use super::*;

    /// The system call costs several times as much.
    #[test]
    #[cfg(not(target_feature = "crt-static"))]
    fn the_originals_are_found_in_libc() {
        use libc_functions::{CLOCK_GETTIME, GETRANDOM};
        for (original, name) in [
            (&CLOCK_GETTIME, c"clock_gettime"),
            (&GETRANDOM, c"getrandom"),
        ] {
            // SAFETY: the name ends with a zero byte.
            let in_libc = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) };
            assert!(!in_libc.is_null());
            assert_eq!(original.load(std::sync::atomic::Ordering::Relaxed), in_libc);
        }
    }

    /// The `getrandom` crate probes for the call with a null pointer and no length.
    #[test]
    fn getrandom_answers_a_null_pointer_as_the_kernel_does() {
        let answers = || {
            // SAFETY: the kernel checks the pointer, and so must our function.
            let ask = |len| unsafe { libc::getrandom(std::ptr::null_mut(), len, 0) };
            let (empty, eight) = (ask(0), ask(8));
            (empty, eight, std::io::Error::last_os_error().raw_os_error())
        };
        assert_eq!(answers(), (0, -1, Some(libc::EFAULT)));
        let _simulated = Ambient::of_run(1);
        assert_eq!(answers(), (0, -1, Some(libc::EFAULT)));
    }
}
