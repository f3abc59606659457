//! Open files: their flags, hints and locks. Outside the data directory, the mounts decide what is
//! allowed.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::rc::Rc;

use afterimage_disk::disk::OpenFile;
use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{Handled, SUCCESS, require};
use crate::data_dir::{DataFile, own_path};
use crate::kernel::{Kernel, State, Wait};

const F_GET_RW_HINT: c_int = 1035;
const F_SET_RW_HINT: c_int = 1036;

/// What a descriptor refers to. It stays valid if another thread closes the descriptor.
#[derive(Clone)]
pub(super) struct Opened {
    /// The program's own open file description, with its position.
    pub real: Rc<File>,
    pub flags: c_int,
    /// The file on the simulated disk, if it is a regular file of the data directory.
    pub file: Option<Rc<OpenFile>>,
    /// The file on the disk of a container's layer, if its `open` could have changed it.
    pub in_layer: Option<Rc<OpenFile>>,
}

impl Opened {
    pub fn has(&self, flag: c_int) -> bool {
        self.flags & flag == flag
    }

    /// Takes in the flags of `pwritev2`, which count for one transfer.
    pub fn apply_transfer_flags(&mut self, flags: c_int) {
        for (flag, as_opened) in [
            (RWF_DSYNC, O_DSYNC),
            (RWF_SYNC, O_SYNC),
            (RWF_APPEND, O_APPEND),
        ] {
            self.flags |= if flags & flag == 0 { 0 } else { as_opened };
        }
        self.flags &= if flags & RWF_NOAPPEND == 0 {
            !0
        } else {
            !O_APPEND
        };
    }

    pub fn is_readable(&self) -> bool {
        matches!(self.flags & O_ACCMODE, O_RDONLY | O_RDWR)
    }

    pub fn is_writable(&self) -> bool {
        matches!(self.flags & O_ACCMODE, O_WRONLY | O_RDWR)
    }

    pub fn path(&self) -> PathBuf {
        own_path(&self.real)
    }

    pub fn file_len(&self) -> io::Result<u64> {
        Ok(self.real.metadata()?.len())
    }

    pub fn position(&self) -> io::Result<u64> {
        (&*self.real).stream_position()
    }

    pub fn set_position(&self, position: u64) -> io::Result<()> {
        (&*self.real).seek(SeekFrom::Start(position)).map(drop)
    }
}

