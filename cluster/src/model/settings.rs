//! What a run of programs is asked for, besides its plan and the simulator's options.

use std::collections::BTreeMap;

use afterimage_sim::verdict::{Invariant, RuleId};

use super::{CallPlace, Halt};

#[derive(Debug, Clone, Default)]
pub struct RunSettings {
    pub halt: Halt,
    /// A sync follows each operation of this place.
    pub synced_place: Option<CallPlace>,
    /// A run without faults has shown that no mistake of a client explains the failure.
    pub is_failure_confirmed: bool,
    /// The explanation of a failure may take no further runs.
    pub skips_cause: bool,
    pub focus: Option<Focus>,
}

/// How the images of a cluster file are found.
pub struct ImageOptions {
    /// The hashes of a seed file. An image with the digest that they give it is preferred.
    pub pinned: BTreeMap<String, String>,
    /// Tells the user of work that takes a while.
    pub note: fn(&str),
}

/// How the name of an image begins if the user wants it to be downloaded.
pub(crate) const REGISTRY: &str = "docker://";

/// The key of an image among the hashes of a seed file.
pub(crate) fn image_key(name: &str) -> String {
    format!("image {name}")
}

/// Which of several failures of a run is its verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Focus {
    /// A seed file knows no more than that.
    Invariant(Invariant),
    /// The failure with this message, or else one of this rule.
    Finding(RuleId, String),
}

impl Focus {
    /// Lower for a better match.
    pub(crate) fn distance(&self, rule: RuleId, detail: &str) -> (bool, bool) {
        match self {
            Focus::Invariant(invariant) => (rule.invariant() != *invariant, false),
            Focus::Finding(wanted, message) => (rule != *wanted, detail != message),
        }
    }
}
