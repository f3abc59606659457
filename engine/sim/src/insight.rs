//! What the story of a failure may know about the engine: its files, and the rules of its design.

use afterimage_engine::format::{SECTOR, parse_segment_name};
use afterimage_sim::walkthrough::{Insight, Layout, Mistake, Stored};

pub(crate) const INSIGHT: Insight = Insight {
    reports_decisions: true,
    versions_are_indexes: true,
    ignores_idle_faults: true,
    layout: Some(Layout {
        may_hold,
        log_header_bytes: SECTOR as u64,
    }),
    fix_for: |mistake| Some(fix_for(mistake)),
};

fn may_hold(name: &str, data: Stored) -> bool {
    match data {
        Stored::HardState => name == "hardstate",
        Stored::Snapshot => name == "snapshot",
        // A segment hides the entries of all older segments from its base on.
        Stored::Entry(index) => parse_segment_name(name).is_some_and(|(base, _)| base <= index),
    }
}

fn fix_for(mistake: Mistake) -> &'static str {
    match mistake {
        Mistake::TrustsFailedSync => {
            "After a failed sync, write the data again before it is reported as durable."
        }
        Mistake::UnsyncedData => "Sync the file before its data is reported as durable.",
        Mistake::UnsyncedName => {
            "Sync the directory before the data of a new file is reported as durable."
        }
        Mistake::EarlyRename => "Sync the file, then rename it, then sync the directory.",
        Mistake::VoteForStaleLog => {
            "Vote only for a candidate whose log is at least as up to date as the voter's."
        }
    }
}
