//! Bounds the memory of a cluster's run. A trace keeps only its latest events. The checkers need every
//! operation of the clients, so a run with too many is refused as soon as their rate is known.
//!
//! All sizes are estimates from counts, so that a plan is treated alike on every machine.

use std::sync::Arc;

const VARIABLE: &str = "AFTERIMAGE_RUN_MEMORY_MIB";
const DEFAULT_MIB: u32 = 4096;
/// What the checkers keep of one operation, including the final search for a linearization.
const OPERATION_BYTES: u64 = 1024;
/// A trace gets this fraction of the limit. Its reports take a few times as much.
const TRACE_SHARE: u64 = 32;
/// The fraction for a trace that is needed whole.
const WHOLE_TRACE_SHARE: u64 = 6;
/// The rate of operations counts as known once they take this fraction of the limit.
const SAMPLE_SHARE: u64 = 128;

#[derive(Debug, Clone, Copy)]
pub struct RunMemory {
    bytes_max: u64,
    trace_share: u64,
}

/// Why a run was ended without a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the plan is too large: its clients' operations and its disks would take about {needed_mib} MiB, \
     and the limit is {limit_mib}; lower `duration_ms`, `clients` or `value_bytes_max`, raise \
     `think_ms_max`, or raise {VARIABLE}"
)]
pub struct TooLarge {
    needed_mib: u64,
    limit_mib: u64,
}

impl RunMemory {
    pub fn from_env() -> Result<Self, String> {
        let mib = match std::env::var_os(VARIABLE).filter(|text| !text.is_empty()) {
            None => Some(DEFAULT_MIB),
            Some(text) => text
                .to_str()
                .and_then(|text| text.parse().ok())
                .filter(|mib| *mib > 0),
        };
        let mib = mib
            .ok_or_else(|| format!("{VARIABLE} must be a number of MiB, such as {DEFAULT_MIB}"))?;
        Ok(RunMemory {
            bytes_max: u64::from(mib) << 20,
            trace_share: TRACE_SHARE,
        })
    }

    pub(crate) fn trace_bytes_max(self) -> u64 {
        self.bytes_max / self.trace_share
    }

    pub(crate) fn for_whole_trace(self) -> Self {
        RunMemory {
            trace_share: WHOLE_TRACE_SHARE,
            ..self
        }
    }

    /// The limit for a whole trace, if one of this size needs that and fits into it.
    pub(crate) fn for_trace_of(self, bytes: u64) -> Self {
        let whole = self.for_whole_trace();
        if self.trace_bytes_max() < bytes && bytes <= whole.trace_bytes_max() {
            whole
        } else {
            self
        }
    }

    /// The clients have begun `operations` by `now_us`, and go on until `end_us`.
    pub fn check(
        self,
        operations: u64,
        disk_bytes: u64,
        now_us: u64,
        end_us: u64,
    ) -> Result<(), TooLarge> {
        let mut bytes = operations * OPERATION_BYTES;
        if bytes >= self.bytes_max / SAMPLE_SHARE {
            bytes = bytes.max(bytes.saturating_mul(end_us / 1000) / (now_us / 1000).max(1));
        }
        if bytes + disk_bytes <= self.bytes_max {
            return Ok(());
        }
        Err(TooLarge {
            needed_mib: (bytes + disk_bytes).div_ceil(1 << 20),
            limit_mib: self.bytes_max >> 20,
        })
    }
}

/// Takes the pieces of a trace's text that a run does not keep, each with its offset in the text.
pub type TraceSink = Arc<dyn Fn(usize, String) + Send + Sync>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_refused_as_soon_as_its_rate_is_known() {
        let memory = RunMemory {
            bytes_max: u64::from(DEFAULT_MIB) << 20,
            trace_share: TRACE_SHARE,
        };
        let fits = |operations, disk_bytes, now_s: u64| {
            memory
                .check(operations, disk_bytes, now_s * 1_000_000, 3_600_000_000)
                .is_ok()
        };
        assert!(fits(20_000, 0, 1) && !fits(40_000, 0, 2));
        assert!(fits(40_000, 0, 40) && fits(4_000_000, 0, 3600));
        assert!(!fits(4_000_000, 1 << 30, 3600) && !fits(5_000_000, 0, 7200));
    }
}
