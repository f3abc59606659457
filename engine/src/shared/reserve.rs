//! The *reserve*: disk space that is held back, so that a store that has filled its disk can go on.
//!
//! A log grows until it is purged, and it is purged only up to a snapshot. If the log has taken
//! the whole disk, there is no space for that snapshot, and the log is never purged. An open
//! needs space too: it writes the last records again. So [`Options::reserve_bytes`] are allocated
//! to a file that is never written to. Three rules apply to it:
//!
//! 1. The log takes entries only while the file has its full size. Otherwise the writer waits, as
//!    it does whenever space is missing.
//! 2. A snapshot that finds no space is given three quarters of the file. The writer waits until
//!    the snapshot is done and the purge after it has made room.
//! 3. An open removes the file, as it does every unfinished one, and creates it again once the
//!    last records are written.
//!
//! Rule 1 has three exceptions:
//!
//! - The entry right after the snapshot, if it begins a new segment. The last segment is never
//!   purged, so only a new one lets the purge free the space of the old one.
//! - An [`Overdraft`]: a snapshot covers only committed entries, and a commit may need a write.
//! - A group for which the file could not be restored because of an I/O error. The next one tries again.
//!
//! [`Options::reserve_bytes`]: crate::store::Options::reserve_bytes

use std::io::ErrorKind;
use std::sync::Arc;

use super::{Shared, space};
use crate::defensive::defensive;
use crate::dir::Handle;
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::options::Options;
use crate::rule::rule;
use crate::sometimes::sometimes;

/// Named like a temporary file, so that a version without reserves removes it.
pub(crate) const NAME: &str = "reserve.tmp";
/// The reserve is at most a quarter of the space that the store can use.
const DISK_DIVISOR: u64 = 4;
/// When a snapshot borrows from the reserve, a quarter stays for the next open.
const OPEN_DIVISOR: u64 = 4;
/// On a nearly full disk, a *group* (the batches written together) is at most 1/32 of the reserve,
/// because the next open writes the group again.
const GROUP_DIVISOR: u64 = 32;
/// Any other group takes at most a quarter of the space that the next snapshot does not need. It is
/// written whole or not at all, and the space for that snapshot is checked only between segments.
const SPARE_DIVISOR: u64 = 4;

#[derive(Debug, Default)]
pub(crate) struct Reserve {
    file: Option<Handle>,
    /// The size that the file should have, in bytes.
    size: u64,
    /// The size that the file has. While `has_failed`, it may be larger.
    held: u64,
    /// The last attempt to create or resize the file has failed, perhaps after it took effect.
    has_failed: bool,
    /// A [`Claim`] exists.
    is_claimed: bool,
    /// The number of [`Loan`]s that have borrowed: a save and an install can run at once.
    borrowers: u32,
    /// The disk is nearly full, see [`update_is_nearly_full`].
    is_nearly_full: bool,
    /// The free space at that time, less the size of the snapshot. `None` without a reserve.
    spare_bytes: Option<u64>,
    /// Granted to the writer's next group.
    pub overdraft: Option<Overdraft>,
}

/// Lets one group of the log use a part of the reserve. All overdrafts before a snapshot take at most a
/// quarter, so the snapshot can still borrow half.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overdraft {
    /// For what a commit waits for: the entries up to the first one of the current term, and the
    /// writes before a vote.
    Commit,
    /// For the segment that lets a purge follow a snapshot, which may have taken its half already.
    Purge,
}

impl Overdraft {
    /// What must stay of a reserve of this size.
    fn floor(self, size: u64) -> u64 {
        match self {
            Overdraft::Commit => size - size / 4,
            Overdraft::Purge => size / OPEN_DIVISOR,
        }
    }
}

impl Reserve {
    pub fn size(&self) -> u64 {
        self.size
    }

    /// How much of a whole reserve a snapshot can borrow.
    pub fn lendable(&self) -> u64 {
        self.size - self.size / OPEN_DIVISOR
    }

    pub fn held(&self) -> u64 {
        self.held
    }

    pub fn is_whole(&self) -> bool {
        self.held >= self.size
    }

    /// The size limit of a group on a nearly full disk, else `None`. Each such group must be
    /// synced, because the next open may have no space to rewrite more than one.
    pub fn group_bytes(&self) -> Option<u64> {
        self.is_nearly_full.then_some(self.size / GROUP_DIVISOR)
    }

    /// The size limit of any group, with the headers of its records.
    pub fn group_bytes_max(&self) -> u64 {
        let of_spare = |spare: u64| (spare / SPARE_DIVISOR).max(self.size / GROUP_DIVISOR);
        let limit = self.group_bytes().or(self.spare_bytes.map(of_spare));
        limit.unwrap_or(u64::MAX)
    }
}

/// The exclusive right to resize the file. Nobody gets it while space is lent.
#[derive(Debug)]
struct Claim<'a>(&'a Shared);

