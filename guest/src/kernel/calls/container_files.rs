//! Follows the calls on a container's files outside its volumes, which the real kernel carries out.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use libc::*;

use super::files::Opened;
use super::paths::Place;
use super::{CallError, Handled};
use crate::interface::GuestError;
use crate::kernel::{Kernel, State};
use crate::sandbox::{WritableLayer, WriteAccess, WriteBack};

/// What is looked at when the thread has stopped again. No other call has been made by then.
pub enum AfterCall {
    OpenedFile(PathBuf, WriteAccess),
    /// Has the result of [`path_to_sync`].
    SyncedWrite(Option<PathBuf>),
    AssertionFiles,
}

/// `None` if only another hard link leads to the file. All files are synced then, because a sync that
/// was missed would be a false alarm.
fn path_to_sync(opened: &Opened) -> Handled<Option<PathBuf>> {
    let path = fs::read_link(opened.path())?;
    let has_lost_path = path.as_os_str().as_encoded_bytes().ends_with(b" (deleted)");
    let has_other_link = has_lost_path && opened.real.metadata()?.nlink() > 0;
    Ok((!has_other_link).then_some(path))
}

impl Kernel<'_> {
    /// Does nothing on a machine without an image.
    fn with_layer(
        &mut self,
        follow: impl FnOnce(&mut WritableLayer) -> Result<(), GuestError>,
    ) -> Result<(), GuestError> {
        match &self.system.sandbox.container {
            Some(container) => follow(self.hardware.changes.layer_of(container)),
            None => Ok(()),
        }
    }

    pub(super) fn follow_real_call(&mut self) -> Result<(), GuestError> {
        match self.system.after_call.take() {
            Some(AfterCall::OpenedFile(path, access)) => {
                self.with_layer(|layer| layer.follow(&path, access))
            }
            Some(AfterCall::SyncedWrite(path)) => self.sync_in_layer(path),
            Some(AfterCall::AssertionFiles) => self.read_assertion_files(),
            None => Ok(()),
        }
    }

    fn read_assertion_files(&mut self) -> Result<(), GuestError> {
        let hardware = &mut *self.hardware;
        let files = &mut hardware.assertion_files;
        files.read(
            &self.system.sandbox,
            /* has_stopped */ false,
            &mut hardware.events,
        )
    }

    /// The call may remove a file with unread assertions, or add one.
    pub(super) fn follow_assertion_entry(&mut self) -> Handled<()> {
        self.system.after_call = Some(AfterCall::AssertionFiles);
        self.read_assertion_files().map_err(CallError::Fatal)
    }

    pub(super) fn follow_open(&mut self, place: &Place, flags: c_int) {
        let may_change = flags & O_ACCMODE != O_RDONLY || flags & O_TRUNC != 0;
        if let Some(path) = place.in_container.clone().filter(|_| may_change) {
            let has_content = place.status.is_some_and(|status| status.st_size > 0);
            let access = WriteAccess {
                truncates: flags & O_TRUNC != 0 && has_content,
                replaces: false,
            };
            self.system.after_call = Some(AfterCall::OpenedFile(path, access));
        }
    }

    pub(super) fn follow_rename(&mut self, old: &Place, new: &Place) -> Handled<()> {
        let (Some(path), Some(_)) = (&old.in_container, &new.in_container) else {
            return Ok(());
        };
        let access = WriteAccess {
            replaces: new.status.is_some(),
            ..WriteAccess::default()
        };
        self.with_layer(|layer| layer.follow(path, access))
            .map_err(CallError::Fatal)
    }

    /// Leaves a write or a copy to the real kernel. `flags` are those of `pwritev2`.
    pub(super) fn write_outside(&mut self, descriptor: u64, flags: c_int) -> Handled {
        if self.system.sandbox.container.is_some() {
            let opened = self.opened(descriptor)?;
            if opened.has(O_DSYNC) || flags & (RWF_DSYNC | RWF_SYNC) != 0 {
                self.system.after_call = Some(AfterCall::SyncedWrite(path_to_sync(&opened)?));
            }
        }
        Ok(State::Continues)
    }

    /// Syncs a file or a directory that is not on the simulated disk.
    pub(super) fn sync_outside(&mut self, opened: &Opened) -> Handled<()> {
        self.sync_in_layer(path_to_sync(opened)?)
            .map_err(CallError::Fatal)
    }

    fn sync_in_layer(&mut self, path: Option<PathBuf>) -> Result<(), GuestError> {
        self.with_layer(|layer| match path {
            Some(path) => layer.sync(&path),
            None => layer.write_back(WriteBack::All),
        })
    }

    pub(super) fn sync_container(&mut self) -> Handled<()> {
        self.with_layer(|layer| layer.write_back(WriteBack::All))
            .map_err(CallError::Fatal)
    }

    /// Syncs the file of a shared map. For a file that was copied from the image, `/proc` may have the
    /// image's inode, and then all files are synced.
    pub(super) fn sync_mapped_outside(&mut self, inode: Option<u64>) -> Handled<()> {
        let sync = |layer: &mut WritableLayer| {
            let known = inode.filter(|inode| layer.has_inode(*inode));
            layer.write_back(known.map_or(WriteBack::All, WriteBack::Inode))
        };
        self.with_layer(sync).map_err(CallError::Fatal)
    }
}
