//! The internal sizes and counts that a simulation can lower, so that a run with a few kilobytes
//! takes the branches that production takes after megabytes. No format depends on them.
//!
//! Without the simulator's feature `sometimes`, each [`Limit`] is a constant.

pub use afterimage_host::knob::Knob;

/// A value of production, and the knob that lowers it.
#[derive(Clone, Copy)]
pub(crate) struct Limit<T>(pub T, pub Knob);

impl<T: Ord + Copy + TryFrom<u32>> Limit<T> {
    #[inline(always)]
    pub fn get(self) -> T {
        let Limit(real, knob) = self;
        let lowered = knob.setting().and_then(|value| T::try_from(value).ok());
        lowered.map_or(real, |lowered| lowered.min(real))
    }
}
