//! The report of one simulated run: the verdict, counters, and the trace if it was asked for.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

pub use crate::compat::report::RunReport;

/// How much happened in a run, or in several. The JSON report of a campaign has these names.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Activity {
    pub fs_ops: u64,
    pub messages: u64,
    /// The number of power cuts.
    pub crashes: u64,
    pub kills: u64,
    /// The number of elections that were won.
    pub elections: u64,
    pub client_ops: u64,
}

impl AddAssign for Activity {
    fn add_assign(&mut self, other: Self) {
        self.fs_ops += other.fs_ops;
        self.messages += other.messages;
        self.crashes += other.crashes;
        self.kills += other.kills;
        self.elections += other.elections;
        self.client_ops += other.client_ops;
    }
}
