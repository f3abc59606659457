//! Decides how many bytes a leader has in flight to one member: enough to fill a long link, and
//! few enough that heartbeats do not wait behind them on a thin one.
//!
//! The signal is delay, as in TCP Vegas: an answer that takes longer than the quickest one so far
//! has waited in a queue. Unless the link or the disk has become slower: to tell the two apart, a
//! window that no longer grows is drained for one round trip, as in BBR.

use super::Config;
use crate::knob::{Knob, Limit};

/// The most data in one piece of a snapshot, unless a chunk is larger.
const PIECE_BYTES_MAX: Limit<usize> = Limit(4 << 20, Knob::PieceBytes);
/// The window starts at this size, and is never smaller, unless the settings ask for smaller
/// messages. So little measures the delay of any link without its bandwidth, and holds up no
/// heartbeat. A larger first message could depose each new leader before it has learned anything.
const BYTES_MIN: usize = 256;
/// After this many late answers in a row, the delay is measured again.
const LATE_ROUNDS_MAX: u32 = 4;

#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Window {
    bytes: usize,
    bytes_min: usize,
    piece_bytes_max: usize,
    election_ticks: u64,
    /// The quickest answer since the window was last drained.
    base_ticks: u64,
    late_rounds: u32,
    /// While the window is drained: the size to which it returns.
    drained_from: Option<usize>,
    /// Counts the decisions on `bytes`. Only what was sent since the last one can judge it.
    generation: u64,
}

/// What was true when a message was sent.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Stamp {
    tick: u64,
    generation: u64,
    /// The bytes in flight, with this message.
    bytes: usize,
}

