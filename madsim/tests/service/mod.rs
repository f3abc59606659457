//! A service that keeps a counter in a file, written as for `tokio::fs`, with seeded bugs.

use std::io::{self, ErrorKind};
use std::path::Path;

use afterimage_madsim::fs::{self, File};
use tokio::io::AsyncWriteExt;

/// The counter is repeated to fill several sectors, so that a write can be torn.
const COPIES: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    NoFileSync,
    NoDirSync,
    IgnoredSyncError,
    /// tokio's `sync_all` does not report the error of the write before it.
    NoFlush,
}

pub async fn save(dir: &Path, counter: u64, bug: Option<Bug>) -> io::Result<()> {
    let mut file = File::create(dir.join("counter.tmp")).await?;
    let bytes = counter.to_le_bytes().repeat(COPIES);
    file.write_all(&bytes).await?;
    if bug != Some(Bug::NoFlush) {
        file.flush().await?;
    }
    if bug != Some(Bug::NoFileSync) {
        let synced = file.sync_all().await;
        if bug != Some(Bug::IgnoredSyncError) {
            synced?;
        }
    }
    fs::rename(dir.join("counter.tmp"), dir.join("counter")).await?;
    if bug != Some(Bug::NoDirSync) {
        File::open(dir).await?.sync_all().await?;
    }
    Ok(())
}

/// The saved counter, or 0. Panics if the file is not one that `save` wrote.
pub async fn load(dir: &Path) -> io::Result<u64> {
    let bytes = match fs::read(dir.join("counter")).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(0),
        bytes => bytes?,
    };
    let first = bytes.first_chunk().copied().unwrap_or_default();
    let counter = u64::from_le_bytes(first);
    let is_intact = counter > 0 && bytes == first.repeat(COPIES);
    assert!(is_intact, "the file is corrupt");
    Ok(counter)
}
