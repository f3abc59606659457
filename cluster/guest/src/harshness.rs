//! How often a machine makes the rare choices that Linux is free to make.
//!
//! Each such choice costs packets or turns, and some bugs need a smooth run to get anywhere. So the
//! seed makes half of all machines gentle.

use afterimage_disk::rng::SimRng;

use crate::interface::Setup;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harshness {
    Gentle,
    Mild,
    Harsh,
}

impl Harshness {
    pub fn of(setup: &Setup) -> Harshness {
        use Harshness::{Gentle, Harsh, Mild};
        let mut rng = SimRng::new(setup.seed, &format!("harshness of {}", setup.host_name));
        *rng.pick(&[Gentle, Gentle, Mild, Harsh])
    }

    /// Whether to make a choice that a harsh machine makes once in `every` times.
    pub fn strikes(self, every: u64, draw: impl FnOnce() -> u64) -> bool {
        const MILD_FACTOR: u64 = 8;
        match self {
            Harshness::Gentle => false,
            Harshness::Mild => draw().is_multiple_of(every * MILD_FACTOR),
            Harshness::Harsh => draw().is_multiple_of(every),
        }
    }
}
