//! The released checkers, which see only records.

use super::report::Violation;
use crate::check::ClusterModel;
use crate::model::trace::Record;

/// All checkers and their shared model. Only the first violation is kept.
#[derive(Clone)]
pub struct Checkers(crate::check::all::Checkers, Option<Violation>);

impl Checkers {
    pub fn of_a_cluster() -> Self {
        Checkers(crate::check::all::Checkers::of_a_cluster(), None)
    }

    /// Without the checkers that compare members of a cluster.
    pub fn of_a_store() -> Self {
        Checkers(crate::check::all::Checkers::of_a_store(), None)
    }

    /// A hash of the state that verdicts on a single store with an undamaged disk depend on.
    pub fn fingerprint(&self) -> u64 {
        self.0.fingerprint()
    }

    /// Checks one record, unless an earlier one broke a rule. Returns the run's first violation.
    pub fn record(&mut self, record: &Record) -> Option<&Violation> {
        let found = self.0.record(record)?;
        Some(self.1.get_or_insert_with(|| found.clone().into()))
    }

    /// Ends the run. Returns its first violation.
    pub fn finish(self) -> Option<Violation> {
        self.0.finish().map(Into::into)
    }

    /// The cluster's state as derived from the records, up to but excluding the first violation.
    pub fn model(&self) -> &ClusterModel {
        self.0.model()
    }

    /// The first violation so far.
    pub fn violation(&self) -> Option<&Violation> {
        self.1.as_ref()
    }
}
