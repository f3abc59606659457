//! The effects of reads, writes and syncs on the simulated disk. `operate.rs` first chooses the
//! faults for an operation, and passes them here in an [`Attempt`]. An attempt is *torn* if the
//! power fails in the middle of it. The *log* is the simulated filesystem's journal.

use std::io::{self, ErrorKind};

use afterimage_fs::SyncMode;

use super::FaultKind;
use super::image::{Piece, SECTOR, pieces};
use super::operate::{Attempt, Draw};
use super::profile::MetadataLog;
use super::range_sync::PartialSync;
use super::state::State;
use crate::rng::SimRng;

/// The maximum length of a file: 1 TiB, so that the number of a sector fits into 32 bits.
pub(super) const LEN_MAX: u64 = 1 << 40;

impl State {
    pub fn read(
        &self,
        attempt: &mut Attempt,
        inode: u64,
        buf: &mut [u8],
        offset: u64,
    ) -> io::Result<usize> {
        let len = self.short_len(attempt, buf.len());
        let file = self.file(inode);
        let len = match file.check_read(offset, len) {
            Ok(()) => len,
            // Linux reports an error only if it has copied nothing (`filemap_read`).
            Err(bad) if bad > offset => (bad - offset) as usize,
            Err(bad) => return Err(attempt.unreadable(bad)),
        };
        let read = file.read(&mut buf[..len], offset);
        self.verify_bytes()?;
        attempt.len = read as u64;
        Ok(read)
    }

    pub fn write(
        &mut self,
        attempt: &mut Attempt,
        inode: u64,
        bytes: &[u8],
        offset: u64,
    ) -> io::Result<usize> {
        check_end(offset, bytes.len() as u64)?;
        if attempt.fault == Some(FaultKind::Eio) {
            self.fail_write(attempt, inode, bytes, offset);
            return Err(attempt.inject(FaultKind::Eio));
        }
        let len = self.short_len(attempt, bytes.len());
        self.file(inode)
            .check_write(offset, len)
            .map_err(|bad| attempt.unreadable(bad))?;
        let fits = self.bytes_that_fit(inode, offset, len);
        if fits < len {
            // The fault is recorded even if the caller only sees a short write.
            let error = attempt.inject(FaultKind::Enospc);
            if fits == 0 {
                return Err(error);
            }
        }
        // Without a log, a coin decides for each sector of a torn write whether it lands. With a
        // log, all land here, and the power cut chooses among them by the rules of the profile.
        let is_torn = attempt.torn && self.profile.log == MetadataLog::None;
        let mut coins = is_torn.then(|| SimRng::new(self.draw(Draw::Torn, attempt, 0), "write"));
        let lands = |_| coins.as_mut().is_none_or(|coins| coins.below(2) == 1);
        let rule = self.profile.failed_sync();
        let file = self.touch(inode);
        file.before_write(rule, offset..offset + fits as u64);
        file.write(attempt.op, offset, &bytes[..fits], lands);
        attempt.len = fits as u64;
        Ok(fits)
    }

    /// Draws one of three outcomes of a failed write: no effect, only the first sectors written, or
    /// no sector written. In the last two, the file still grows to the end of the write.
    fn fail_write(&mut self, attempt: &Attempt, inode: u64, bytes: &[u8], offset: u64) {
        let sectors = pieces(offset, bytes.len()).count() as u64;
        let landed = match self.draw(Draw::FailedWrite, attempt, 0) % 3 {
            0 => return,
            1 => self.draw(Draw::FailedWrite, attempt, 1) % (sectors + 1),
            _ => 0,
        };
        let op = attempt.op;
        let file = self.touch(inode);
        file.write(op, offset, bytes, |index| u64::from(index) < landed);
        file.grow(op, offset, offset + bytes.len() as u64);
    }

    /// How many of `len` bytes a read or write handles: fewer if it is to stop short.
    fn short_len(&self, attempt: &mut Attempt, len: usize) -> usize {
        if attempt.fault != Some(FaultKind::Short) {
            return len;
        }
        attempt.injected = Some(FaultKind::Short);
        // From 1 to `len - 1`. Only operations on at least 2 bytes get this fault (`can_be_short`).
        1 + (self.draw(Draw::ShortLen, attempt, 0) % (len as u64 - 1)) as usize
    }

    /// How many of `len` bytes from `offset` on there is space for.
    pub fn bytes_that_fit(&self, inode: u64, offset: u64, len: usize) -> usize {
        let Some(mut room) = self.free_sectors() else {
            return len;
        };
        let file = self.file(inode);
        let mut fits = 0;
        for Piece { sector, len, .. } in pieces(offset, len) {
            if file.is_hole(sector) {
                if room == 0 {
                    break;
                }
                room -= 1;
            }
            fits += len;
        }
        fits
    }

    /// Sectors that can still be allocated; `None`: no limit.
    pub fn free_sectors(&self) -> Option<u64> {
        Some(self.sector_limit?.saturating_sub(self.allocated()))
    }

