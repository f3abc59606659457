//! Runs of one seed that differ as they would after an edit of the service.
//!
//! An edit changes the schedule, the timing, and the numbers of the operations that faults and losses are tied
//! to. A saved failure would then miss its bug. Some variant of its seed is likely to undo the difference.

use afterimage_disk::rng::hash;

/// By how many operations of their kind the faults come later. The variants take these in turn.
const SHIFTS: [i64; 8] = [0, 1, -1, 2, 0, -2, 3, -3];

#[derive(Debug, Clone, Copy)]
pub(super) struct Variant {
    pub seed: u64,
    /// 0 is the seed's own run.
    pub number: u8,
}

impl Variant {
    /// The seed for something that each variant draws anew. `None` in the seed's own run.
    pub fn reseed(self, seed: u64) -> Option<u64> {
        (self.number > 0).then(|| hash(&[seed, self.number.into()]))
    }

    /// The count whose fault the operation with this count gets.
    pub fn unshifted(self, count: u64) -> u64 {
        count.wrapping_sub_signed(SHIFTS[usize::from(self.number) % SHIFTS.len()])
    }

    /// madsim's seed must stay, because the test draws its workload from that.
    pub fn change_schedule(self) {
        for _ in 0..self.number {
            madsim::rand::random::<u64>();
        }
    }
}
