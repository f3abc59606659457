//! The labels that `afterimage log dump` uses in both its text and its JSON output.

use afterimage_engine::EntryKind;
use afterimage_engine::format::RecordHeader;
use afterimage_engine::inspect::{Decoded, SegmentState};

/// The result of reading a file header or a hard state slot: `ok`, or what is wrong.
pub fn state<T>(found: &Decoded<T>) -> String {
    match found {
        Decoded::Good(_) => "ok".to_owned(),
        Decoded::Bad => "bad".to_owned(),
        Decoded::Newer(version) => format!("format version {version}"),
        Decoded::Failed(error) => error.to_string(),
    }
}

/// `live`: part of the log. `hidden`: replaced by a newer segment. `dead`: discarded by a snapshot.
pub fn segment_state(state: SegmentState) -> &'static str {
    match state {
        SegmentState::Live { .. } => "live",
        SegmentState::Hidden => "hidden",
        SegmentState::Dead => "dead",
    }
}

pub fn kind(header: &RecordHeader) -> &'static str {
    match header.kind {
        EntryKind::Blank => "blank",
        EntryKind::Command => "command",
        EntryKind::Membership => "membership",
    }
}
