//! The log's files (*segments*). `segment` and `record` define the format, `scan` validates
//! records, `places` remembers their offsets, and `open_segment` reads them. `tasks` writes them.

pub(crate) mod open_segment;
pub(crate) mod places;
pub(crate) mod record;
pub(crate) mod scan;
pub(crate) mod segment;
pub(crate) mod torn;
