//! The thread that hashes a frozen state, for a comparison with the peers.

use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use super::Workers;
use crate::activity::Doing;
use crate::{Error, Index, SnapshotSource, rt};

const PIECE_BYTES: usize = 256 << 10;

pub async fn run(workers: Arc<Workers>) -> Result<(), Error> {
    let (comparisons, stop) = (&workers.shared.comparisons, &workers.stop);
    while let Some(()) = stop
        .run_until_cancelled(comparisons.is_frozen.notified())
        .await
    {
        if let Some((index, state)) = comparisons.take_frozen() {
            hash(&workers, index, state).await;
        }
    }
    Ok(())
}

async fn hash(workers: &Workers, index: Index, mut state: Box<dyn SnapshotSource>) {
    let (shared, began) = (&workers.shared, rt::now());
    let (mut hasher, mut piece) = (Box::new(Xxh3::new()), Vec::new());
    let is_wanted = || !workers.stop.is_cancelled() && shared.comparisons.is_wanted(index);
    while is_wanted() {
        piece.clear();
        let read = rt::blocking(move || {
            (
                rt::catch_panic(|| state.try_read(&mut piece, PIECE_BYTES)),
                state,
                piece,
            )
        });
        let has_more;
        let doing = Doing::Call("canonical_snapshot");
        (has_more, state, piece) = shared.activities.digest.during(doing, read).await;
        hasher.update(&piece);
        match has_more {
            // A view may fail once its state is reset.
            _ if !is_wanted() => {}
            Ok(Ok(true)) => {}
            Ok(Ok(false)) => {
                shared.telemetry.digest.record(began.elapsed());
                return shared.comparisons.hashed(index, hasher.digest128());
            }
            Ok(Err(error)) => shared.comparisons.fail_hashing(&error.to_string()),
            Err(panic) => shared
                .comparisons
                .fail_hashing(&format!("it has panicked: {panic:?}")),
        }
    }
}
