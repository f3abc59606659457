//! The section `limits` of a plan, which lowers sizes and counts that production rarely reaches.

use afterimage_host::knob::Knob;

use super::fields::{Line, Visit};

/// A value that is `None` is that of production.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    /// In the order of [`Knob::ALL`].
    pub knobs: [Option<u32>; Knob::ALL.len()],
    /// For the store's `Options`.
    pub open_files: Option<u32>,
    /// For `RepairOptions`.
    pub scrub_bytes_per_tick: Option<u32>,
    pub aside_bytes_max: Option<u32>,
}

impl Line for Limits {
    fn visit(&mut self, v: &mut impl Visit) {
        let mut limit = |key, value: &mut Option<u32>, min: u32| {
            if value.is_some() || v.has_key(key) {
                v.number(key, value.get_or_insert(min), min.into()..=1 << 30);
            } else {
                // The error for an unknown key must list this one too.
                v.option(key, value);
            }
        };
        limit("open_files", &mut self.open_files, 0);
        limit("scrub_bytes_per_tick", &mut self.scrub_bytes_per_tick, 1);
        limit("aside_bytes_max", &mut self.aside_bytes_max, 0);
        for (knob, value) in Knob::ALL.iter().zip(&mut self.knobs) {
            limit(knob.name(), value, *knob.small_values().start());
        }
    }
}
