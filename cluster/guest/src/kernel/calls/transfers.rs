//! Reads and writes of the files in the data directory. Their arguments are checked as on ext4.

use std::io;
use std::os::unix::fs::FileExt;

use afterimage_disk::disk::OpenFile;
use afterimage_syscalls::Call;
use libc::*;

use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_64;

use super::files::Opened;
use super::{Handled, SUCCESS, require};
use crate::interface::Event;
use crate::kernel::{Kernel, State};
use crate::memory::{Buffer, Memory};

/// The alignment that `O_DIRECT` needs, in memory and in the file.
pub(super) const SECTOR: u64 = 512;
pub(super) const TRANSFER_BYTES_MAX: u64 = 1 << 30;
/// One transfer with `RWF_NOWAIT` in this many finds that it would have to wait.
const WOULD_WAIT_EVERY: u64 = 8;

/// A read or a write, as the program has asked for it.
pub(super) struct Transfer {
    /// Its flags include those that were given for this transfer alone.
    pub opened: Opened,
    pub buffers: Vec<Buffer>,
    pub offset: u64,
    /// `RWF_NOWAIT`.
    pub must_not_wait: bool,
}

impl Transfer {
    pub fn len(&self) -> u64 {
        let lens = self.buffers.iter().map(|[_, len]| *len);
        lens.fold(0, u64::saturating_add).min(TRANSFER_BYTES_MAX)
    }

    pub fn gather(&self, memory: Memory) -> Result<Vec<u8>, Errno> {
        let mut bytes = vec![0; self.len() as usize];
        memory.gather(&self.buffers, &mut bytes)?;
        Ok(bytes)
    }

    fn check_alignment(&self) -> Result<(), Errno> {
        let filled = self.buffers.iter().filter(|[_, len]| *len > 0);
        let bits = filled.fold(self.offset, |bits, [at, len]| bits | at | len);
        require(
            !self.opened.has(O_DIRECT) || bits % SECTOR == 0,
            Errno::INVAL,
        )
    }
}

