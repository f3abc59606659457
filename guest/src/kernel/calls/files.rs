//! The calls on open files. Outside the data directory, the mounts decide what is allowed.

use std::fs::{self, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use afterimage_disk::disk::{Allocate, OpenFile, is_injected};
use afterimage_disk::fs::{File, Fs, SyncMode};
use afterimage_recorder::__private::Call;
use libc::*;
use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_64;

use super::names::own_path;
use super::{CallError, Handled, SUCCESS};
use crate::data_dir::{WHOLE_FILE, open_whatever_the_mode};
use crate::interface::GuestError;
use crate::kernel::{Kernel, State, Wait};

const WRITE_BYTES_MAX: u64 = 1 << 30;
/// One sync in this many takes effect at its beginning, and so leaves out what other threads write
/// meanwhile. The others take effect at their end.
const EARLY_SYNC_EVERY: u64 = 4;

/// A write with `O_DSYNC` that other threads can read already, and whose sync is under way.
pub struct SyncedWrite {
    file: Rc<OpenFile>,
    real: fs::File,
    mode: SyncMode,
    bytes: Range<u64>,
}

impl Kernel<'_> {
    pub(super) fn write(&mut self, call: Call) -> Handled {
        if let Some(handled) = self.object_call(call) {
            return handled;
        }
        match self.data_file(call.args[0]) {
            Some(file) => self.write_file(&file, call),
            None => Ok(State::Continues),
        }
    }

    pub(super) fn sync_descriptor(&mut self, call: Call) -> Handled {
        let descriptor = call.args[0];
        let Some(file) = self.data_file(descriptor) else {
            return self.sync_dir(descriptor);
        };
        let mode = if call.number == SYS_fsync {
            SyncMode::All
        } else {
            SyncMode::Data
        };
        let real = self.real_file(descriptor);
        self.timed_sync(|kernel| kernel.sync_file(&file, &real, mode, None))
    }

    pub(super) fn sync_filesystem(&mut self, call: Call) -> Handled {
        if call.number == SYS_syncfs && !self.is_on_disk(call.args[0]) {
            return SUCCESS;
        }
        self.timed_sync(|kernel| {
            let data = &kernel.system.data;
            kernel.disk_result(data.write_back(None).and_then(|()| data.process.sync_all()))
        })
    }

    pub(super) fn sync_memory(&mut self, call: Call) -> Handled {
        let [address, len, flags, ..] = call.args;
        if flags as c_int & MS_SYNC == 0 {
            return SUCCESS;
        }
        self.timed_sync(|kernel| kernel.sync_maps(address, len))
    }

    pub(super) fn lock_file(&mut self, call: Call) -> Handled {
        self.lock(call, call.args[1] as c_int | LOCK_NB)
    }

    pub(super) fn control_file(&mut self, call: Call) -> Handled {
        let [descriptor, command, value, ..] = call.args;
        match command as c_int {
            F_SETLK | F_SETLKW => self.lock(call, F_SETLK),
            F_OFD_SETLK | F_OFD_SETLKW => self.lock(call, F_OFD_SETLK),
            F_GETFL | F_ADD_SEALS | F_GET_SEALS => Ok(State::Continues),
            F_SETFL => self
                .real(
                    SYS_fcntl,
                    [descriptor, command, value & !(O_DIRECT as u64), 0, 0, 0],
                )
                .and(SUCCESS),
            command => self.refuse(&format!("fcntl command {command} on a file"), Errno::INVAL),
        }
    }

    pub(super) fn file_ioctl(&mut self, call: Call) -> Handled {
        let [descriptor, request, ..] = call.args;
        if [FIONREAD, FIONBIO].contains(&(request as _)) {
            return Ok(State::Continues);
        }
        // Programs ask any file whether it is a terminal, and try to clone it before they copy it.
        if (request >> 8) as u8 == b'T' || request as Ioctl == FICLONE {
            return self.metadata(descriptor).and(Err(Errno::NOTTY.into()));
        }
        self.refuse(&format!("ioctl {:#x}", request as u32), Errno::NOTTY)
    }

    fn data_file(&mut self, descriptor: u64) -> Option<Rc<OpenFile>> {
        self.process().files.get(&(descriptor as c_int)).cloned()
    }

    /// The tracer's path of what the current thread has open.
    pub(super) fn real_file(&self, descriptor: u64) -> PathBuf {
        self.tracee().caller().descriptor(descriptor)
    }

    pub(super) fn metadata(&self, descriptor: u64) -> Handled<Metadata> {
        match self.real_file(descriptor).metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Errno::BADF.into()),
            metadata => Ok(metadata?),
        }
    }

    fn is_on_disk(&self, descriptor: u64) -> bool {
        self.metadata(descriptor)
            .is_ok_and(|it| it.dev() == self.system.data.device)
    }

    /// The flags and the position of an open descriptor.
    pub(super) fn opened(&self, descriptor: u64) -> io::Result<(c_int, u64)> {
        let opened = self
            .tracee()
            .caller()
            .opened(descriptor)
            .map(|it| (it.flags, it.position));
        opened.ok_or_else(|| io::Error::other("the state of a descriptor can't be read"))
    }

    fn writable(&self, descriptor: u64, otherwise: Errno) -> Handled<(c_int, u64)> {
        let opened = Some(self.opened(descriptor)?).filter(|it| it.0 & O_ACCMODE != O_RDONLY);
        Ok(opened.ok_or(otherwise)?)
    }

    /// Holds the current thread up for as long as an operation of the disk takes.
    /// The stores into maps so far precede that operation.
    pub(super) fn begin_operation(&mut self, is_sync: bool) -> Handled<()> {
        self.thread().due_ns = self.now_ns() + (self.disk_us)(is_sync) * 1000;
        self.disk_result(self.system.data.write_back_small_maps())
    }

    fn timed_sync(&mut self, sync: impl FnOnce(&mut Self) -> Handled<()>) -> Handled {
        if self.thread().deadline_ns.is_none() {
            self.begin_operation(true)?;
            self.thread().deadline_ns = Some(self.thread().due_ns);
            if self.hardware.rng.below(EARLY_SYNC_EVERY) != 0 {
                return Ok(State::Called);
            }
        }
        sync(self).and(SUCCESS)
    }

    /// What the program learns of an operation of the simulated disk.
    pub(super) fn disk_result<T>(&mut self, result: io::Result<T>) -> Handled<T> {
        self.system.has_used_disk = true;
        if self.system.data.disk.crash_fired() {
            return Err(CallError::PowerLost);
        }
        result.map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => Errno::NOSPC.into(),
            io::ErrorKind::ReadOnlyFilesystem => Errno::ROFS.into(),
            _ if is_injected(&error) => Errno::IO.into(),
            io::ErrorKind::FileTooLarge => Errno::FBIG.into(),
            io::ErrorKind::InvalidInput => Errno::INVAL.into(),
            _ => CallError::Fatal(GuestError::Diverged(format!("only the disk says: {error}"))),
        })
    }

    /// Like `disk_result`. An operation that has failed may have changed some of these bytes.
    pub(super) fn file_result<T>(
        &mut self,
        result: io::Result<T>,
        file: &OpenFile,
        real: &Path,
        bytes: Range<u64>,
    ) -> Handled<T> {
        let result = self.disk_result(result);
        if matches!(result, Err(CallError::Errno(_))) {
            self.system.data.refresh(file, real, bytes)?;
        }
        result
    }

    /// Repeats on the real files what the simulated disk has done.
    pub(super) fn mirror(&mut self, number: c_long, args: [u64; 6]) -> Handled<i64> {
        self.real(number, args).map_err(|error| match error {
            CallError::Errno(errno) => {
                let name = super::name_of(number);
                CallError::Fatal(GuestError::Diverged(format!(
                    "{name} failed only in the directory: {errno}"
                )))
            }
            other => other,
        })
    }

    pub(super) fn touch(&mut self, file: u64) {
        let wall_ns = self.wall_ns();
        self.hardware.attributes.modified_ns.insert(file, wall_ns);
    }

    fn write_file(&mut self, file: &Rc<OpenFile>, Call { number, args }: Call) -> Handled {
        let [descriptor, at, count, offset, _, call_flags] = args;
        let (mut flags, position) = self.writable(descriptor, Errno::BADF)?;
        if number == SYS_pwritev2 {
            let known = [
                (RWF_DSYNC, O_DSYNC),
                (RWF_SYNC, O_SYNC),
                (RWF_APPEND, O_APPEND),
            ];
            if call_flags as c_int & !(RWF_DSYNC | RWF_SYNC | RWF_APPEND) != 0 {
                return self.refuse(
                    "pwritev2 with flags other than for syncs and appends",
                    Errno::OPNOTSUPP,
                );
            }
            flags = known
                .iter()
                .filter(|it| call_flags as c_int & it.0 != 0)
                .fold(flags, |all, it| all | it.1);
        }
        self.begin_operation(false)?;
        let buffers = match number {
            SYS_write | SYS_pwrite64 => vec![[at, count]],
            _ => self.memory().buffers(at, count)?,
        };
        let len = buffers
            .iter()
            .fold(0, |sum: u64, [_, len]| sum.saturating_add(*len));
        let moves = matches!(
            (number, offset),
            (SYS_write | SYS_writev, _) | (SYS_pwritev2, u64::MAX)
        );
        let offset = match offset.cast_signed() {
            ..0 if !moves => return Err(Errno::INVAL.into()),
            _ if len == 0 => return SUCCESS,
            _ if flags & O_APPEND != 0 => self.metadata(descriptor)?.len(),
            _ if moves => position,
            _ => offset,
        };
        let mut bytes = vec![0; len.min(WRITE_BYTES_MAX) as usize];
        self.memory().gather(&buffers, &mut bytes)?;
        self.hardware.digest ^= xxh3_64(&bytes);
        let (real, range) = (
            self.real_file(descriptor),
            offset..offset + bytes.len() as u64,
        );
        let written =
            self.file_result(file.write_at(&bytes, offset), file, &real, range.clone())? as u64;
        if written == len {
            self.mirror(number, args)?;
        } else {
            self.system.data.refresh(file, &real, range)?;
            if moves {
                self.mirror(
                    SYS_lseek,
                    [descriptor, offset + written, SEEK_SET as u64, 0, 0, 0],
                )?;
            }
        }
        self.touch(file.id());
        if flags & O_DSYNC != 0 {
            let mode = if flags & O_SYNC == O_SYNC {
                SyncMode::All
            } else {
                SyncMode::Data
            };
            let bytes = offset..offset + written;
            if self.timed_sync(|it| it.sync_file(file, &real, mode, Some(bytes.clone())))?
                == State::Called
            {
                let (file, real) = (file.clone(), open_whatever_the_mode(&real)?);
                self.thread().synced_write = Some(SyncedWrite {
                    file,
                    real,
                    mode,
                    bytes,
                });
                return Ok(State::Called);
            }
        }
        Ok(State::Returns(written.cast_signed()))
    }

    pub(super) fn finish_write(&mut self, write: SyncedWrite) -> Handled {
        let (real, len) = (own_path(&write.real), write.bytes.end - write.bytes.start);
        let synced = self.sync_file(&write.file, &real, write.mode, Some(write.bytes));
        synced.and(Ok(State::Returns(len.cast_signed())))
    }

    pub(super) fn resize(&mut self, Call { number, args }: Call) -> Handled {
        let [descriptor, mode, offset, len, ..] = args;
        let Some(file) = &self.data_file(descriptor) else {
            return Ok(State::Continues);
        };
        let real = self.real_file(descriptor);
        if number == SYS_ftruncate {
            self.writable(descriptor, Errno::INVAL)?;
            return self.set_len(file, &real, args[1]);
        }
        self.writable(descriptor, Errno::BADF)?;
        let keep_len = mode as c_int & FALLOC_FL_KEEP_SIZE != 0;
        let (how, zeroed) = match mode as c_int & !FALLOC_FL_KEEP_SIZE {
            _ if offset.cast_signed() < 0 || len.cast_signed() <= 0 => {
                return Err(Errno::INVAL.into());
            }
            0 if keep_len => (Allocate::KeepLen, 0..0),
            0 => (Allocate::Extend, 0..0),
            FALLOC_FL_PUNCH_HOLE if keep_len => (Allocate::PunchHole, offset..offset + len),
            FALLOC_FL_ZERO_RANGE => (Allocate::ZeroRange { keep_len }, offset..offset + len),
            _ => return self.refuse(&format!("fallocate in mode {mode:#x}"), Errno::OPNOTSUPP),
        };
        self.begin_operation(false)?;
        self.file_result(
            file.allocate_as(how, offset, len),
            file,
            &real,
            zeroed.clone(),
        )?;
        // The real file stays sparse, because its space is memory.
        self.system.data.refresh(file, &real, zeroed)?;
        SUCCESS
    }

    pub(super) fn set_len(&mut self, file: &OpenFile, real: &Path, len: u64) -> Handled {
        if len.cast_signed() < 0 {
            return Err(Errno::INVAL.into());
        }
        self.begin_operation(false)?;
        self.file_result(file.set_len(len), file, real, 0..0)?;
        open_whatever_the_mode(real)?.set_len(len)?;
        self.touch(file.id());
        SUCCESS
    }

    fn sync_file(
        &mut self,
        file: &OpenFile,
        real: &Path,
        mode: SyncMode,
        bytes: Option<Range<u64>>,
    ) -> Handled<()> {
        self.disk_result(self.system.data.write_back(Some(file.id())))?;
        let synced = bytes.map_or_else(|| file.sync(mode), |bytes| file.sync_pages(mode, bytes));
        self.file_result(synced, file, real, WHOLE_FILE)
    }

    fn sync_dir(&mut self, descriptor: u64) -> Handled {
        let metadata = self.metadata(descriptor)?;
        if self.object(descriptor).is_some() {
            return Err(Errno::INVAL.into());
        }
        if metadata.dev() != self.system.data.device || metadata.nlink() == 0 {
            return SUCCESS;
        }
        if self.opened(descriptor)?.0 & O_PATH != 0 {
            return Err(Errno::BADF.into());
        }
        let dir = self.on_disk(&fs::read_link(self.real_file(descriptor))?)?;
        self.timed_sync(|kernel| kernel.disk_result(kernel.system.data.process.sync_dir(&dir)))
    }

    pub(super) fn map_shared(&mut self, call: Call) -> Handled {
        let [_, _, access, flags, descriptor, _] = call.args;
        if flags as c_int & MAP_HUGETLB != 0 {
            return Err(Errno::NOMEM.into());
        }
        let is_writable = access as c_int & PROT_WRITE != 0;
        self.process().has_shared_maps |= is_writable;
        if is_writable
            && flags as c_int & MAP_ANONYMOUS == 0
            && let Some(file) = self.data_file(descriptor)
        {
            let real = open_whatever_the_mode(&self.real_file(descriptor))?;
            self.system
                .data
                .mapped
                .insert(real.metadata()?.ino(), (file, real));
        }
        Ok(State::Continues)
    }

    fn sync_maps(&mut self, address: u64, len: u64) -> Handled<()> {
        let device = self.system.data.device;
        let on_disk = format!("{:02x}:{:02x} ", major(device), minor(device));
        let maps = self.tracee().caller().shared_maps(address, len);
        for map in maps.ok_or_else(|| io::Error::other("the memory maps can't be read"))? {
            let Some(inode) = map
                .file
                .strip_prefix(&on_disk)
                .and_then(|it| it.parse().ok())
            else {
                continue;
            };
            let Some((file, real)) = self.system.data.mapped.get(&inode) else {
                let what = "msync of a file that was never mapped for writing is not simulated";
                return Err(CallError::Fatal(GuestError::Unsupported(what.to_owned())));
            };
            let (file, real) = (file.clone(), own_path(real));
            self.sync_file(&file, &real, SyncMode::Data, Some(map.bytes()))?;
        }
        Ok(())
    }

    /// `at_once` is the form of the call's second argument that does not wait.
    fn lock(&mut self, Call { number, mut args }: Call, at_once: c_int) -> Handled {
        // A lock on a file of the host would be seen by the host, and by other runs.
        if !self
            .system
            .sandbox
            .is_own_device(self.metadata(args[0])?.dev())
        {
            return SUCCESS;
        }
        let waits = std::mem::replace(&mut args[1], at_once as u64) as c_int != at_once;
        match self.real(number, args) {
            Err(CallError::Errno(Errno::AGAIN | Errno::ACCESS)) if waits => {
                self.wait(Wait::Process, None)
            }
            result => {
                self.system.wake_process_waiters();
                result.and(SUCCESS)
            }
        }
    }
}
