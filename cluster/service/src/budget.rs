//! Decides which seeds a test runs. Variables override the test's own choice, so that the same test is a quick
//! check on each commit and a long campaign at night.

use std::env::{self, VarError};
use std::fmt::Display;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

/// Consecutive seeds take the generator's kinds of episodes in turn, and this many have each once.
pub const SEEDS_DEFAULT: u64 = 24;
pub const REPLAY: &str = "AFTERIMAGE_REPLAY";

pub struct Budget {
    pub first_seed: u64,
    /// `None`: until the time is up.
    pub seeds: Option<u64>,
    pub time: Option<Duration>,
    /// The only seed to run, with its trace.
    pub replayed_seed: Option<u64>,
}

impl Budget {
    pub fn from_environment(own_seeds: u64) -> Result<Self, String> {
        let time = variable("AFTERIMAGE_TIME", humantime::parse_duration)?;
        let seeds = variable("AFTERIMAGE_SEEDS", str::parse::<u64>)?;
        // Half of the hash's range, so that the later seeds fit too.
        let hashed = |text: &str| Ok::<_, !>(text.parse().unwrap_or(xxh3_64(text.as_bytes()) >> 1));
        Ok(Budget {
            first_seed: variable("AFTERIMAGE_FIRST_SEED", hashed)?.unwrap_or(1),
            seeds: seeds.or(time.is_none().then_some(own_seeds)),
            time,
            replayed_seed: variable(REPLAY, str::parse::<u64>)?,
        })
    }
}

/// An empty variable counts as unset, as CI systems pass an input that was left out.
fn variable<T, E: Display>(
    name: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, String> {
    match env::var(name) {
        Err(VarError::NotPresent) => Ok(None),
        Err(why) => Err(format!("{name}: {why}")),
        Ok(text) if text.is_empty() => Ok(None),
        Ok(text) => (parse(&text).map(Some)).map_err(|why| format!("{name}={text}: {why}")),
    }
}
