//! The calls that change the length or the space of a file in the data directory.

use std::path::Path;

use afterimage_disk::disk::{Allocate, OpenFile};
use afterimage_disk::fs::File;
use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{Handled, SUCCESS, require};
use crate::data_dir::open_whatever_the_mode;
use crate::kernel::{Kernel, State};

impl Kernel<'_> {
    pub(super) fn truncate(&mut self, call: Call) -> Handled {
        let [name_at, len, ..] = call.args;
        require(len.cast_signed() >= 0, Errno::INVAL)?;
        let place = self.locate(AT_FDCWD as u64, name_at, true)?;
        if let (Some(S_IFREG), Some(path)) = (place.kind(), &place.in_layer) {
            return self.truncate_outside(call, path);
        }
        let (Some(S_IFREG), Some(path)) = (place.kind(), &place.on_disk) else {
            return Ok(State::Continues);
        };
        place.check_mode(S_IWUSR)?;
        let file = self.disk_result(self.system.data.process.open_file(path))?;
        self.set_len(&file, &self.system.data.real(path), len)
    }

    pub(super) fn truncate_descriptor(&mut self, call: Call) -> Handled {
        let [descriptor, len, ..] = call.args;
        if (self.object(descriptor)).is_some_and(|it| self.hardware.objects.acts_as_file(it)) {
            return SUCCESS;
        }
        if let Some(file) = self.layer_file(descriptor) {
            return self.set_len_outside(call, &file);
        }
        let Some(data) = self.data_file(descriptor) else {
            return Ok(State::Continues);
        };
        let opened = self.opened(descriptor)?;
        require(len.cast_signed() >= 0 && opened.is_writable(), Errno::INVAL)?;
        self.set_len(&data.file, &opened.path(), len)
    }

    pub(super) fn set_len(&mut self, file: &OpenFile, real: &Path, len: u64) -> Handled {
        if len > real.metadata()?.len() {
            self.room_below_size_limit(len - 1)?;
        }
        self.begin_operation(false)?;
        self.file_result(file.set_len(len), file, real, 0..0)?;
        open_whatever_the_mode(real)?.set_len(len)?;
        self.touch(file.id());
        SUCCESS
    }

    pub(super) fn allocate(&mut self, call: Call) -> Handled {
        let [descriptor, mode, offset, len, ..] = call.args;
        let Some(data) = self.process().files.get(&(descriptor as c_int)).cloned() else {
            return Ok(State::Continues);
        };
        require(
            offset.cast_signed() >= 0 && len.cast_signed() > 0,
            Errno::INVAL,
        )?;
        let (keep_len, end) = (mode as c_int & FALLOC_FL_KEEP_SIZE != 0, offset + len);
        let (how, changed) = match mode as c_int & !FALLOC_FL_KEEP_SIZE {
            0 if keep_len => (Allocate::KeepLen, 0..0),
            0 => (Allocate::Extend, 0..0),
            FALLOC_FL_PUNCH_HOLE if keep_len => (Allocate::PunchHole, offset..end),
            FALLOC_FL_ZERO_RANGE => (Allocate::ZeroRange { keep_len }, offset..end),
            FALLOC_FL_COLLAPSE_RANGE if !keep_len => (Allocate::Collapse, offset..u64::MAX),
            FALLOC_FL_INSERT_RANGE if !keep_len => (Allocate::Insert, offset..u64::MAX),
            _ => return self.refuse(&format!("fallocate in mode {mode:#x}"), Errno::OPNOTSUPP),
        };
        if data.is_in_layer {
            return self.allocate_outside(call, &data.file, how);
        }
        let (file, opened) = (&data.file, self.opened(descriptor)?);
        require(opened.is_writable(), Errno::BADF)?;
        require(end.cast_signed() >= 0, Errno::FBIG)?;
        let may_extend = matches!(
            how,
            Allocate::Extend | Allocate::ZeroRange { keep_len: false }
        );
        if may_extend && end > opened.file_len()? {
            self.room_below_size_limit(end - 1)?;
        }
        self.begin_operation(false)?;
        if !changed.is_empty() {
            // The real bytes are about to be replaced by those of the simulated disk.
            let written = self.system.data.write_back(Some(file.id()));
            self.disk_result(written)?;
        }
        let allocated = file.allocate_as(how, offset, len);
        self.file_result(allocated, file, &opened.path(), changed.clone())?;
        // The real file stays sparse, because its space is memory.
        self.system.data.refresh(file, &opened.path(), changed)?;
        self.touch(file.id());
        SUCCESS
    }
}