impl Window {
    /// It has no maximum, because it grows only while it is used.
    pub(super) fn new(config: &Config, chunk_bytes: usize) -> Self {
        let message_bytes = config.append_bytes_max.max(chunk_bytes);
        let bytes_min = message_bytes.div_ceil(4).clamp(1, BYTES_MIN);
        Window {
            bytes: bytes_min,
            bytes_min,
            piece_bytes_max: PIECE_BYTES_MAX.get().max(chunk_bytes),
            election_ticks: config.election_ticks.into(),
            base_ticks: u64::MAX,
            late_rounds: 0,
            drained_from: None,
            generation: 0,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the next piece of a snapshot. Only one is in flight.
    pub(super) fn piece_bytes(&self) -> usize {
        self.bytes.min(self.piece_bytes_max)
    }

    pub(super) fn stamp(&self, tick: u64, bytes: usize) -> Stamp {
        Stamp {
            tick,
            generation: self.generation,
            bytes,
        }
    }

    pub(super) fn answered(&mut self, sent: Stamp, tick: u64) {
        let took_ticks = tick - sent.tick;
        self.base_ticks = self.base_ticks.min(took_ticks);
        if sent.generation != self.generation {
            return;
        }
        if let Some(bytes) = self.drained_from.take() {
            // So little has filled no queue.
            self.base_ticks = took_ticks;
            return self.resize(bytes);
        }
        let queued_ticks = took_ticks - self.base_ticks;
        let is_prompt = queued_ticks <= self.election_ticks / 4
            // However long the link is, an answer must come before its message is given up.
            && (queued_ticks == 0 || took_ticks < self.election_ticks);
        if is_prompt {
            self.late_rounds = 0;
            if sent.bytes >= self.bytes / 2 {
                self.resize(self.bytes.saturating_mul(2));
            }
            return;
        }
        let bytes = if queued_ticks > self.election_ticks / 2 {
            self.bytes.min(sent.bytes) / 2
        } else {
            self.bytes
        };
        self.late_rounds = (self.late_rounds + 1) % LATE_ROUNDS_MAX;
        self.drained_from = (self.late_rounds == 0).then_some(bytes);
        self.resize(if self.late_rounds == 0 { 0 } else { bytes });
    }

    /// A piece got no answer in time, and is sent again.
    pub(super) fn timed_out(&mut self) {
        self.resize(self.piece_bytes() / 2);
    }

    fn resize(&mut self, bytes: usize) {
        self.bytes = bytes.max(self.bytes_min);
        self.generation += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Sends a full window `rounds` times over a link, and returns the ticks of the last round.
    fn settle(window: &mut Window, rounds: u32, latency_ticks: u64, bytes_per_tick: usize) -> u64 {
        let mut took_ticks = 0;
        for _ in 0..rounds {
            let bytes = window.bytes().min(16 * MIB);
            took_ticks = latency_ticks + (bytes / bytes_per_tick) as u64;
            window.answered(window.stamp(0, bytes), took_ticks);
        }
        took_ticks
    }

    fn window() -> Window {
        let config = Config {
            election_ticks: 20,
            ..Config::default()
        };
        Window::new(&config, 256 << 10)
    }

    #[test]
    fn it_fills_a_long_link() {
        for latency_ticks in [0, 8, 30] {
            let mut window = window();
            settle(&mut window, 16, latency_ticks, 100 * MIB);
            assert_eq!(window.bytes(), 16 * MIB, "{latency_ticks}");
            assert_eq!(window.piece_bytes(), 4 * MIB);
        }
    }

    #[test]
    fn it_follows_a_link_that_becomes_thin_and_wide_again() {
        let mut window = window();
        settle(&mut window, 20, 1, 100 * MIB);
        settle(&mut window, 10, 1, MIB / 20);
        let longest = (0..5).map(|_| settle(&mut window, 1, 1, MIB / 20)).max();
        assert!((5..=11).contains(&longest.unwrap()), "{longest:?}");
        settle(&mut window, 10, 1, 100 * MIB);
        assert!(window.bytes() >= 16 * MIB);
    }

    #[test]
    fn it_recovers_from_any_rise_of_the_latency() {
        for (latency_ticks, lost_pieces) in (1..40).flat_map(|ticks| [(ticks, 0), (ticks, 10)]) {
            let mut window = window();
            settle(&mut window, 1, 0, 100 * MIB);
            for _ in 0..lost_pieces {
                window.timed_out();
            }
            settle(&mut window, 24, latency_ticks, 100 * MIB);
            assert!(window.bytes() >= 16 * MIB, "{latency_ticks} {lost_pieces}");
        }
    }

    #[test]
    fn a_thin_link_stays_busy_and_its_queue_short() {
        let mut window = window();
        settle(&mut window, 14, 2, MIB / 20);
        let rounds: Vec<u64> = (0..500)
            .map(|_| settle(&mut window, 1, 2, MIB / 20))
            .collect();
        assert!(rounds.iter().all(|took_ticks| *took_ticks <= 12));
        let busy_ticks: u64 = rounds.iter().map(|took_ticks| took_ticks - 2).sum();
        assert!(10 * busy_ticks >= 6 * rounds.iter().sum::<u64>());
    }

    #[test]
    fn a_new_leader_does_not_flood_a_thin_link() {
        for bytes_per_tick in (6..20).map(|power| 3 << power) {
            let mut window = window();
            let longest = (0..50).map(|_| settle(&mut window, 1, 3, bytes_per_tick));
            assert!(longest.max() < Some(20), "{bytes_per_tick}");
        }
    }

    #[test]
    fn small_messages_limit_neither_entries_nor_pieces() {
        let config = Config {
            append_bytes_max: 1,
            ..Config::default()
        };
        let mut window = Window::new(&config, 16);
        settle(&mut window, 20, 1, 100 * MIB);
        assert!(window.bytes() >= MIB && window.piece_bytes() >= MIB);
    }

    #[test]
    fn it_grows_only_if_it_was_used_and_once_per_round_trip() {
        let mut window = window();
        window.answered(window.stamp(0, 100), 0);
        assert_eq!(window.bytes(), BYTES_MIN);
        let full = window.stamp(0, BYTES_MIN);
        window.answered(full, 0);
        window.answered(full, 0);
        assert_eq!(window.bytes(), 2 * BYTES_MIN);
    }
}
