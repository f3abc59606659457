//! The cases in which the search is known to break a property. They run with any choice of cases,
//! and each must still fail in the same way: one that passes has to be taken out of the table.

use super::runner::Property;

pub struct KnownFailure {
    pub seed: u64,
    pub property: Property,
    /// A part of the property's message.
    pub says: &'static str,
    pub cause: &'static str,
}

/// `rename a dir/a`, a later operation, and a check that rejects the file in both directories. Only
/// an added sync of `dir` makes that state possible, so no crash ID of the recording gives it. The
/// failure is left out along with the proof, or is reported with an ID whose files pass.
const IN_BOTH_DIRECTORIES: &str = "no write-back persists half of a move between directories";
/// `append a; ack; create c; append c; ack`, and a check that rejects an empty `c` at any time. A
/// sync of the directory is advised instead of one of `c`, unless the files are a series.
const HIDDEN_BY_REPEAT: &str = "a lost write counts as a repeat of a failure that no sync prevents";

#[rustfmt::skip]
pub const KNOWN_FAILURES: &[KnownFailure] = &[
    known(1,   Property::Irrelevance,    "names of a series",        HIDDEN_BY_REPEAT),
    known(125, Property::Explanations,   "the proof None",           IN_BOTH_DIRECTORIES),
    known(284, Property::Explanations,   "(missing-sync) passes",    IN_BOTH_DIRECTORIES),
    known(339, Property::ArbitraryCheck, "(missing-sync) passes",    IN_BOTH_DIRECTORIES),
    known(378, Property::ArbitraryCheck, "(missing-sync) passes",    IN_BOTH_DIRECTORIES),
];

const fn known(
    seed: u64,
    property: Property,
    says: &'static str,
    cause: &'static str,
) -> KnownFailure {
    KnownFailure {
        seed,
        property,
        says,
        cause,
    }
}
