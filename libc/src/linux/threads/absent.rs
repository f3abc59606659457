//! Stands in for the scheduler on an architecture that it does not support.

use std::ffi::{c_int, c_long, c_void};

use afterimage_disk::std_fs::Disk;

use super::hooks::Start;

pub(super) fn disk() -> Option<&'static Disk> {
    None
}

pub(super) fn file_call<T>(_is_sync: bool, work: impl FnOnce() -> T) -> T {
    work()
}

pub(super) unsafe fn create(
    _: Start,
    _: *mut c_void,
    _: &dyn Fn(Start, *mut c_void) -> c_int,
) -> Option<c_int> {
    None
}

pub(super) unsafe fn system_call(_: c_long, _: [usize; 6], _: &mut u64) -> Option<isize> {
    None
}

pub(super) fn end_with(_: &str) {}

pub(super) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    work()
}

pub(super) fn check_path(_: &[u8]) {}
