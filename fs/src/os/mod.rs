//! The real disk on Linux, behind the traits of this crate.

mod buffered;
mod dir;
mod direct;
mod lock;
mod read_only;

pub use buffered::OsBuffered;
pub use direct::OsFs;
pub use read_only::OsReadOnly;
