//! The arguments that say where a program's files are, and how large they may get.

use std::path::PathBuf;

use afterimage_recorder::Limits;
use clap::Args;
use parse_size::Config;

#[derive(Debug, Args)]
pub struct StorageArgs {
    /// Make DIR, inside the recorded directory, a disk of its own, as for one node of a cluster;
    /// may be repeated. The power fails on all disks at once, and on each alone
    #[arg(long = "disk", value_name = "DIR")]
    pub disks: Vec<PathBuf>,
    #[command(flatten)]
    pub limits: LimitArgs,
    /// If more data is unsynced, the oldest is no longer torn, and the search is incomplete
    /// [default: 16M; for a recording, its own]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub max_unsynced: Option<u64>,
}

#[derive(Debug, Args)]
pub struct LimitArgs {
    /// Refuse a recording, or end its search, when afterimage needs more memory than this
    /// [default: half of the machine's]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub max_memory: Option<u64>,
    /// Refuse a recording with more file data, which is kept in $TMPDIR or /var/tmp [default: 16G]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub max_data: Option<u64>,
}

impl StorageArgs {
    pub fn limits(&self) -> Limits {
        let mut limits = self.limits.get();
        limits.unsynced = self.max_unsynced.unwrap_or(limits.unsynced);
        limits
    }
}

impl LimitArgs {
    pub fn get(&self) -> Limits {
        let mut limits = Limits::default();
        limits.memory = self.max_memory.unwrap_or(limits.memory);
        limits.data = self.max_data.unwrap_or(limits.data);
        limits
    }
}

/// The units are powers of 1024, however they are spelled.
fn size(text: &str) -> Result<u64, String> {
    // A number without a unit counts as 0, and so is refused.
    let units = Config::new().with_binary().with_default_factor(0);
    let bytes = units.parse_size(text).ok().filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| "expected a number above 0 with a unit, such as 500M or 4G".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_needs_a_unit() {
        assert_eq!(size("500M"), Ok(500 << 20));
        assert_eq!(size("4GiB"), Ok(4 << 30));
        assert_eq!(size("1.5gb"), Ok(3 << 29));
        for wrong in ["", "500", "0M", "M", "-1G", "4X", "99999999999T"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }
}
