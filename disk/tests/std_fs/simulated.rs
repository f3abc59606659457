//! Compiles `calls.rs` and `store.rs` with `fs` standing for the simulated `std_fs`. `real.rs`
//! compiles the same files with `std::fs`, so that tests can compare the two.

use afterimage_disk::std_fs as fs;

#[path = "calls.rs"]
pub mod calls;
#[path = "store.rs"]
pub mod store;
