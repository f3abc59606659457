//! Enumerates the states that a power cut may leave at one crash point. `explore` and `explain`
//! both search these.

mod level;
mod replaced;
mod subset;

pub use level::Level;
pub(crate) use subset::{
    EXHAUSTIVE_MAX, GROUPS_MAX, Limits, Subset, choices, extreme_choices, group_count,
    likely_choices,
};
