//! The calls on a container's files outside its volumes. The real kernel carries each out, and the disk
//! of the writable layer then gets the same change. These calls take no time, and meet no fault.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::rc::Rc;
use std::{io, mem};

use afterimage_disk::disk::{Allocate, OpenFile};
use afterimage_disk::fs::{File as _, FileExt as _, Fs, SyncMode};
use afterimage_syscalls::Call;
use libc::*;

use super::files::Opened;
use super::maps::shared_maps;
use super::paths::Place;
use super::{Handled, SUCCESS};
use crate::data_dir::{DataFile, MappedFile, open_whatever_the_mode};
use crate::interface::GuestError;
use crate::kernel::{Kernel, State};
use crate::sandbox::WritableLayers;

/// The program's own description may be write-only.
fn reader_of(opened: &Opened) -> io::Result<File> {
    File::open(opened.path()).or_else(|_| open_whatever_the_mode(&opened.path()))
}

impl Kernel<'_> {
    fn layers(&mut self) -> &mut WritableLayers {
        &mut self.hardware.changes.layers
    }

    /// The file on the layer's disk, if the descriptor's `open` could have changed that file.
    pub(super) fn layer_file(&mut self, descriptor: u64) -> Option<Rc<OpenFile>> {
        let open = self.process().files.get(&(descriptor as c_int))?;
        open.is_in_layer.then(|| open.file.clone())
    }

    /// The thread has stopped again, and no other call has been made since its own.
    pub(super) fn follow_real_call(&mut self) -> Result<(), GuestError> {
        if mem::take(&mut self.system.may_have_assertion_files) {
            self.read_assertion_files()?;
        }
        Ok(())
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
        self.system.may_have_assertion_files = true;
        Ok(self.read_assertion_files()?)
    }

    pub(super) fn open_outside(&mut self, place: &Place, args: [u64; 6]) -> Handled {
        let flags = args[2] as c_int;
        let may_change = match place.kind() {
            None => flags & O_CREAT != 0,
            Some(S_IFREG) => flags & O_ACCMODE != O_RDONLY || flags & O_TRUNC != 0,
            Some(_) => false,
        };
        let Some(path) = place.in_layer.as_deref().filter(|_| may_change) else {
            return Ok(State::Continues);
        };
        let is_new = place.status.is_none();
        if !is_new {
            self.layers().prepare(path)?;
        }
        let descriptor = self.real(SYS_openat, args)?;
        if is_new {
            self.layers().follow_creation(path)?;
        }
        let file = self.layers().open(path)?;
        if flags & O_TRUNC != 0 && !is_new {
            file.set_len(0)?;
        }
        let files = &mut self.process().files;
        files.insert(descriptor as c_int, DataFile::in_layer(file));
        Ok(State::Returns(descriptor))
    }

    /// `mkdirat`, `mknodat`, `symlinkat` and `unlinkat`.
    pub(super) fn change_name_outside(&mut self, call: Call, place: &Place) -> Handled {
        let is_removal = call.number == SYS_unlinkat;
        let can_succeed = is_removal == place.status.is_some();
        let Some(path) = place.in_layer.as_deref().filter(|_| can_succeed) else {
            return Ok(State::Continues);
        };
        if !is_removal {
            self.real(call.number, call.args)?;
            self.layers().follow_creation(path)?;
            return SUCCESS;
        }
        self.layers().prepare(path)?;
        self.real(call.number, call.args)?;
        let layers = self.layers();
        match place.kind() {
            Some(S_IFDIR) => layers.process().remove_dir(&layers.on_disk(path))?,
            _ => layers.process().unlink(&layers.on_disk(path))?,
        }
        SUCCESS
    }

    /// `renameat2` and `linkat`.
    pub(super) fn give_name_outside(&mut self, call: Call, old: &Place, new: &Place) -> Handled {
        let (Some(from), Some(to), Some(_)) = (&old.in_layer, &new.in_layer, old.status) else {
            return Ok(State::Continues);
        };
        self.layers().prepare(from)?;
        match new.status {
            Some(_) => self.layers().prepare(to)?,
            None => self.layers().prepare_parent(to)?,
        }
        self.real(call.number, call.args)?;
        let layers = self.layers();
        let (from, to) = (layers.on_disk(from), layers.on_disk(to));
        match (call.number, call.args[4] as c_uint) {
            (SYS_linkat, _) => layers.process().link(&from, &to)?,
            (_, RENAME_EXCHANGE) => layers.process().exchange(&from, &to)?,
            _ => layers.process().rename(&from, &to)?,
        }
        SUCCESS
    }

    pub(super) fn truncate_outside(&mut self, call: Call, path: &Path) -> Handled {
        self.layers().prepare(path)?;
        let file = self.layers().open(path)?;
        self.set_len_outside(call, &file)
    }

    /// `truncate` and `ftruncate`.
    pub(super) fn set_len_outside(&mut self, call: Call, file: &OpenFile) -> Handled {
        self.real(call.number, call.args)?;
        file.set_len(call.args[1])?;
        SUCCESS
    }

    pub(super) fn allocate_outside(
        &mut self,
        call: Call,
        file: &OpenFile,
        how: Allocate,
    ) -> Handled {
        self.real(call.number, call.args)?;
        file.allocate_as(how, call.args[2], call.args[3])?;
        SUCCESS
    }

    /// A write or a copy to a descriptor. `offset` is `None` if the call moves the position, and `flags`
    /// are those of `pwritev2`.
    pub(super) fn write_outside(
        &mut self,
        call: Call,
        descriptor: u64,
        offset: Option<u64>,
        flags: c_int,
    ) -> Handled {
        if self.layer_file(descriptor).is_none() {
            return Ok(State::Continues);
        }
        let mut opened = self.opened(descriptor)?;
        opened.apply_transfer_flags(flags);
        let offset = offset.map_or_else(|| opened.position(), Ok)?;
        let count = self.real(call.number, call.args)?;
        self.follow_write(&opened, offset, count.cast_unsigned())?;
        Ok(State::Returns(count))
    }

    /// The real file has got `count` bytes, at `offset` unless they were appended.
    pub(super) fn follow_write(&mut self, opened: &Opened, offset: u64, count: u64) -> Handled<()> {
        let Some(file) = opened.in_layer.as_ref().filter(|_| count > 0) else {
            return Ok(());
        };
        let offset = if opened.has(O_APPEND) {
            opened.file_len()? - count
        } else {
            offset
        };
        let mut bytes = vec![0; count as usize];
        reader_of(opened)?.read_exact_at(&mut bytes, offset)?;
        file.write_all_at(&bytes, offset)?;
        if let Some(mode) = opened.sync_mode() {
            let written = offset..offset + count;
            self.layers().sync(file, mode, Some(written))?;
        }
        Ok(())
    }

    /// Only the root of a container is an overlay.
    fn is_in_layer(&self, opened: &Opened) -> io::Result<bool> {
        Ok(self.system.sandbox.container.is_some()
            && rustix::fs::fstatfs(&opened.real)?.f_type == OVERLAYFS_SUPER_MAGIC)
    }

    /// Syncs a file or a directory that is not in the data directory.
    pub(super) fn sync_outside(&mut self, opened: &Opened, mode: SyncMode) -> Handled<()> {
        if let Some(file) = &opened.in_layer {
            self.layers().sync(file, mode, None)?;
        } else if self.is_in_layer(opened)? {
            let (path, status) = (fs::read_link(opened.path())?, opened.real.metadata()?);
            self.layers().sync_found(&path, &status, mode)?;
        }
        Ok(())
    }

    /// `syncfs` of anything but the data directory.
    pub(super) fn sync_filesystem_outside(&mut self, opened: &Opened) -> Handled {
        if self.is_in_layer(opened)? {
            self.layers().sync_all()?;
        }
        SUCCESS
    }

    /// A shared `mmap` of a file that is not in the data directory.
    pub(super) fn map_outside(&mut self, call: Call) -> Handled {
        let descriptor = call.args[4];
        let Some(file) = self.layer_file(descriptor) else {
            return Ok(State::Continues);
        };
        let real = reader_of(&self.opened(descriptor)?)?;
        let address = self.real(call.number, call.args)?;
        if let Some(map) = shared_maps(self.tracee(), address.cast_unsigned(), 1)?.pop() {
            let mut mapped = MappedFile::new(file, real);
            mapped.was_writable = call.args[2] as c_int & PROT_WRITE != 0;
            self.layers().add_map(map.file, mapped)?;
        }
        Ok(State::Returns(address))
    }
}
