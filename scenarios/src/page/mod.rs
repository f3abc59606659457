//! The HTML report of a recorded program. The frame that it shares with the report of a simulated
//! run is in `afterimage_sim::runner::page`.

mod program;

pub use program::of_program;