impl<'a> Claim<'a> {
    fn new(shared: &'a Shared) -> Option<Self> {
        let reserve = &mut shared.state().reserve;
        let is_free = reserve.borrowers == 0 && !std::mem::replace(&mut reserve.is_claimed, true);
        is_free.then(|| Claim(shared))
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.state().reserve.is_claimed = false;
    }
}

/// Called at the end of an open: chooses the reserve's size, and allocates as much of it as fits.
pub(crate) async fn begin(shared: &Shared) -> Result<()> {
    let wanted = shared.options.reserve_bytes;
    let Some(mut space) = shared.dir.free_space().filter(|_| wanted > 0) else {
        return Ok(());
    };
    let (live, snapshot) = {
        let state = shared.state();
        (state.live.clone(), state.snapshot.clone())
    };
    // The free space plus what the store already uses: the sum is the same at each open.
    space = space.saturating_add(snapshot.map_or(0, |s| s.data_len()));
    for segment in live.iter().rev() {
        if space / DISK_DIVISOR >= wanted {
            break;
        }
        // The exact size does not matter: if a length is unknown, less is held back.
        space = space.saturating_add(segment.file.len().await.unwrap_or(0));
    }
    let size = wanted.min(space / DISK_DIVISOR);
    shared.state().reserve.size = size;
    update_is_nearly_full(shared);
    match refill(shared, size).await {
        Err(e) if e.is_shortage() => Ok(()), // the writer will wait for the space
        result => result,
    }
}

/// Brings the file to its full size before entries are appended at `base`. Returns whether a
/// commit or a purge waits for them, so that they may take less.
///
/// # Errors
///
/// There is no space for that: the log has to wait.
pub(crate) async fn refill_before_append(shared: &Shared, base: Index) -> Result<bool> {
    let (size, is_exempt, overdraft) = {
        let mut state = shared.state();
        let overdraft = state.reserve.overdraft.take();
        let follows_snapshot = base.prev() <= state.snapshot_index();
        // The first exception to rule 1. Without an active segment, this append begins a new one.
        let is_exempt = state.active.is_none() && follows_snapshot;
        sometimes!(BegunAfterSnapshot, is_exempt && !state.reserve.is_whole());
        let size = if is_exempt { 0 } else { state.reserve.size };
        let floor = overdraft.map(|overdraft| overdraft.floor(state.reserve.size));
        (size, is_exempt, floor)
    };
    let Some(floor) = overdraft else {
        return refill(shared, size).await.map(|()| is_exempt);
    };
    if let Some(_claim) = Claim::new(shared) {
        match shrink(shared, floor).await {
            // As in `refill`, no acknowledged entry depends on the reserve.
            Err(e) if !e.is_shortage() => drop(shared.or_stall(Err(e))?),
            result => drop(result?),
        }
    }
    refill(shared, size.min(floor)).await.map(|()| true)
}

/// Gives up what the file has above `to`. Returns whether that was anything. Needs the [`Claim`].
async fn shrink(shared: &Shared, to: u64) -> Result<bool> {
    let (file, held, has_failed) = {
        let reserve = &shared.state().reserve;
        (reserve.file.clone(), reserve.held, reserve.has_failed)
    };
    let Some(file) = file.filter(|_| held > to || has_failed) else {
        return Ok(false);
    };
    // Recorded before `set_len`, because the job may be dropped at that `await`.
    shared.state().reserve.held = held.min(to);
    let result = file.set_len(held.min(to)).await;
    shared.state().reserve.has_failed = result.is_err();
    result.map(|()| true)
}

/// Grows the file towards `size`. Fails with "no space" if that can't be reached now.
async fn refill(shared: &Shared, size: u64) -> Result<()> {
    if shared.state().reserve.held >= size {
        return Ok(());
    }
    let no_space = || shared.dir.no_space(NAME);
    if !rule!(OnlyBorrowersHoldUpTheLog) && shared.state().space.unfinished_bytes > 0 {
        return Err(no_space());
    }
    let _claim = Claim::new(shared).ok_or_else(no_space)?;
    let had_failed = shared.state().reserve.has_failed;
    defensive!("reserve-restored-after-error", had_failed);
    match grow(shared, size).await {
        Err(e) if !e.is_shortage() => {
            let mut state = shared.state();
            state.reserve.has_failed = true;
            if !rule!(FailedReservesAreRestored) {
                state.reserve.size = 0;
            }
            // No acknowledged entry depends on the reserve. An error that lasts is reported once.
            if had_failed {
                return state.check_not_poisoned();
            }
            drop(state);
            shared.or_stall(Err(e)).map(drop)
        }
        result => result,
    }
}

/// Needs the [`Claim`].
async fn grow(shared: &Shared, size: u64) -> Result<()> {
    // After an error, this frees what the file has beyond its recorded size.
    shrink(shared, size).await?;
    let (file, held) = {
        let reserve = &shared.state().reserve;
        (reserve.file.clone(), reserve.held)
    };
    if file.is_some() && !rule!(ReservesAreHeldAgain) {
        return Ok(());
    }
    let free = shared.dir.free_space().unwrap_or(0);
    let to = size.min(held.saturating_add(free));
    // Less than this is not worth an attempt.
    if to == size || to - held >= size / GROUP_DIVISOR {
        extend(shared, file, held, to).await?;
    }
    if to < size {
        return Err(shared.dir.no_space(NAME));
    }
    Ok(())
}

