//! The implementations of `Fs` for the real disk on Linux: [`OsFs`] uses direct I/O for durable
//! appends, [`OsBuffered`] always uses the page cache, and [`OsReadOnly`] only reads.

mod buffered;
mod dir;
mod direct;
mod lock;
mod read_only;

pub use buffered::OsBuffered;
pub use direct::OsFs;
pub use read_only::OsReadOnly;
