//! The thread that hashes a frozen state, for a comparison with the peers.

use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use super::Workers;
use crate::{Error, Index, SnapshotSource, rt};

const PIECE_BYTES: usize = 256 << 10;

pub async fn run(workers: Arc<Workers>) -> Result<(), Error> {
    let (comparisons, stop) = (&workers.shared.comparisons, &workers.stop);
    while let Some(()) = stop
        .run_until_cancelled(comparisons.is_frozen.notified())
        .await
    {
        if let Some((index, state)) = comparisons.take_frozen() {
            hash(&workers, index, state).await?;
        }
    }
    Ok(())
}

async fn hash(
    workers: &Workers,
    index: Index,
    mut state: Box<dyn SnapshotSource>,
) -> Result<(), Error> {
    let (shared, began) = (&workers.shared, rt::now());
    let (mut hasher, mut piece) = (Box::new(Xxh3::new()), Vec::new());
    while !workers.stop.is_cancelled() && shared.comparisons.is_wanted(index) {
        piece.clear();
        let read = move || (state.try_read(&mut piece, PIECE_BYTES), state, piece);
        let has_more;
        (has_more, state, piece) = rt::blocking(read).await;
        hasher.update(&piece);
        if !has_more.map_err(|error| {
            error
                .downcast()
                .unwrap_or_else(|error| Error::Machine(Arc::new(error)))
        })? {
            shared.comparisons.hashed(index, hasher.digest128());
            shared.telemetry.digest.record(began.elapsed());
            break;
        }
    }
    Ok(())
}