impl Kernel<'_> {
    pub(super) fn data_file(&mut self, descriptor: u64) -> Option<Rc<DataFile>> {
        let open = self.process().files.get(&(descriptor as c_int));
        open.filter(|open| !open.is_in_layer).cloned()
    }

    pub(super) fn is_direct(&mut self, descriptor: u64) -> bool {
        self.data_file(descriptor)
            .is_some_and(|data| data.is_direct.get())
    }

    /// The tracer's path of what the current thread has open.
    pub(super) fn real_file(&self, descriptor: u64) -> PathBuf {
        self.tracee().caller().descriptor(descriptor)
    }

    /// As in Linux, a descriptor with `O_PATH` is as bad as a closed one.
    pub(super) fn opened(&mut self, descriptor: u64) -> Handled<Opened> {
        let data = self.data_file(descriptor);
        let real = match data.as_ref().and_then(|data| data.copy.borrow().upgrade()) {
            Some(real) => real,
            None => match self.thread().process.copy_descriptor(descriptor as c_int) {
                Err(Errno::BADF) => return Err(Errno::BADF.into()),
                real => Rc::new(File::from(real.map_err(io::Error::from)?)),
            },
        };
        let flags = rustix::fs::fcntl_getfl(&real).map_err(io::Error::from)?;
        let mut flags = flags.bits().cast_signed();
        require(flags & O_PATH == 0, Errno::BADF)?;
        if let Some(data) = &data {
            data.copy.replace(Rc::downgrade(&real));
            flags |= if data.is_direct.get() { O_DIRECT } else { 0 };
        }
        let file = data.map(|data| data.file.clone());
        let in_layer = self.layer_file(descriptor);
        Ok(Opened {
            real,
            flags,
            file,
            in_layer,
        })
    }

    /// The type of a descriptor's file, such as `S_IFREG`.
    pub(super) fn file_type(&mut self, descriptor: u64) -> Handled<mode_t> {
        Ok(match self.object(descriptor) {
            Some(object) => self.hardware.objects.mode(object),
            None => self.opened(descriptor)?.real.metadata()?.mode() & S_IFMT,
        })
    }

    /// A lock or a hint on a file of the host would be seen by the host, and by other runs.
    fn is_own_file(&mut self, descriptor: u64) -> Handled<bool> {
        let device = self.opened(descriptor)?.real.metadata()?.dev();
        Ok(self.system.sandbox.is_own_device(device))
    }

    pub(super) fn control_file(&mut self, call: Call) -> Handled {
        let [descriptor, command, ..] = call.args;
        match command as c_int {
            F_SETLK | F_SETLKW => self.lock(call, F_SETLK),
            F_OFD_SETLK | F_OFD_SETLKW => self.lock(call, F_OFD_SETLK),
            F_GETFL if self.is_direct(descriptor) => {
                Ok(State::Returns(self.opened(descriptor)?.flags.into()))
            }
            F_GETFL | F_ADD_SEALS | F_GET_SEALS => Ok(State::Continues),
            F_SETFL => self.set_file_flags(call),
            F_GET_RW_HINT | F_SET_RW_HINT if self.is_own_file(descriptor)? => Ok(State::Continues),
            command => {
                self.opened(descriptor)?;
                self.refuse(&format!("fcntl command {command} on a file"), Errno::INVAL)
            }
        }
    }

    fn set_file_flags(&mut self, Call { number, mut args }: Call) -> Handled {
        let (descriptor, is_direct) = (args[0], args[2] as c_int & O_DIRECT != 0);
        require(
            !is_direct || self.file_type(descriptor)? == S_IFREG,
            Errno::INVAL,
        )?;
        args[2] &= !(O_DIRECT as u64);
        self.real(number, args)?;
        if let Some(data) = self.data_file(descriptor) {
            data.is_direct.set(is_direct);
        }
        SUCCESS
    }

    pub(super) fn file_ioctl(&mut self, call: Call) -> Handled {
        let [descriptor, request, ..] = call.args;
        if [FIONREAD, FIONBIO].contains(&(request as _)) {
            return Ok(State::Continues);
        }
        self.opened(descriptor)?;
        // Programs ask any file whether it is a terminal, and try to clone it before they copy it.
        if (request >> 8) as u8 == b'T' || request as Ioctl == FICLONE {
            return Err(Errno::NOTTY.into());
        }
        self.refuse(&format!("ioctl {:#x}", request as u32), Errno::NOTTY)
    }

    /// `posix_fadvise`. Advice only affects speed, so it is checked and dropped.
    pub(super) fn advise(&mut self, call: Call) -> Handled {
        let [descriptor, _, len, advice, ..] = call.args;
        require(self.file_type(descriptor)? != S_IFIFO, Errno::SPIPE)?;
        let is_known = (POSIX_FADV_NORMAL..=POSIX_FADV_NOREUSE).contains(&(advice as c_int));
        require(is_known && len.cast_signed() >= 0, Errno::INVAL)?;
        SUCCESS
    }

    pub(super) fn read_ahead(&mut self, call: Call) -> Handled {
        let descriptor = call.args[0];
        require(self.opened(descriptor)?.is_readable(), Errno::BADF)?;
        require(self.file_type(descriptor)? == S_IFREG, Errno::INVAL)?;
        SUCCESS
    }

    pub(super) fn lock_file(&mut self, call: Call) -> Handled {
        self.lock(call, call.args[1] as c_int | LOCK_NB)
    }

    /// `at_once` is the form of the call's second argument that does not wait.
    fn lock(&mut self, Call { number, mut args }: Call, at_once: c_int) -> Handled {
        if !self.is_own_file(args[0])? {
            return SUCCESS;
        }
        let waits = std::mem::replace(&mut args[1], at_once as u64) as c_int != at_once;
        match self.real(number, args) {
            Err(super::CallError::Errno(Errno::AGAIN | Errno::ACCESS)) if waits => {
                self.wait(Wait::FileLock, None)
            }
            result => {
                self.system.wake_waiters(Wait::FileLock);
                result.and(SUCCESS)
            }
        }
    }
}
