//! The settings of a search.

use std::time::Duration;

use afterimage_disk::explain::Options;

use super::{Check, Checking};

/// How to search a recording.
#[derive(Debug, Clone)]
pub struct SearchOptions {
    pub check: Check,
    pub options: Options,
    /// The number of crashes in a row, at most 2. With 2, the power is also cut while the check
    /// recovers the files from the first crash.
    pub depth: u32,
    /// Any earlier state of the files is accepted, but not a mixture of several. This is for
    /// programs that promise no durability.
    pub integrity: bool,
    /// A check that takes longer than this, twice on the same files, has failed.
    pub check_limit: Duration,
    /// A failure is ignored if the check's message contains one of these strings.
    pub known: Vec<String>,
    /// No check starts after this time. With a depth of 2, its last third is kept for the second
    /// crashes.
    pub time: Duration,
}

impl SearchOptions {
    /// One crash at a time on ext4, for a minute at most.
    pub fn new(check: Check) -> Self {
        SearchOptions {
            check,
            options: Options::default(),
            depth: 1,
            integrity: false,
            check_limit: Duration::from_secs(20),
            known: Vec::new(),
            time: Duration::from_mins(1),
        }
    }

    /// The settings on which shards must agree, besides the recording and the profile.
    pub(crate) fn describe(&self, checking: &Checking) -> String {
        let check = match &self.check {
            _ if let Some(comparison) = &checking.comparison => comparison.to_string(),
            Check::Command(check) => format!("check {check}"),
            Check::Server(server) => format!("server {server}"),
            Check::Restart(_) => "restart".to_owned(),
            Check::Function(_) => "function".to_owned(),
        };
        let (level, depth) = (self.options.level, self.depth);
        let integrity = if self.integrity { ", integrity" } else { "" };
        let mut text = format!("{check}, level {level}, depth {depth}{integrity}");
        if checking.allow_backups {
            text += ", backups allowed";
        }
        if let Some(caches) = &checking.caches {
            text += &format!(", caches {caches:?}");
        }
        for known in &self.known {
            text += &format!(", known {known:?}");
        }
        text
    }
}