async fn extend(shared: &Shared, file: Option<Handle>, from: u64, to: u64) -> Result<()> {
    let file = if let Some(file) = file {
        file
    } else {
        let file = match shared.dir.create_new(NAME).await {
            // An earlier attempt has created it, and reported an error.
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::AlreadyExists => {
                shared.dir.open(NAME).await?
            }
            created => created?,
        };
        shared.state().reserve.file = Some(file.clone());
        file
    };
    if let Err(e) = file.allocate(from, to - from).await {
        // Some filesystems keep a partial allocation until the file is truncated.
        let undone = file.set_len(from).await;
        shared.state().reserve.has_failed |= undone.is_err();
        return undone.and(Err(e));
    }
    sometimes!(ReserveHeld);
    // The file is never synced: if a power cut removes it, its space is free again.
    let reserve = &mut shared.state().reserve;
    reserve.held = to;
    reserve.has_failed = false;
    Ok(())
}

/// Lets a snapshot borrow from the reserve when the disk is full (rule 2). Once it has borrowed,
/// the writer waits until this is dropped.
#[derive(Debug)]
pub(crate) struct Loan {
    shared: Arc<Shared>,
    has_borrowed: bool,
    /// The size of the snapshot's file so far.
    bytes: u64,
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        state.space.unfinished_bytes -= self.bytes;
        state.reserve.borrowers -= u32::from(self.has_borrowed);
    }
}

impl Loan {
    pub fn new(shared: &Arc<Shared>) -> Self {
        Loan {
            shared: shared.clone(),
            has_borrowed: false,
            bytes: 0,
        }
    }

    /// Writes all of `buf`, and gives up reserved space if the disk is full.
    pub async fn write_all(&mut self, file: &Handle, buf: &[u8], offset: u64) -> Result<()> {
        let written = file.write_all(buf, offset).await;
        if self.make_room_after(&written).await? {
            file.write_all(buf, offset).await?;
        } else {
            written?;
        }
        let added = (offset + buf.len() as u64).saturating_sub(self.bytes);
        self.bytes += added;
        self.shared.state().space.unfinished_bytes += added;
        space::measure(&self.shared);
        Ok(())
    }

    /// If the operation with this result found no space, gives up reserved space. Returns whether
    /// to try it again.
    pub async fn make_room_after<T>(&mut self, result: &Result<T>) -> Result<bool> {
        let is_full = result.as_ref().is_err_and(Error::is_no_space);
        if !is_full || self.has_borrowed || !rule!(ReservesAreLent) {
            return Ok(false);
        }
        let claim = Claim::new(&self.shared);
        let kept = {
            let reserve = &mut self.shared.state().reserve;
            // Even an empty reserve allows a retry: the other snapshot may have just emptied it.
            self.has_borrowed = reserve.size > 0 && (claim.is_some() || reserve.borrowers > 0);
            reserve.borrowers += u32::from(self.has_borrowed);
            reserve.size / OPEN_DIVISOR
        };
        if claim.is_some() && shrink(&self.shared, kept).await? {
            sometimes!(ReserveLent);
        }
        Ok(self.has_borrowed)
    }
}

/// Whether the free space alone is enough for `begin` to make a reserve of the full size. Then an
/// open need not wait until the space of the old reserve is freed.
pub(crate) fn has_spare(shared: &Shared) -> bool {
    let free = shared.dir.free_space();
    free.is_some_and(|free| free / DISK_DIVISOR >= shared.options.reserve_bytes)
}

/// Notes and returns whether the disk is nearly full. While it is, every write must be synced: the
/// next open might not find space to write unsynced records again.
pub(crate) fn update_is_nearly_full(shared: &Shared) -> bool {
    let Options {
        unsynced_bytes,
        segment_bytes,
        reserve_bytes,
        ..
    } = shared.options;
    // The next call comes when the next segment is begun. Until then, a whole segment may be added
    // to what is unsynced. The option `unsynced_bytes` is the upper limit.
    let to_rewrite = (shared.state().unsynced.bytes() + segment_bytes).min(unsynced_bytes);
    // Enough is room for that, for two more segments, and for a reserve.
    let enough = (to_rewrite + 2 * segment_bytes).saturating_add(reserve_bytes);
    let free_bytes = (reserve_bytes > 0)
        .then(|| shared.dir.free_space())
        .flatten();
    let is_nearly_full = free_bytes.is_some_and(|free| free < enough);
    let mut state = shared.state();
    let snapshot_bytes = state.snapshot.as_ref().map_or(0, |s| s.data_len());
    state.reserve.spare_bytes = free_bytes.map(|free| free.saturating_sub(snapshot_bytes));
    state.reserve.is_nearly_full = is_nearly_full;
    is_nearly_full
}
