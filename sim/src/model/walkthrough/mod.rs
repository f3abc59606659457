//! The events of a run as data, from which `explain` makes a story. They are kept only if a trace is
//! asked for, not in the ordinary runs of a campaign.

pub(crate) mod calls;
pub(crate) mod events;
mod insight;
pub(crate) mod window;

pub use self::events::{About, TraceLine, Walkthrough};
pub use self::insight::{Insight, Layout, Mistake, Stored};
pub use crate::model::step_note::StepNote;
pub use crate::model::story::{Account, Note, Story, Tone};
