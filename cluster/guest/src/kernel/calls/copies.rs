//! The calls that copy from one descriptor to another.

use std::os::unix::fs::MetadataExt;

use afterimage_disk::disk::OpenFile;
use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::files::Opened;
use super::transfers::{SECTOR, TRANSFER_BYTES_MAX, read_bytes};
use super::{Handled, SUCCESS, require};
use crate::kernel::{Kernel, State};
use crate::memory::Memory;

/// A socket takes no more than this at once, and each attempt reads the file again.
const SENT_BYTES_MAX: u64 = 256 << 10;

/// A file that is copied from or to.
struct CopyEnd {
    opened: Opened,
    offset: u64,
    /// The address of the offset, or 0 if the copy moves the file's position.
    offset_at: u64,
}

impl CopyEnd {
    fn new(opened: Opened, offset_at: u64, memory: Memory) -> Handled<CopyEnd> {
        let offset = match offset_at {
            0 => opened.position()?,
            _ => memory.get(offset_at)?,
        };
        Ok(CopyEnd {
            opened,
            offset,
            offset_at,
        })
    }

    fn advance(&self, count: u64, memory: Memory) -> Handled<()> {
        match self.offset_at {
            0 => self.opened.set_position(self.offset + count)?,
            at => memory.put(at, self.offset + count)?,
        }
        Ok(())
    }

    fn check_alignment(&self, len: u64) -> Result<(), Errno> {
        let is_aligned = (self.offset | len).is_multiple_of(SECTOR);
        require(is_aligned || !self.opened.has(O_DIRECT), Errno::INVAL)
    }
}

impl Kernel<'_> {
    pub(super) fn send_file(&mut self, call: Call) -> Handled {
        let [to, from, offset_at, len, ..] = call.args;
        let (source, target) = (self.opened(from)?, self.opened(to)?);
        // Linux fails likewise, and `cat` of BusyBox then copies by itself.
        require(self.file_type(from)? != S_IFIFO, Errno::INVAL)?;
        if self.file_type(from)? != S_IFREG {
            return self.refuse("sendfile from anything but a regular file", Errno::INVAL);
        }
        require(source.is_readable(), Errno::BADF)?;
        let source = CopyEnd::new(source, offset_at, self.memory())?;
        let is_range = (source.offset | len | source.offset.wrapping_add(len)).cast_signed() >= 0;
        require(is_range, Errno::INVAL)?;
        if self.object(to).is_some() {
            return self.send_to_object(&source, to, len);
        }
        let Some(file) = target.file.clone() else {
            return self.write_outside(call, to, /* offset */ None, /* flags */ 0);
        };
        require(target.is_writable(), Errno::BADF)?;
        require(!target.has(O_APPEND), Errno::INVAL)?;
        let target = CopyEnd::new(target, 0, self.memory())?;
        self.copy(&source, target, &file, len)
    }

    /// Reads a piece of the file, and writes it from the tracer's own memory.
    fn send_to_object(&mut self, source: &CopyEnd, to: u64, len: u64) -> Handled {
        let bytes = read_bytes(&source.opened, source.offset, len.min(SENT_BYTES_MAX))?;
        let write = Call {
            number: SYS_write,
            args: [to, bytes.as_ptr() as u64, bytes.len() as u64, 0, 0, 0],
        };
        let own = Memory(std::process::id().cast_signed());
        let state = self
            .ask_objects(write, own, None)
            .expect("it is simulated")?;
        let sent = match (state, self.thread().progress.transferred) {
            (State::Returns(sent), _) => sent.cast_unsigned(),
            (_, 0) => return Ok(state),
            (_, sent) => sent,
        };
        self.thread().due_ns = 0;
        source.advance(sent, self.memory())?;
        Ok(State::Returns(sent.cast_signed()))
    }

    pub(super) fn copy_range(&mut self, call: Call) -> Handled {
        let [from, from_offset_at, to, to_offset_at, len, flags] = call.args;
        let (source, target) = (self.opened(from)?, self.opened(to)?);
        require(flags as c_uint == 0, Errno::INVAL)?;
        let types = [self.file_type(from)?, self.file_type(to)?];
        require(!types.contains(&S_IFDIR), Errno::ISDIR)?;
        require(types == [S_IFREG; 2], Errno::INVAL)?;
        require(
            source.is_readable() && target.is_writable() && !target.has(O_APPEND),
            Errno::BADF,
        )?;
        let (of_source, of_target) = (source.real.metadata()?, target.real.metadata()?);
        // Some versions of Linux copy between filesystems, and the host's version must not show.
        require(of_source.dev() == of_target.dev(), Errno::XDEV)?;
        let Some(file) = target.file.clone() else {
            let offset = CopyEnd::new(target, to_offset_at, self.memory())?.offset;
            return self.write_outside(call, to, Some(offset), /* flags */ 0);
        };
        let source = CopyEnd::new(source, from_offset_at, self.memory())?;
        let target = CopyEnd::new(target, to_offset_at, self.memory())?;
        require(
            source.offset.max(target.offset).checked_add(len).is_some(),
            Errno::OVERFLOW,
        )?;
        require(
            (source.offset | target.offset).cast_signed() >= 0,
            Errno::INVAL,
        )?;
        let len = len.min(of_source.len().saturating_sub(source.offset));
        let overlaps =
            of_source.ino() == of_target.ino() && source.offset.abs_diff(target.offset) < len;
        require(!overlaps, Errno::INVAL)?;
        self.copy(&source, target, &file, len)
    }

    /// A copy into the data directory is one write, as on a filesystem that shares no blocks.
    fn copy(&mut self, source: &CopyEnd, target: CopyEnd, file: &OpenFile, len: u64) -> Handled {
        let mut bytes = read_bytes(&source.opened, source.offset, len.min(TRANSFER_BYTES_MAX))?;
        if bytes.is_empty() {
            return SUCCESS;
        }
        bytes.truncate(self.room_below_size_limit(target.offset)? as usize);
        source.check_alignment(0)?;
        target.check_alignment(bytes.len() as u64)?;
        self.begin_operation(false)?;
        let count = self.write_bytes(file, &target.opened, &bytes, target.offset)?;
        if let Some(mode) = target.opened.sync_mode() {
            // A copy that fails moves no offset, so its sync can't be left for later.
            self.begin_operation(true)?;
            let written = target.offset..target.offset + count;
            self.sync_file(file, &target.opened.path(), mode, Some(written))?;
        }
        source.advance(count, self.memory())?;
        target.advance(count, self.memory())?;
        Ok(State::Returns(count.cast_signed()))
    }
}
