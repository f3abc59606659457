//! The cases in which the search once broke a property. They run with any choice of cases.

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
];
