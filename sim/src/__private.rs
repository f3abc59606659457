//! What the command line needs from this crate. It is not part of the API.

pub use crate::idle_steps::{IdleStep, idle_steps, is_hand_written, require_effects};
