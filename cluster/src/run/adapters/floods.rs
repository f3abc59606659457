//! The step `flood`, which gives an adapter many writes at once.

use std::ops::Range;

use afterimage_sim::walkthrough::StepNote;

#[derive(Clone, Copy)]
pub(in crate::run) struct Flood {
    pub step_index: usize,
    pub node: u8,
    pub count: u64,
}

impl Flood {
    pub fn note(self) -> StepNote {
        let Flood { node, count, .. } = self;
        StepNote::Described(
            format!("n{node}: {count} writes begin"),
            format!("{count} writes are sent to n{node} at once."),
        )
    }

    /// Only an adapter with a `concurrency` returns IDs, and 0 stands for none.
    pub fn request_ids(self) -> Range<u64> {
        let first_id = u64::from(self.count > 1);
        first_id..first_id + self.count
    }
}
