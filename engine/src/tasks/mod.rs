//! The tasks that write an open store's files: they append to the log, preallocate and delete its
//! segments, record the commit index, and save or install snapshots.
//!
//! The caller (`threads`, or the simulator) runs them in steps of one file operation each. They
//! communicate only through the state that they share ([`crate::shared`]).

mod all;
mod cleaner;
mod frames;
mod group;
mod hint_writer;
mod install;
mod new_segment;
mod preallocator;
mod publish;
mod save;
mod scrub;
mod snapshot_writer;
mod sync;
mod upkeep;
pub(crate) mod votes;
mod writer;

pub use all::Tasks;
pub use cleaner::Cleaner;
pub use hint_writer::CommitHintWriter;
pub(crate) use install::LentStep;
pub use install::{Install, Installed};
pub(crate) use new_segment::{NewSegment, link_before, publish_segment};
pub use preallocator::Preallocator;
pub(crate) use save::save;
pub use snapshot_writer::SnapshotSource;
pub use upkeep::Upkeep;
pub use writer::Writer;

use crate::job::Job;

/// Runs one step of a task's job. Once the job has ended, removes it and returns its result.
fn step_running<T>(running: &mut Option<Job<T>>) -> Option<T> {
    let result = running.as_mut()?.step()?;
    *running = None;
    Some(result)
}
