//! A latency histogram, in which `Meter` records the durations of syncs. The limits of its buckets
//! are powers of two, in microseconds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Buckets for up to 1 µs, 2 µs, 4 µs ... 2^24 µs (17 s), and one for everything longer.
pub const BUCKETS: usize = 26;

/// Many threads may add to it at once. An addition costs three relaxed atomic operations.
#[derive(Debug, Default)]
pub(super) struct Histogram {
    counts: [AtomicU64; BUCKETS],
    total_us: AtomicU64,
    longest_us: AtomicU64,
}

impl Histogram {
    pub fn add(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.counts[bucket(us)].fetch_add(1, Ordering::Relaxed);
        self.total_us.fetch_add(us, Ordering::Relaxed);
        self.longest_us.fetch_max(us, Ordering::Relaxed);
    }

    pub fn read(&self) -> Latencies {
        Latencies {
            counts: self.counts.each_ref().map(|n| n.load(Ordering::Relaxed)),
            total_us: self.total_us.load(Ordering::Relaxed),
            longest_us: self.longest_us.load(Ordering::Relaxed),
        }
    }
}

/// The first bucket whose end is not below this duration: its base-2 logarithm, rounded up.
fn bucket(us: u64) -> usize {
    let bits = u64::BITS - us.saturating_sub(1).leading_zeros();
    (bits as usize).min(BUCKETS - 1)
}

/// A histogram at one moment. Durations that were added while it was read may be in one of its
/// fields and not in another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Latencies {
    /// How many durations were at most `1 << n` microseconds, and longer than the previous
    /// bucket's end. The last bucket has everything longer.
    pub counts: [u64; BUCKETS],
    pub total_us: u64,
    pub longest_us: u64,
}

impl Latencies {
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// An upper bound of a quantile, in microseconds: `per_mille` is 500 for the median, 990 for
    /// p99. Rounded up to a power of two, but capped at the longest duration. `None` if empty.
    pub fn quantile_us(&self, per_mille: u64) -> Option<u64> {
        let count = self.count();
        let wanted = (count * per_mille.min(1000)).div_ceil(1000).max(1);
        let mut seen = 0;
        let bucket = self.counts.iter().position(|n| {
            seen += n;
            seen >= wanted
        })?;
        let end = if bucket < BUCKETS - 1 {
            1 << bucket
        } else {
            u64::MAX
        };
        Some(end.min(self.longest_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(us: &[u64]) -> Latencies {
        let histogram = Histogram::default();
        for &us in us {
            histogram.add(Duration::from_micros(us));
        }
        histogram.read()
    }

    #[test]
    fn each_bucket_ends_at_a_power_of_two() {
        for (us, bucket) in [(0, 0), (1, 0), (2, 1), (3, 2), (4, 2), (5, 3), (1024, 10)] {
            assert_eq!(filled(&[us]).counts[bucket], 1, "{us}");
        }
        assert_eq!(filled(&[1 << 24]).counts[BUCKETS - 2], 1);
        assert_eq!(filled(&[(1 << 24) + 1, u64::MAX]).counts[BUCKETS - 1], 2);
    }

    #[test]
    fn a_quantile_is_an_upper_bound() {
        assert_eq!(filled(&[]).quantile_us(500), None);
        let latencies = filled(&[3, 3, 3, 3, 3, 3, 3, 3, 3, 900]);
        assert_eq!(latencies.count(), 10);
        assert_eq!((latencies.total_us, latencies.longest_us), (927, 900));
        assert_eq!(latencies.quantile_us(0), Some(4));
        assert_eq!(latencies.quantile_us(900), Some(4));
        // Capped at the longest duration, not rounded up to 1024.
        assert_eq!(latencies.quantile_us(901), Some(900));
        assert_eq!(latencies.quantile_us(1000), Some(900));
    }
}
