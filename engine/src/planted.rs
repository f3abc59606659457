//! Deliberately wrong code, to test that the simulator finds bugs. It takes effect only when a test
//! has switched off a rule (see [`crate::rule`]), never in production. Bugs of one line stand next
//! to their `rule!`; the longer ones are here.

use std::sync::Arc;

use crate::error::Result;
use crate::ids::Index;
use crate::log::open_segment::Segment;
use crate::log::record;
use crate::log::segment::{self, Mark, SegmentHeader};
use crate::rule::rule;
use crate::shared::{Active, Shared};

/// Gives a segment's file its final name before it has a header. Returns the name.
pub(crate) async fn name_early(
    shared: &Shared,
    tmp: String,
    header: &SegmentHeader,
) -> Result<String> {
    let name = header.file_name();
    shared.dir.rename(&tmp, &name).await?;
    Ok(name)
}

/// Advances the end of the log although the write failed, which leaves a hole.
pub(crate) fn past_a_hole(mut active: Active) -> Active {
    active.end.offset += record::HEADER as u64;
    active
}

/// Prepares to overwrite the records from `base` on in place. Returns where to append.
pub(crate) fn cut_in_place(shared: &Shared, active: &Active, base: Index) -> Result<Active> {
    let Active { segment, .. } = active;
    let end = segment.locate(base)?;
    // A new `Segment`, which does not know the places of the records after the cut.
    let segment = Arc::new(Segment::new(segment.header, segment.file.clone()));
    if let Some(last) = shared.state().live.last_mut() {
        *last = segment.clone();
    }
    Ok(Active { segment, end })
}

/// Where appends continue in a recovered segment of `len` bytes whose records end at `end`. `None`
/// in production: they continue in a new segment.
pub(crate) fn resume_in_place(end: Mark, len: u64) -> Option<Mark> {
    let offset = if !rule!(NothingIsAppendedAfterACut) {
        end.offset
    } else if !rule!(RecordsAreNeverOverwritten) {
        segment::FIRST_RECORD_AT
    } else if !rule!(NothingFollowsATornRecord) {
        len.next_multiple_of(record::ALIGN).max(end.offset)
    } else {
        return None;
    };
    Some(Mark { offset, ..end })
}