impl Kernel<'_> {
    /// The real kernel reads the bytes. Only `O_DIRECT` and the flags of `preadv2` need a look.
    pub(super) fn read_file(&mut self, Call { number, mut args }: Call) -> Handled {
        let has_flags = number == SYS_preadv2 && args[5] as c_int != 0;
        let needs_look = self.is_direct(args[0]) || has_flags && self.data_file(args[0]).is_some();
        if !needs_look {
            return Ok(State::Continues);
        }
        let transfer = self.decode_transfer(Call { number, args }, Opened::is_readable)?;
        self.check_read(&transfer)?;
        args[5] = 0;
        self.real(number, args).map(State::Returns)
    }

    /// A server may send its standard error to a file, where the simulator would not see it.
    fn copy_diagnostic(&mut self, call: Call) -> Option<()> {
        const BYTES_MAX: u64 = 200;
        let buffers = self.memory().buffers(call.args[1], call.args[2]).ok()?;
        let length: u64 = buffers.iter().map(|[_, len]| *len.min(&BYTES_MAX)).sum();
        let mut bytes = vec![0; length.min(BYTES_MAX) as usize];
        self.memory().gather(&buffers, &mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        self.hardware.events.push(Event::Diagnostic(text));
        Some(())
    }

    pub(super) fn write(&mut self, call: Call) -> Handled {
        if call.number == SYS_writev && call.args[0] == 2 && self.process().job.is_none() {
            // The write itself reports any bad argument.
            self.copy_diagnostic(call);
        }
        if let Some(handled) = self.object_call(call) {
            return handled;
        }
        let Some(data) = self.data_file(call.args[0]) else {
            let flags = (call.number == SYS_pwritev2).then_some(call.args[5] as c_int);
            let offset = (!moves_position(call)).then_some(call.args[3]);
            return self.write_outside(call, call.args[0], offset, flags.unwrap_or(0));
        };
        let mut transfer = self.decode_transfer(call, Opened::is_writable)?;
        if transfer.len() == 0 {
            return SUCCESS;
        }
        let position = moves_position(call).then_some(transfer.offset);
        let bytes = self.check_write(&mut transfer)?;
        let Transfer { opened, offset, .. } = transfer;
        self.begin_operation(false)?;
        let end = offset + self.write_bytes(&data.file, &opened, &bytes, offset)?;
        if position.is_some() {
            opened.set_position(end)?;
        }
        self.end_write(opened, offset..end, position)
    }

    fn decode_transfer(
        &mut self,
        call: Call,
        is_allowed: fn(&Opened) -> bool,
    ) -> Handled<Transfer> {
        let [descriptor, at, count, offset, _, flags] = call.args;
        let moves = moves_position(call);
        require(moves || offset.cast_signed() >= 0, Errno::INVAL)?;
        let opened = self.opened(descriptor)?;
        require(is_allowed(&opened), Errno::BADF)?;
        let buffers = match call.number {
            SYS_read | SYS_write | SYS_pread64 | SYS_pwrite64 => {
                require(count.cast_signed() >= 0, Errno::FAULT)?;
                vec![[at, count]]
            }
            _ => self.memory().buffers(at, count)?,
        };
        let offset = if moves { opened.position()? } else { offset };
        let has_flags = matches!(call.number, SYS_preadv2 | SYS_pwritev2);
        self.new_transfer(
            opened,
            buffers,
            offset,
            if has_flags { flags as c_int } else { 0 },
        )
    }

    /// Makes the checks that come before the filesystem's own. `flags` are those of `pwritev2`.
    pub(super) fn new_transfer(
        &mut self,
        mut opened: Opened,
        buffers: Vec<Buffer>,
        offset: u64,
        flags: c_int,
    ) -> Handled<Transfer> {
        require(
            buffers.iter().all(|[_, len]| len.cast_signed() >= 0),
            Errno::INVAL,
        )?;
        let unknown = flags & !(RWF_HIPRI | RWF_NOWAIT | RWF_DSYNC | RWF_SYNC | RWF_APPEND);
        if unknown != 0 {
            return self.refuse(&format!("the RWF_ flags {unknown:#x}"), Errno::OPNOTSUPP);
        }
        opened.apply_transfer_flags(flags);
        let must_not_wait = flags & RWF_NOWAIT != 0;
        let transfer = Transfer {
            opened,
            buffers,
            offset,
            must_not_wait,
        };
        require(
            offset.saturating_add(transfer.len()).cast_signed() >= 0,
            Errno::INVAL,
        )?;
        Ok(transfer)
    }

    pub(super) fn check_read(&mut self, transfer: &Transfer) -> Handled<()> {
        // The end of a file is rarely aligned, and a read from there on returns 0.
        if transfer.len() > 0 && transfer.offset < transfer.opened.file_len()? {
            transfer.check_alignment()?;
            require(!self.would_wait(transfer), Errno::AGAIN)?;
        }
        Ok(())
    }

    /// Moves an append to the end of the file, and returns the bytes to be written.
    pub(super) fn check_write(&mut self, transfer: &mut Transfer) -> Handled<Vec<u8>> {
        let opened = transfer.opened.clone();
        require(
            !transfer.must_not_wait || opened.has(O_DIRECT),
            Errno::OPNOTSUPP,
        )?;
        if opened.has(O_APPEND) {
            transfer.offset = opened.file_len()?;
        }
        let room = self.room_below_size_limit(transfer.offset)?;
        // A write that allocates blocks has to wait for the journal.
        if transfer.must_not_wait {
            let is_extending = transfer.offset + transfer.len() > opened.file_len()?;
            require(!is_extending && !self.would_wait(transfer), Errno::AGAIN)?;
        }
        transfer.check_alignment()?;
        let mut bytes = transfer.gather(self.memory())?;
        bytes.truncate(room as usize);
        Ok(bytes)
    }

    fn would_wait(&mut self, transfer: &Transfer) -> bool {
        transfer.must_not_wait && self.hardware.rng.below(WOULD_WAIT_EVERY) == 0
    }

    /// How many bytes `RLIMIT_FSIZE` allows from this offset on. If none, the call fails.
    pub(super) fn room_below_size_limit(&mut self, offset: u64) -> Handled<u64> {
        let limit = self.tracee().soft_limit(RLIMIT_FSIZE as c_int)?;
        if offset >= limit {
            self.tracee().signal_thread(SIGXFSZ);
            return Err(Errno::FBIG.into());
        }
        Ok(limit - offset)
    }

    /// Writes to the simulated disk and to the real file. Returns the count, which may be short.
    pub(super) fn write_bytes(
        &mut self,
        file: &OpenFile,
        opened: &Opened,
        bytes: &[u8],
        offset: u64,
    ) -> Handled<u64> {
        self.hardware.digest ^= xxh3_64(bytes);
        let data = &self.system.data;
        let written = data.write(file, &opened.real, bytes, offset, opened.has(O_DIRECT))?;
        let written = self.disk_result(written)?;
        self.touch(file.id());
        Ok(written as u64)
    }
}

fn moves_position(call: Call) -> bool {
    match call.number {
        SYS_read | SYS_readv | SYS_write | SYS_writev => true,
        SYS_preadv2 | SYS_pwritev2 => call.args[3].cast_signed() == -1,
        _ => false,
    }
}

/// Reads up to `len` bytes of a regular file, and leaves its position alone.
pub(super) fn read_bytes(opened: &Opened, offset: u64, len: u64) -> io::Result<Vec<u8>> {
    let len = len.min(opened.file_len()?.saturating_sub(offset));
    let mut bytes = vec![0; len as usize];
    let count = opened.real.read_at(&mut bytes, offset)?;
    bytes.truncate(count);
    Ok(bytes)
}
