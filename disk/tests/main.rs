//! The crate's integration tests. They are one program, because each further one would compile and
//! link its own copy of what they share. A new file runs only once it is listed here.

mod disks;
mod explain;
mod lines;
mod litmus;
mod memory;
mod own_store;
mod programs;
mod redb;
mod script;
#[cfg(unix)]
mod std_fs;
#[cfg(unix)]
mod stores;
mod verdicts;
mod write_back;
