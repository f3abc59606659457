//! The crate's integration tests. They are one program, because each further one would compile and
//! link its own copy of what they share. A new file runs only once it is listed here.

mod linear;
mod log;
mod transactions;
