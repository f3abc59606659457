//! The types that the simulator and the command line work with. They are not part of the API, so
//! they can change. The public modules export released types of the same names, from `compat`.

pub(crate) use crate::check::all::Checkers;
pub use crate::outcome::{Finding, Outcome};
pub use crate::plan::action::{Action, Side, Target};
pub use crate::plan::definition::{ClusterSource, Plan, Step};
pub use crate::plan::stored::StoredPlan;
pub use crate::rule::RuleId;
pub use crate::runner::execute::Runner;
pub use crate::runner::explained::Explained;
pub use crate::runner::seeds::{SeedRun, fingerprint};
pub use crate::runner::subject::Budgets;
pub use crate::shrink::reduce::{Shrunk, Strategies, Tried, shrink};
