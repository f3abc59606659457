//! The calls that make files and directories durable. A call that Linux rejects syncs nothing.

use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use afterimage_disk::disk::{OpenFile, SyncTarget};
use afterimage_disk::fs::{File, Fs, SyncMode};
use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::files::Opened;
use super::{CallError, Handled, SUCCESS, require};
use crate::data_dir::WHOLE_FILE;
use crate::interface::Event;
use crate::kernel::{Kernel, State};

/// One sync in this many takes effect at its beginning, and so leaves out what other threads write
/// meanwhile. The others take effect at their end.
pub(super) const EARLY_SYNC_EVERY: u64 = 4;

/// A write with `O_DSYNC` that other threads can read already, and whose sync is under way.
pub struct SyncedWrite {
    opened: Opened,
    bytes: Range<u64>,
    /// The position before the write, if the write has moved it.
    position: Option<u64>,
}

impl Opened {
    /// The sync that each write needs.
    pub fn sync_mode(&self) -> Option<SyncMode> {
        let mode = if self.has(O_SYNC) {
            SyncMode::All
        } else {
            SyncMode::Data
        };
        self.has(O_DSYNC).then_some(mode)
    }
}

impl Kernel<'_> {
    /// Begins the current thread's sync, unless it has begun. Returns whether it takes effect now.
    /// Otherwise the call is looked at again when the sync ends.
    pub(super) fn is_sync_due(&mut self) -> Handled<bool> {
        if self.thread().deadline_ns.is_some() {
            self.note_site(/* is_sync */ true);
            return Ok(true);
        }
        self.begin_operation(true)?;
        self.thread().deadline_ns = Some(self.thread().due_ns);
        Ok(self.hardware.rng.below(EARLY_SYNC_EVERY) == 0)
    }

    /// `fsync` and `fdatasync`.
    pub(super) fn sync_descriptor(&mut self, call: Call) -> Handled {
        let descriptor = call.args[0];
        let can_sync = matches!(self.file_type(descriptor)?, S_IFREG | S_IFDIR);
        require(can_sync, Errno::INVAL)?;
        let opened = self.opened(descriptor)?;
        let metadata = opened.real.metadata()?;
        let is_on_disk = metadata.dev() == self.system.data.device && metadata.nlink() > 0;
        let mode = if call.number == SYS_fsync {
            SyncMode::All
        } else {
            SyncMode::Data
        };
        if opened.file.is_none() && !is_on_disk {
            return self.sync_outside(&opened, mode).and(SUCCESS);
        }
        let is_due = self.is_sync_due()?;
        if self.notes_activity()
            && let Some(target) = self.sync_target(&opened)
        {
            self.note_sync(target);
        }
        if !is_due {
            return Ok(State::Called);
        }
        if let Some(file) = &opened.file {
            self.sync_file(file, &opened.path(), mode, None)?;
        } else {
            let dir = self.on_disk(&fs::read_link(opened.path())?)?;
            self.disk_result(self.system.data.process.sync_dir(&dir))?;
        }
        SUCCESS
    }

    /// The sync itself reports any error.
    fn sync_target(&self, opened: &Opened) -> Option<SyncTarget> {
        if let Some(file) = &opened.file {
            return Some(SyncTarget::File(file.id()));
        }
        let path = fs::read_link(opened.path()).ok()?;
        let dir = self.system.sandbox.on_disk(&path).ok()?;
        let name = dir
            .to_str()
            .map(|dir| if dir.is_empty() { "." } else { dir });
        Some(SyncTarget::Dir(name?.to_owned()))
    }

    /// `sync` and `syncfs`.
    pub(super) fn sync_filesystem(&mut self, call: Call) -> Handled {
        if call.number == SYS_syncfs
            && let opened = self.opened(call.args[0])?
            && opened.real.metadata()?.dev() != self.system.data.device
        {
            return self.sync_filesystem_outside(&opened);
        }
        if !self.is_sync_due()? {
            return Ok(State::Called);
        }
        if call.number == SYS_sync {
            self.hardware.changes.layers.sync_all()?;
        }
        let data = &mut self.system.data;
        let assumed = data
            .write_back(None)
            .and_then(|()| data.assume_all_stores());
        let synced = self.report_assumed_stores(assumed);
        match synced.and_then(|()| self.disk_result(self.system.data.process.sync_all())) {
            // `sync` has no way to report an error.
            Err(CallError::Errno(_)) if call.number == SYS_sync => SUCCESS,
            result => result.and(SUCCESS),
        }
    }

    /// `sync_file_range` makes nothing durable, because it flushes neither metadata nor the device.
    pub(super) fn start_write_back(&mut self, call: Call) -> Handled {
        const FLAGS: c_uint =
            SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;
        let [descriptor, offset, len, flags, ..] = call.args;
        let file_type = self.file_type(descriptor)?;
        let is_range = (offset | len | offset.wrapping_add(len)).cast_signed() >= 0;
        require(is_range && flags as c_uint & !FLAGS == 0, Errno::INVAL)?;
        require(matches!(file_type, S_IFREG | S_IFDIR), Errno::SPIPE)?;
        SUCCESS
    }

    /// Ends a call that has written these bytes, and syncs them if the descriptor asks for that.
    pub(super) fn end_write(
        &mut self,
        opened: Opened,
        bytes: Range<u64>,
        position: Option<u64>,
    ) -> Handled {
        let is_synced = opened.sync_mode().is_some();
        let write = SyncedWrite {
            opened,
            bytes,
            position,
        };
        if is_synced && !self.is_sync_due()? {
            self.thread().synced_write = Some(write);
            return Ok(State::Called);
        }
        self.finish_write(write)
    }

    pub(super) fn finish_write(&mut self, write: SyncedWrite) -> Handled {
        let SyncedWrite {
            opened,
            bytes,
            position,
        } = write;
        let len = bytes.end - bytes.start;
        if let (Some(file), Some(mode)) = (&opened.file, opened.sync_mode())
            && let Err(error) = self.sync_file(file, &opened.path(), mode, Some(bytes))
        {
            // Linux moves the position only if the call succeeds, so a retry overwrites these bytes.
            if let Some(position) = position {
                opened.set_position(position)?;
            }
            return Err(error);
        }
        Ok(State::Returns(len.cast_signed()))
    }

    fn report_assumed_stores(&mut self, has_assumed: io::Result<bool>) -> Handled<()> {
        if self.disk_result(has_assumed)? {
            self.hardware.events.push(Event::UnwatchedStores);
        }
        Ok(())
    }

    pub(super) fn sync_file(
        &mut self,
        file: &OpenFile,
        real: &Path,
        mode: SyncMode,
        bytes: Option<Range<u64>>,
    ) -> Handled<()> {
        let data = &mut self.system.data;
        let assumed = (data.write_back(Some(file.id()))).and_then(|()| data.assume_stores(file));
        self.report_assumed_stores(assumed)?;
        let synced = bytes.map_or_else(|| file.sync(mode), |bytes| file.sync_pages(mode, bytes));
        let synced = self.file_result(synced, file, real, WHOLE_FILE);
        if matches!(synced, Err(CallError::Errno(_))) {
            self.watch_unsaved_pages()?;
        }
        synced
    }
}
