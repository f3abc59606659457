//! What a call to a real file costs, as a ratio to libc's own function on a thread without a mount.
#![allow(unsafe_code, clippy::disallowed_methods)]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::mem::transmute;
use std::os::fd::AsRawFd;
use std::time::Instant;

type Access = unsafe extern "C" fn(*const c_char, c_int) -> c_int;
type Read = unsafe extern "C" fn(c_int, *mut c_void, usize, i64) -> isize;
type Write = unsafe extern "C" fn(c_int, *const c_void, usize, i64) -> isize;

const CALLS: u32 = 2000;

fn nanoseconds(call: impl Fn() -> bool) -> f64 {
    let began = Instant::now();
    assert!((0..CALLS).all(|_| call()));
    began.elapsed().as_nanos() as f64 / f64::from(CALLS)
}

fn round((access, read, write): (Access, Read, Write)) -> [f64; 3] {
    let file = tempfile::NamedTempFile::new().unwrap();
    let fd = file.as_raw_fd();
    // SAFETY: each call gets a C string, or a buffer of the length that it is told.
    unsafe {
        [
            nanoseconds(|| access(c"/usr/bin/env".as_ptr(), libc::F_OK) == 0),
            nanoseconds(|| write(fd, [0_u8; 512].as_ptr().cast(), 512, 0) == 512),
            nanoseconds(|| read(fd, [0_u8; 512].as_mut_ptr().cast(), 512, 0) == 512),
        ]
    }
}

fn main() {
    // SAFETY: these are the types of the three functions.
    let own = unsafe {
        let next = |name: &CStr| libc::dlsym(libc::RTLD_NEXT, name.as_ptr());
        (
            transmute::<*mut c_void, Access>(next(c"access")),
            transmute::<*mut c_void, Read>(next(c"pread")),
            transmute::<*mut c_void, Write>(next(c"pwrite")),
        )
    };
    let hooked: (Access, Read, Write) = (libc::access, libc::pread, libc::pwrite);
    let mounted = move || {
        let _mount = afterimage_libc::mount("/sim");
        round(hooked)
    };
    let rounds = [(); 40].map(|()| {
        [
            round(own),
            round(hooked),
            std::thread::spawn(mounted).join().unwrap(),
        ]
    });
    for (call, name) in ["access", "pwrite", "pread"].into_iter().enumerate() {
        let best = |way: usize| {
            rounds
                .iter()
                .map(|round| round[way][call])
                .fold(f64::MAX, f64::min)
        };
        let (libc, linked, mounted) = (best(0), best(1) / best(0), best(2) / best(0));
        println!("{name:<7} libc {libc:>5.0} ns, linked {linked:.2}x, mounted {mounted:.2}x");
    }
}
