//! OpenRaft's `SnapshotData`: a snapshot that is read, or one that is being received.

use std::fmt;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use afterimage_engine::store::{Install, SnapshotReader};
use openraft::type_config::TypeConfigExt;

use crate::config::Config;
use crate::error::{invalid_input, to_io};

/// A snapshot's data, in a file and not in memory.
///
/// To send one, call [`SnapshotData::read`] from offset 0 until it is empty. To
/// receive one, take [`crate::SnapshotStore::receive`], push the pieces in their
/// order, and hand it to `Raft::install_full_snapshot`.
pub struct SnapshotData(pub(crate) Data);

pub(crate) enum Data {
    /// No data: the snapshot of a state machine that has applied nothing. A failed `push` leaves
    /// this too, so an install refuses it if the snapshot is said to cover an entry.
    Initial,
    /// A file that stays readable, even if a newer snapshot replaces it. The state machine's data
    /// begins at this offset, after OpenRaft's metadata.
    Stored(SnapshotReader, u64),
    /// A file that is still being received. It is boxed because it is large, and in a mutex only to
    /// make it `Sync`.
    Arriving(Box<Mutex<Install>>),
}

impl SnapshotData {
    /// The piece at `offset`, of at most one chunk; empty at the end.
    pub async fn read<C: Config>(&self, offset: u64) -> io::Result<Vec<u8>> {
        let Data::Stored(reader, start) = &self.0 else {
            return self.read_blocking(offset); // reads no file, so it does not block
        };
        let stored = SnapshotData(Data::Stored(reader.clone(), *start));
        C::spawn_blocking(move || stored.read_blocking(offset)).await?
    }

    /// Like [`SnapshotData::read`], but on the caller's thread.
    pub(crate) fn read_blocking(&self, offset: u64) -> io::Result<Vec<u8>> {
        match &self.0 {
            Data::Initial => Ok(Vec::new()),
            Data::Stored(reader, start) => reader.read(start.saturating_add(offset)).map_err(to_io),
            Data::Arriving(_) => Err(invalid_input("the snapshot is not there yet".into())),
        }
    }

    pub(crate) fn initial() -> Self {
        SnapshotData(Data::Initial)
    }

    /// Appends the next piece. If that fails, all pieces are gone: begin again with `receive`.
    pub async fn push<C: Config>(&mut self, piece: Vec<u8>) -> io::Result<()> {
        let install = match std::mem::replace(&mut self.0, Data::Initial) {
            Data::Arriving(install) => install,
            other => {
                self.0 = other;
                return Err(invalid_input("this snapshot is not being received".into()));
            }
        };
        let pushed = C::spawn_blocking(move || {
            push(&mut lock(&install), piece)?;
            Ok(install)
        });
        self.0 = Data::Arriving(pushed.await?.map_err(to_io)?);
        Ok(())
    }
}

pub(crate) fn lock(install: &Mutex<Install>) -> MutexGuard<'_, Install> {
    install.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes a piece to the file.
pub(crate) fn push(install: &mut Install, piece: Vec<u8>) -> afterimage_engine::Result<()> {
    let taken = install.push(install.wanted(), piece, /* done */ false);
    assert!(taken, "an unfinished install accepts its next piece");
    while install.has_work() {
        install.step()?;
    }
    Ok(())
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.0 {
            Data::Initial => "SnapshotData(initial)",
            Data::Stored(..) => "SnapshotData(stored)",
            Data::Arriving(_) => "SnapshotData(arriving)",
        })
    }
}