    /// Sectors allocated by files that have a name or are open. The others count as freed at once,
    /// although their unlink may not be durable.
    pub fn allocated(&self) -> u64 {
        let files = self.inodes.iter();
        let in_use = files.filter(|(id, file)| file.links > 0 || self.open.contains_key(id));
        in_use.map(|(_, file)| file.allocated()).sum()
    }

    /// The last names of the deleted files that take space because they are still open.
    pub fn deleted_open_files(&self) -> Vec<String> {
        let open = self.open.keys().filter_map(|id| self.inodes.get(id));
        let deleted = open.filter(|file| file.links == 0 && file.allocated() > 0);
        deleted.map(|file| file.name.entry.to_string()).collect()
    }

    /// Leaves `bytes` of free space from now on. `None` removes the limit.
    pub fn limit_space(&mut self, bytes: Option<u64>) {
        self.sector_limit = bytes.map(|bytes| self.allocated() + bytes / SECTOR as u64);
    }

    pub fn len(&self, inode: u64) -> u64 {
        self.file(inode).cache_len
    }

    pub fn set_len(&mut self, attempt: &Attempt, inode: u64, len: u64) -> io::Result<()> {
        check_end(0, len)?;
        let mut freed = std::mem::take(&mut self.freed); // `touch` borrows all of `self`
        let file = self.touch(inode);
        let own = freed.of_mut(file.volume);
        let loses_content = len == 0 && file.cache_len > 0;
        file.set_len(attempt.op, len, |sector, data| own.push(sector, data));
        self.freed = freed;
        if loses_content {
            self.early_writes.truncated.insert(inode);
        }
        Ok(())
    }

    /// Syncs one file, or a part of it.
    ///
    /// `seen` is the file's count of failed syncs when this handle was opened or
    /// last synced. As on Linux, each handle reports a newer failure once.
    pub fn sync(
        &mut self,
        attempt: &mut Attempt,
        inode: u64,
        mode: SyncMode,
        part: Option<PartialSync>,
        seen: &mut u64,
    ) -> io::Result<()> {
        // The process never sees the `Ok` of a torn sync: `operate` replaces it by an error.
        if attempt.torn && self.profile.log != MetadataLog::None {
            // The power cut itself decides what the sync has written: see `write`.
            return Ok(());
        }
        if attempt.torn {
            let mut coins = SimRng::new(self.draw(Draw::Torn, attempt, 0), "sync");
            let keeps_length = coins.below(2) == 1;
            self.touch(inode)
                .sync_some(|_| coins.below(2) == 1, keeps_length);
            self.update_hash(inode);
            return Ok(());
        }
        // How much of the log this sync commits depends on what is pending, so ask before syncing.
        let commit = self.commit_of_sync(inode, mode, /* part */ None);
        if let Some(fault @ (FaultKind::Eio | FaultKind::Enospc)) = attempt.fault {
            self.fail_sync(inode);
            *seen = self.file(inode).failed_syncs;
            return Err(attempt.inject(fault));
        }
        if attempt.fault.is_some_and(FaultKind::is_latent) {
            self.lose_sector(attempt, inode); // a lost or misdirected write: it causes no error
        }
        let seen_before = std::mem::replace(seen, self.file(inode).failed_syncs);
        if let Some(part) = part {
            self.sync_part(inode, mode, &part);
        } else {
            self.touch(inode).sync();
            self.after_sync(inode);
            self.commit(commit, inode);
        }
        if seen_before < *seen {
            // Another handle's sync failed since: this one reports it too.
            return Err(attempt.inject(FaultKind::Eio));
        }
        Ok(())
    }

    pub fn sync_all(&mut self) {
        for volume in 0..self.volume_count() {
            self.sync_volume(volume);
        }
    }

    /// Cuts the power in the middle of a sync of the filesystem: each name and each file has become
    /// durable or not.
    pub fn sync_all_torn(&mut self, attempt: &Attempt) {
        let mut coins = SimRng::new(self.draw(Draw::Torn, attempt, 0), "sync_all");
        for inode in self.pending_inodes() {
            if coins.below(2) == 1 {
                self.touch(inode).sync();
                self.after_sync(inode);
            }
        }
        self.persist_names(/* dir */ None, |_| coins.below(2) == 1);
        self.delete_unused();
    }

    /// Drops the clean pages from the cache. Returns whether reads may now show other data.
    pub fn evict(&mut self) -> bool {
        let inodes: Vec<u64> = self.touched.iter().copied().collect();
        let mut has_changed = false;
        for inode in inodes {
            has_changed |= self.touch(inode).evict();
        }
        has_changed
    }
}

/// Refuses an operation that would make the file longer than [`LEN_MAX`].
pub(super) fn check_end(offset: u64, len: u64) -> io::Result<()> {
    match offset.checked_add(len) {
        Some(end) if end <= LEN_MAX => Ok(()),
        _ => Err(ErrorKind::FileTooLarge.into()),
    }
}
