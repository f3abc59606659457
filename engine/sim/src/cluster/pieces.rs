//! Gives a cluster more time to converge if its plan keeps the pieces of snapshots small.

use afterimage_engine::raft::Body;
use afterimage_engine::repair::Envelope;
use afterimage_host::knob::Knob;

use super::EngineRun;

/// The pieces of snapshots that a member was sent after the faults, at the limit `piece_bytes`.
#[derive(Default)]
pub(super) struct SmallPieces {
    end: u64,
    pub cost_us: u64,
}

impl SmallPieces {
    /// Each offset counts once, so a transfer that stalls or begins again gains no time.
    fn count(&mut self, offset: u64, bytes: u64, round_trip_us: u64) {
        if offset >= self.end {
            self.end = offset + bytes;
            self.cost_us += round_trip_us;
        }
    }
}

/// A piece that only the limit `piece_bytes` keeps small costs a round trip.
pub(super) fn allow_for_small_piece(run: &mut EngineRun, envelope: &Envelope) {
    let (Some(Body::Snapshot { offset, data, .. }), Some(limit)) = (
        envelope.message().map(|it| &it.body),
        run.world.plan.node.limits.knobs[Knob::PieceBytes as usize],
    ) else {
        return;
    };
    let (from, to, bytes) = (envelope.sender(), envelope.receiver(), data.len() as u64);
    let cluster = &run.world.plan.cluster;
    let unlimited = cluster.append_bytes_max * u64::from(cluster.inflight_max);
    let round_trip_us =
        run.world.net.latency_us_max((from, to)) + run.world.net.latency_us_max((to, from));
    if (u64::from(limit)..unlimited).contains(&bytes) {
        run.hooks
            .of_mut(to)
            .small_pieces
            .count(*offset, bytes, round_trip_us);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_repeated_piece_gains_no_time() {
        let mut pieces = super::SmallPieces::default();
        for (offset, cost_us) in [(0, 7), (300, 14), (300, 14), (0, 14), (300, 14), (600, 21)] {
            pieces.count(offset, 300, 7);
            assert_eq!(pieces.cost_us, cost_us);
        }
    }
}
