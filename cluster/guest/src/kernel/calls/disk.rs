//! What all operations of the simulated disk have in common: they take time, and can fail.

use std::io;
use std::ops::Range;
use std::path::Path;

use afterimage_disk::disk::{OpenFile, is_injected};
use libc::c_long;
use rustix::io::Errno;

use super::{CallError, Handled};
use crate::interface::GuestError;
use crate::kernel::Kernel;

impl Kernel<'_> {
    /// Holds the current thread up for as long as an operation of the disk takes.
    /// The stores into maps so far precede that operation.
    pub(super) fn begin_operation(&mut self, is_sync: bool) -> Handled<()> {
        let end_ns = self.now_ns() + (self.disk_us)(is_sync) * 1000;
        if is_sync {
            self.thread().await_sync(end_ns);
        } else {
            self.thread().due_ns = end_ns;
        }
        let written = self.write_back_small_maps();
        self.note_site(is_sync);
        self.disk_result(written)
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
}
