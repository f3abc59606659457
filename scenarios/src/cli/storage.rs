//! The arguments that say where a program's files are: on which simulated disks.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub struct StorageArgs {
    /// Make DIR, inside the recorded directory, a disk of its own, as for one node of a cluster;
    /// may be repeated. The power fails on all disks at once, and on each alone
    #[arg(long = "disk", value_name = "DIR")]
    pub disks: Vec<PathBuf>,
}
