//! The seeded bugs that break a [`LaterRule`]. `Plant` is released and can't carry such a rule, so
//! each has `Plant::Member`, and its rule is found by its name. See `catalogue.rs` for the fields.

use afterimage_engine::__private::LaterRule;

use super::MutantInfo;

pub(super) const PLANTED: &[(LaterRule, MutantInfo)] = &[];
