//! The tests that need no other project's crate. Those that do are in `crates/`.
#![allow(unsafe_code, clippy::disallowed_methods)]

mod calls;
mod durability;
mod escapes;
mod locks;
mod maps;
mod pages;
mod rare_calls;
mod stores;
#[cfg(target_arch = "x86_64")]
mod threads;
mod workers;
mod wrappers;

use afterimage_disk::disk::SimFs;

/// Runs `work` as a new process on the disk.
fn on<T>(disk: &SimFs, work: impl FnOnce() -> T) -> T {
    afterimage_disk::std_fs::on(disk.boot(), work)
}
