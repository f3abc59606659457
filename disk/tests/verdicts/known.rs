//! The cases in which the search broke a property, or still does. They run with any choice of cases.

use super::runner::Property;

pub const REGRESSIONS: &[(Property, u64)] = &[
    // A sync of the directory was advised for a new file whose data is lost, too.
    (Property::Irrelevance, 1),
    // A file is in both directories only once the new one has been written back.
    (Property::Explanations, 125),
    (Property::Explanations, 284),
    (Property::ArbitraryCheck, 339),
    (Property::ArbitraryCheck, 378),
    // The crash needs a write-back between two mapped pages.
    (Property::Explanations, 376),
    // As seed 1, where the entry can be lost without the data.
    (Property::Irrelevance, 10_383),
    // An `fsync` stood in for an `msync` between two mapped pages.
    (Property::Explanations, 10_059),
];

/// Each must still fail with these words: one that passes moves to the table above.
pub const KNOWN_FAILURES: &[(Property, u64, &str)] = &[
    // The sync of another file of a series commits the journal, in place of that of a directory.
    (Property::Irrelevance, 10_019, "a series\", (true"),
    (Property::Irrelevance, 10_327, "a series\", (true"),
    // A lost write counts as a repeat of a failure that no sync prevents, in some variants only.
    (Property::Irrelevance, 10_082, "unrelated log\", (true"),
    (Property::Irrelevance, 10_279, "unrelated log\", (true"),
    (Property::Irrelevance, 10_457, "a series\", (true"),
];
