//! The arguments of `cluster`, and those with which other commands take its plans.

use std::path::PathBuf;
use std::time::Duration;

use afterimage_cluster::KnownText;
use afterimage_disk::disk::Profile;
use afterimage_disk::shard::Shard;
use clap::Args;

use super::Seed;
use super::options::{JsonOption, JunitOption, duration, job_numbers, profile_names};
use crate::systems::ENTRIES;

#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// TOML file with the commands of the nodes and the clients
    pub file: PathBuf,
    /// Number of seeds [default: 40, or unlimited with --time]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: Option<u64>,
    /// First seed: a number, or any other string, which is hashed
    #[arg(long, value_name = "S", default_value = "1")]
    pub first_seed: Seed,
    /// Stop starting new seeds after this time, such as 90s, 5m or 1h30m, and give up the rest 10 s later
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub time: Option<Duration>,
    /// Number of seeds to run in parallel [default: one per core]
    #[arg(long, value_name = "J", value_parser = job_numbers())]
    pub jobs: Option<usize>,
    /// Filesystem to simulate; ext4 means ext4-ordered [default: ext4-ordered]
    #[arg(long, value_name = "P", value_parser = profile_names())]
    pub profile: Option<Profile>,
    /// Continue after a failure
    #[arg(long)]
    pub keep_going: bool,
    /// Suppress failures whose message or signature contains TEXT; may be repeated
    #[arg(long, value_name = "TEXT", value_parser = |text: &str| KnownText::try_from(text.to_owned()))]
    pub known: Vec<KnownText>,
    /// Also exit with 3 if the summary has a row `sampled` or `note`
    #[arg(long)]
    pub deny_warnings: bool,
    /// Do not shrink failures, and leave the search for a missing sync to `replay`
    #[arg(long)]
    pub no_shrink: bool,
    /// Check determinism: rerun each seed in a new process and compare the digests
    #[arg(long)]
    pub twice: bool,
    /// Also print how often each fault took effect
    #[arg(long)]
    pub stats: bool,
    /// Run shard K of N, counted from 0; combine the reports with `merge`
    #[arg(long, value_name = "K/N")]
    pub shard: Option<Shard>,
    /// Directory for the seed files and HTML reports of failures
    #[arg(short, long, value_name = "DIR", default_value = "target/afterimage")]
    pub out: PathBuf,
    #[command(flatten)]
    pub json: JsonOption,
    #[command(flatten)]
    pub junit: JunitOption,
}

#[derive(Debug, Args)]
pub struct CatalogueArgs {
    /// The system; without one, all are listed
    #[arg(value_parser = ENTRIES.map(|entry| entry.name), ignore_case = true)]
    pub name: Option<String>,
    /// Directory for its files, of which none may exist [default: NAME]
    pub dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ComposeArgs {
    /// Compose files, of which later ones override earlier ones [default: those that Docker would use]
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// OCI layout or archive of `docker save` in which to look for the images; may be repeated
    #[arg(long, value_name = "PATH")]
    pub images: Vec<PathBuf>,
    /// Include the services of this compose profile; may be repeated
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// The cluster file, which must not exist [default: cluster.toml beside the compose file]
    #[arg(short, long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

#[derive(Debug, Default, Args)]
pub struct ClusterOption {
    /// Run the seed or the plan on the programs of this cluster file
    #[arg(id = "cluster", long = "cluster", value_name = "FILE", conflicts_with_all = ["scenario", "mutant"])]
    pub file: Option<PathBuf>,
    /// A log has named the file, and not the user.
    #[arg(skip)]
    pub is_from_log: bool,
    #[command(flatten)]
    pub trust: TrustOption,
}

#[derive(Debug, Default, Clone, Copy, Args)]
pub struct TrustOption {
    /// Run the commands in a seed file whose cluster file you have not run on this machine
    #[arg(long)]
    trust_cluster: bool,
}

/// Why the commands of a cluster may run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// The user has named the cluster file, which also counts for its seed files from now on.
    Named,
    /// `--trust-cluster`.
    Trusted,
    /// Only if the user has named the same file before.
    Earlier,
}

impl TrustOption {
    pub fn consent(self) -> Consent {
        if self.trust_cluster {
            Consent::Trusted
        } else {
            Consent::Earlier
        }
    }
}
