//! Reads the snapshot and the entries that an open would find, and changes nothing.

use super::Inspector;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::job::run_now;
use crate::log::open_segment::SharedSegment;
use crate::recovery::survey_files;
use crate::snapshot::SnapshotReader;
use crate::store::Report;

/// The data of a directory. Keep its [`Inspector`], which holds the lock.
#[derive(Debug)]
pub struct Contents {
    /// What an open would report.
    pub report: Report,
    pub snapshot: Option<SnapshotReader>,
    segments: Vec<SharedSegment>,
}

impl Inspector {
    /// Unlike an open, this also takes the directory of a member that is in doubt.
    ///
    /// # Errors
    ///
    /// As [`Store::open`](crate::store::Store::open).
    pub fn contents(&self) -> Result<Contents> {
        let (report, snapshot, segments) = run_now(survey_files(
            &self.dir,
            &self.names,
            /* is_strict */ false,
        ))?;
        Ok(Contents {
            report,
            snapshot,
            segments,
        })
    }
}

impl Contents {
    /// See [`LogView::entries`](crate::raft::LogView::entries).
    pub fn entries(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>> {
        let (first, last) = (self.report.first_index, self.report.last_index);
        if from > last {
            return Err(Error::Unavailable { last });
        }
        let count = self.segments.partition_point(|it| it.header.base <= from);
        let (earlier, later) = self.segments.split_at(count);
        let segment = earlier.last().ok_or(Error::Purged { first })?;
        // A segment may still have records that the next one has replaced.
        let to = later.first().map_or(last, |next| next.header.base.prev());
        segment.read(from, to, max_bytes, &mut Vec::new())
    }
}
