//! Decodes the system calls that move bytes, and fetches the bytes that were written.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::{Path, PathBuf};

use afterimage_syscalls::Caller;
use libc::c_int;
use rustix::fs::{Mode, OFlags};

use super::calls::{Action, Decoder, Operation, refuse};
use super::contents::with_access;

/// The most bytes that Linux moves in one call.
const LEN_MAX: u64 = 0x7fff_f000;
const RWF_NOAPPEND: c_int = 0x20;

pub struct Write {
    /// `None`: the program's output.
    pub node: Option<u64>,
    pub path: PathBuf,
    pub offset: u64,
    pub len: u64,
    /// Those of `open`, with what `pwritev2` adds.
    pub flags: c_int,
    pub source: Source,
}

pub enum Source {
    /// Addresses and lengths. With `list`, they are an array of `iovec` at that address.
    Memory {
        parts: Vec<(u64, u64)>,
        list: Option<u64>,
    },
    /// Another descriptor. The length is the argument with this index.
    Descriptor { len_argument: usize, may_wait: bool },
}

/// How to make a write shorter.
pub struct Cut {
    /// The index of an argument, and its new value.
    pub argument: (usize, u64),
    /// An address, its new word, and the one to restore afterwards.
    pub word: Option<(u64, u64, u64)>,
}

impl Write {
    /// Whether the call may wait for another thread, which then must not wait for this one.
    pub fn may_wait(&self) -> bool {
        matches!(self.source, Source::Descriptor { may_wait: true, .. })
    }

    pub fn cut(&self, mut len: u64) -> Cut {
        let (argument, word) = match &self.source {
            Source::Descriptor { len_argument, .. } => ((*len_argument, len), None),
            Source::Memory { list: None, .. } => ((2, len), None),
            Source::Memory {
                parts,
                list: Some(list),
            } => {
                let mut last = 0;
                while parts[last].1 < len {
                    len -= parts[last].1;
                    last += 1;
                }
                let word = (list + 16 * last as u64 + 8, len, parts[last].1);
                ((2, last as u64 + 1), Some(word))
            }
        };
        Cut { argument, word }
    }

    /// `len` of its bytes after the first `skip`, once the call has written them.
    pub fn bytes(&self, caller: &Caller, mut skip: u64, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len as usize];
        let Source::Memory { parts, .. } = &self.source else {
            let file = with_access(&self.path, || File::open(&self.path))?;
            file.read_exact_at(&mut bytes, self.offset + skip)?;
            return Ok(bytes);
        };
        let mut rest = &mut bytes[..];
        for &(address, len) in parts {
            let skipped = skip.min(len);
            skip -= skipped;
            let (address, len) = (address + skipped, len - skipped);
            let (part, after) = rest.split_at_mut(rest.len().min(len as usize));
            let gone = || io::Error::other("its memory can't be read");
            caller.read(address, part).ok_or_else(gone)?;
            rest = after;
        }
        Ok(bytes)
    }
}

