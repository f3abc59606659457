//! Answers the requests that move bytes: reads, writes and copies.

use std::sync::Arc;

use fuser::{FileHandle, INodeNo, ReplyCopyFileRange, ReplyData, ReplyWrite, Request};

use super::inode::Inode;
use super::pieces::Piece;
use super::shared::{Shared, UNCACHED};
use super::trees::Trees;
use crate::capture::log::{Caller, WriteInfo};
use crate::capture::tree::{Intent, Result};
use crate::recording::By;

/// Where bytes are written to.
#[derive(Clone, Copy)]
pub struct Write {
    pub ino: INodeNo,
    pub handle: FileHandle,
    pub offset: u64,
    /// Those of `open`. `RWF_DSYNC` shows here, too, and `O_SYNC` includes `O_DSYNC`.
    pub flags: i32,
}

impl Write {
    /// Syncs the written bytes if the flags say so, for when FUSE sends no request for that.
    fn sync(self, trees: &mut Trees, len: u64) -> Result<u64> {
        if self.flags & libc::O_DSYNC != 0 && len > 0 {
            let data_only = self.flags & libc::O_SYNC != libc::O_SYNC;
            let range = self.offset..self.offset + len;
            trees.sync(self.ino, data_only, Some(Vec::from([range])))?;
        }
        Ok(len)
    }
}

fn answer(reply: ReplyWrite, written: Result<u64>) {
    match written {
        Ok(len) => reply.written(len as u32),
        Err(error) => reply.error(error),
    }
}

impl Shared {
    /// `is_call`: the request stands for a system call, which the fault hook may fail.
    pub fn read(
        self: &Arc<Self>,
        request: &Request,
        ino: INodeNo,
        (offset, len): (u64, u64),
        is_call: bool,
        reply: ReplyData,
    ) {
        let read = move |trees: &mut Trees| {
            let allowed = if is_call {
                let file = trees.at(ino);
                file.and_then(|(tree, node)| tree.ask(Intent::Read { node, offset, len }))
            } else {
                Ok(None)
            };
            match allowed.and_then(|_| trees.read(ino, offset, len)) {
                Ok(bytes) => reply.data(&bytes),
                Err(error) => reply.error(error),
            }
        };
        if is_call {
            return self.change(request, read);
        }
        read(&mut self.trees());
        self.done(request);
    }

    /// The kernel writes back a page of a memory map. The thread that changed it is not known.
    /// This bypasses `change`, because deferred requests wait for exactly these writes.
    pub fn write_back(&self, request: &Request, write: Write, bytes: &[u8], reply: ReplyWrite) {
        let mut trees = self.trees();
        trees.caller = Caller::default();
        let file = trees.at(write.ino);
        let written = file.and_then(|(tree, node)| tree.write_back(node, write.offset, bytes));
        answer(reply, written.map(|()| bytes.len() as u64));
        drop(trees);
        self.done(request);
    }

    pub fn write(
        self: &Arc<Self>,
        request: &Request,
        write: Write,
        bytes: &[u8],
        reply: ReplyWrite,
    ) {
        let (Write { ino, offset, .. }, len) = (write, bytes.len() as u64);
        if let Inode::Output(dir) = Inode::of(ino) {
            // The program's printed output. An event is recorded only when a line is complete.
            let caller = self.caller_if(bytes.contains(&b'\n'), request);
            return self.change_with(request, caller, bytes, move |trees, bytes| {
                answer(reply, trees.print(dir, bytes).map(|()| len));
            });
        }
        let is_cached = write.handle.0 & UNCACHED == 0;
        let is_direct = write.flags & libc::O_DIRECT != 0;
        // The kernel may split one system call into several requests. `continues` is true for all
        // but the first, so that the log can join them. They share the call stack of the first.
        let (stack, continues) = self.write_call(
            request,
            Piece {
                thread: request.pid(),
                ino,
                offset,
                len,
                flags: write.flags,
            },
        );
        let info = WriteInfo {
            by: if is_direct { By::Direct } else { By::Call },
            continues,
        };
        // The program's name if it lacks our `LD_PRELOAD` library: some of its syncs go unseen.
        let without_library = self.without_library(request);
        let (caller, thread) = (self.caller(request, stack), request.pid());
        let shared = (is_cached && write.flags & libc::O_DSYNC != 0).then(|| self.clone());
        self.change_with(request, caller, bytes, move |trees, bytes| {
            let written = trees.at(ino).and_then(|(tree, node)| {
                let short = tree.ask(Intent::Write {
                    node,
                    offset,
                    len,
                    continues,
                })?;
                let len = short.unwrap_or(len);
                tree.write(node, offset, &bytes[..len as usize], info)?;
                Ok(len)
            });
            if let (Some(shared), Ok(len)) = (shared, written) {
                shared
                    .sync_ranges
                    .wrote(thread, ino.0, offset..offset + len);
            }
            let sync = |len| {
                if is_cached {
                    Ok(len)
                } else {
                    write.sync(trees, len)
                }
            };
            answer(reply, written.and_then(sync));
            if let Some(name) = without_library {
                trees.note_without_library(ino, name);
            }
        });
    }

    pub fn copy(
        self: &Arc<Self>,
        request: &Request,
        (from, offset): (INodeNo, u64),
        write: Write,
        len: u64,
        reply: ReplyCopyFileRange,
    ) {
        // Older kernels take a byte count of only 32 bits. After a short copy, the caller asks again.
        let len = len.min(1 << 30);
        self.change(request, move |trees| {
            let nodes = trees.both(from, write.ino);
            let copied = nodes
                .and_then(|(tree, from, to)| tree.copy((from, offset), (to, write.offset), len));
            match copied.and_then(|len| write.sync(trees, len)) {
                Ok(len) => reply.copied(len),
                Err(error) => reply.error(error),
            }
        });
    }
}
