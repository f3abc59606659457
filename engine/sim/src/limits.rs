//! Applies the section `limits` of a plan to the engine.

use afterimage_host::knob::Knob;
use afterimage_sim::plan::Limits;

/// Restores the knobs of its thread when it is dropped.
#[must_use]
pub(crate) struct KnobsGuard([Option<u32>; Knob::ALL.len()]);

/// Sets the engine's knobs on this thread.
pub(crate) fn set_knobs(limits: &Limits) -> KnobsGuard {
    KnobsGuard(Knob::ALL.map(|knob| knob.replace(limits.knobs[knob as usize])))
}

impl Drop for KnobsGuard {
    fn drop(&mut self) {
        for knob in Knob::ALL {
            knob.replace(self.0[knob as usize]);
        }
    }
}
