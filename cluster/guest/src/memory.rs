//! Reads and writes the memory of a stopped thread. A bad address is `EFAULT`, as in the kernel.
#![allow(unsafe_code)]

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use bytemuck::Pod;
use rustix::io::{Errno, Result};

pub const SECOND_NS: u64 = 1_000_000_000;
const PAGE: u64 = 4096;
const BUFFERS_MAX: u64 = 1024;

/// An address and a length, like `struct iovec`.
pub type Buffer = [u64; 2];

/// The memory of the thread with this ID of the host.
#[derive(Debug, Clone, Copy)]
pub struct Memory(pub i32);

impl Memory {
    /// Fills `to` from the beginning of `buffers`.
    pub fn gather(self, buffers: &[Buffer], to: &mut [u8]) -> Result<()> {
        let ours = [to.as_mut_ptr() as u64, to.len() as u64];
        // SAFETY: `to` is writable.
        unsafe { self.copy(libc::SYS_process_vm_readv, ours, buffers) }
    }

    /// Copies `bytes` to the beginning of `buffers`.
    pub fn scatter(self, buffers: &[Buffer], bytes: &[u8]) -> Result<()> {
        let ours = [bytes.as_ptr() as u64, bytes.len() as u64];
        // SAFETY: this call only reads `bytes`.
        unsafe { self.copy(libc::SYS_process_vm_writev, ours, buffers) }
    }

    /// # Safety
    ///
    /// `ours` must be valid for the access that `call` makes.
    unsafe fn copy(self, call: i64, ours: Buffer, theirs: &[Buffer]) -> Result<()> {
        if ours[1] == 0 {
            return Ok(());
        }
        let (list, count) = (theirs.as_ptr(), theirs.len());
        // SAFETY: a `Buffer` has the layout of an `iovec`, and the kernel checks the remote ranges.
        let done = unsafe { libc::syscall(call, self.0, &ours, 1_u64, list, count, 0_u64) };
        (done as u64 == ours[1]).then_some(()).ok_or(Errno::FAULT)
    }

    pub fn read(self, at: u64, to: &mut [u8]) -> Result<()> {
        self.gather(&[[at, to.len() as u64]], to)
    }

    pub fn write(self, at: u64, bytes: &[u8]) -> Result<()> {
        self.scatter(&[[at, bytes.len() as u64]], bytes)
    }

    pub fn get<T: Pod>(self, at: u64) -> Result<T> {
        let mut value = T::zeroed();
        self.read(at, bytemuck::bytes_of_mut(&mut value))?;
        Ok(value)
    }

    pub fn put<T: Pod>(self, at: u64, value: T) -> Result<()> {
        self.write(at, bytemuck::bytes_of(&value))
    }

    /// Like `put`, for a result that the caller may decline with a null pointer.
    pub fn put_optional<T: Pod>(self, at: u64, value: T) -> Result<()> {
        if at == 0 { Ok(()) } else { self.put(at, value) }
    }

    /// An array of `iovec`.
    pub fn buffers(self, at: u64, count: u64) -> Result<Vec<Buffer>> {
        if count > BUFFERS_MAX {
            return Err(Errno::INVAL);
        }
        let mut buffers = vec![[0; 2]; count as usize];
        self.read(at, bytemuck::cast_slice_mut(&mut buffers))?;
        Ok(buffers)
    }

    /// A `timespec` if `unit_ns` is 1, or a `timeval` if it is 1000. `None` for a null pointer.
    pub fn duration_ns(self, at: u64, unit_ns: u64) -> Result<Option<u64>> {
        if at == 0 {
            return Ok(None);
        }
        let [seconds, units]: [u64; 2] = self.get(at)?;
        if seconds.cast_signed() < 0 || units >= SECOND_NS / unit_ns {
            return Err(Errno::INVAL);
        }
        let whole_ns = seconds.saturating_mul(SECOND_NS);
        Ok(Some(whole_ns.saturating_add(units * unit_ns)))
    }

    pub fn path(self, mut at: u64) -> Result<PathBuf> {
        let mut bytes = Vec::new();
        while bytes.len() < libc::PATH_MAX as usize {
            // The next page may not be mapped.
            let piece = &mut [0; 256][..(PAGE - at % PAGE).min(256) as usize];
            self.read(at, piece)?;
            at += piece.len() as u64;
            let end = piece.iter().position(|byte| *byte == 0);
            bytes.extend_from_slice(&piece[..end.unwrap_or(piece.len())]);
            if end.is_some() {
                return Ok(OsString::from_vec(bytes).into());
            }
        }
        Err(Errno::NAMETOOLONG)
    }
}

/// The two words of a `timespec` or a `timeval`: see [`Memory::duration_ns`].
pub fn time_words(ns: u64, unit_ns: u64) -> [u64; 2] {
    [ns / SECOND_NS, ns % SECOND_NS / unit_ns]
}
