//! Takes the place of the module `run` where `afterimage-guest` has no machines.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use afterimage_sim::execute::Runner;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{RunOptions, TraceSink};

use crate::file::ClusterFile;
use crate::model::{ImageOptions, RunSettings};

#[derive(Debug)]
pub struct Machines {
    pub hashes: BTreeMap<String, String>,
    never: !,
}

impl Machines {
    pub fn find(_: &Arc<ClusterFile>, _: &Path, _: &ImageOptions) -> Result<Self, String> {
        Err("a cluster of programs can be simulated only on Linux on x86-64".to_owned())
    }

    pub fn run(
        &self,
        _: &Runner,
        _: &RunSettings,
        _: &Plan,
        _: &RunOptions,
        _: Option<&TraceSink>,
    ) -> RunReport {
        match self.never {}
    }
}
