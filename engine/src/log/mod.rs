//! The format of the log's files (*segments*), and how their records are found and read.

pub(crate) mod open_segment;
pub(crate) mod places;
pub(crate) mod record;
pub(crate) mod scan;
pub(crate) mod segment;