impl Decoder<'_> {
    pub fn transfer(&mut self, number: i64, args: [u64; 6]) -> Option<Action> {
        // Whether it writes and has a list of buffers, its offset, and its flags.
        let (writes, has_list, offset, flags) = match (number, args) {
            (libc::SYS_write, _) => (true, false, None, 0),
            (libc::SYS_writev, _) => (true, true, None, 0),
            (libc::SYS_pwrite64, _) => (true, false, Some(args[3]), 0),
            (libc::SYS_pwritev, _) => (true, true, Some(args[3]), 0),
            (libc::SYS_read, _) => (false, false, None, 0),
            (libc::SYS_readv, _) => (false, true, None, 0),
            (libc::SYS_pread64, _) => (false, false, Some(args[3]), 0),
            (libc::SYS_preadv, _) => (false, true, Some(args[3]), 0),
            (libc::SYS_pwritev2 | libc::SYS_preadv2, [_, _, _, offset, _, flags]) => {
                let offset = (offset != u64::MAX).then_some(offset);
                (number == libc::SYS_pwritev2, true, offset, flags as c_int)
            }
            (libc::SYS_copy_file_range | libc::SYS_splice, [from, at, to, to_at, len, _]) => {
                return self.copy(number, (from, at), (to, to_at), (4, len));
            }
            (libc::SYS_sendfile, [to, from, at, len, ..]) => {
                return self.copy(number, (from, at), (to, 0), (3, len));
            }
            _ => return None,
        };
        let [file, address, count, ..] = args;
        let mut write = self.access(file, writes, offset, flags)?;
        let parts = if has_list {
            let count = Some(count as usize).filter(|count| *count <= libc::UIO_MAXIOV as usize)?;
            let words = self.caller.words(address, 2 * count)?;
            words.chunks(2).map(|part| (part[0], part[1])).collect()
        } else {
            vec![(address, count)]
        };
        let len = parts.iter().fold(0, |sum, part| part.1.saturating_add(sum));
        write.len = Some(LEN_MAX.min(len)).filter(|len| *len > 0)?;
        let list = has_list.then_some(address);
        write.source = Source::Memory { parts, list };
        Some(Action::Run(if writes {
            Operation::Write(write)
        } else {
            let (node, offset, len) = (write.node?, write.offset, write.len);
            Operation::Read { node, offset, len }
        }))
    }

    /// Where a descriptor is read or written. The result has no bytes yet.
    fn access(
        &mut self,
        file: u64,
        writes: bool,
        offset: Option<u64>,
        extra: c_int,
    ) -> Option<Write> {
        let metadata = self.caller.metadata(file).filter(|of| of.is_file())?;
        let path = self.caller.descriptor(file);
        let node = if self.is_output(&metadata) {
            None
        } else {
            Some(self.mirror.node(&path, &metadata)?)
        };
        let opened = self.caller.opened(file)?;
        let mut flags = opened.flags;
        let wrong_mode = if writes {
            libc::O_RDONLY
        } else {
            libc::O_WRONLY
        };
        if flags & libc::O_ACCMODE == wrong_mode || offset.is_some_and(|at| (at as i64) < 0) {
            return None;
        }
        for (of_call, of_open) in [
            (libc::RWF_DSYNC, libc::O_DSYNC),
            (libc::RWF_SYNC, libc::O_SYNC),
            (libc::RWF_APPEND, libc::O_APPEND),
        ] {
            flags |= if extra & of_call != 0 { of_open } else { 0 };
        }
        let appends = writes && flags & libc::O_APPEND != 0 && extra & RWF_NOAPPEND == 0;
        Some(Write {
            node,
            path,
            offset: if appends {
                metadata.len()
            } else {
                offset.unwrap_or(opened.position)
            },
            len: 0,
            flags,
            source: Source::Memory {
                parts: Vec::new(),
                list: None,
            },
        })
    }

    /// Each descriptor comes with the address of its offset. Null means its own position.
    fn copy(
        &mut self,
        number: i64,
        (from, from_at): (u64, u64),
        (to, to_at): (u64, u64),
        (len_argument, len): (usize, u64),
    ) -> Option<Action> {
        let caller = self.caller;
        let offset = |at| {
            if at == 0 {
                Some(None)
            } else {
                caller.word(at).map(Some)
            }
        };
        let source = caller.metadata(from)?;
        let write = self.access(to, /* writes */ true, offset(to_at)?, 0);
        let is_from_inside = self
            .mirror
            .node(&caller.descriptor(from), &source)
            .is_some();
        let is_to_inside = write.as_ref().is_some_and(|write| write.node.is_some());
        // With FUSE, the directory is a filesystem of its own.
        if number == libc::SYS_copy_file_range && is_from_inside != is_to_inside {
            return refuse(libc::EXDEV);
        }
        let mut write = write?;
        write.len = len.min(LEN_MAX);
        // A full disk takes half of this length, so it must not exceed what is there to copy.
        // The files of `/proc` have bytes, but no length.
        if source.is_file() && (is_from_inside || source.len() > 0) {
            let position = offset(from_at)?.or_else(|| Some(caller.opened(from)?.position))?;
            write.len = write.len.min(source.len().saturating_sub(position));
        }
        if source.file_type().is_fifo() {
            let waiting = bytes_in_pipe(&caller.descriptor(from));
            write.len = write.len.min(waiting.unwrap_or(0).max(1));
        }
        let may_wait = !source.is_file();
        // Another print could empty the output before these bytes are read. Terminals refuse, too.
        if may_wait && write.node.is_none() {
            return refuse(libc::EINVAL);
        }
        write.source = Source::Descriptor {
            len_argument,
            may_wait,
        };
        Some(Action::Run(Operation::Write(write)))
    }
}

fn bytes_in_pipe(path: &Path) -> rustix::io::Result<u64> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::io::ioctl_fionread(rustix::fs::open(path, flags, Mode::empty())?)
}
