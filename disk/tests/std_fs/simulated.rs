//! Compiles the calls and the store with `std_fs`.

use afterimage_disk::std_fs as fs;

#[path = "calls.rs"]
pub mod calls;
#[path = "store.rs"]
pub mod store;
