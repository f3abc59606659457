//! The one runner behind [`Campaign`](crate::Campaign) and the command line: it runs seeds on
//! several threads, repeats some to check determinism, shrinks a failure and explains it.

pub(crate) mod execute;
pub(crate) mod explained;
pub mod page;
pub mod pool;
pub(crate) mod seeds;
mod smallest;
pub(crate) mod subject;

pub use self::seeds::Difference;
pub use crate::compat::runner::{Explained, Runner, SeedRun, fingerprint};
