//! The words that a dump has both in its text and in JSON.

use afterimage_engine::EntryKind;
use afterimage_engine::format::RecordHeader;
use afterimage_engine::inspect::{Found, SegmentState};

/// What became of reading a header or a slot: `ok`, or the reason why it is not.
pub fn state<T>(found: &Found<T>) -> String {
    match found {
        Found::Good(_) => "ok".to_owned(),
        Found::Bad => "bad".to_owned(),
        Found::Newer(version) => format!("format version {version}"),
        Found::Failed(error) => error.to_string(),
    }
}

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
