//! The FUSE request handlers (`fuser::Filesystem`), called when a program uses the mount.
//!
//! A request that records an event goes through [`Shared::change`]. That may defer its closure
//! until earlier writes to memory maps are recorded, so the closure owns its data and the reply.
//! Each handler must end with [`Shared::done`], which runs the deferred closures that are ready,
//! and waits for this thread's turn to serve. `change`, `change_with`, `sync` and `allocate` call
//! it themselves. `trees.at(ino)` gives an inode's recorded directory and its number there.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use fuser::{
    CopyFileRangeFlags, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem,
    Generation, INodeNo, InitFlags, IoctlFlags, KernelConfig, LockOwner, Mode, OpenFlags,
    RenameFlags, ReplyAttr, ReplyCopyFileRange, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyIoctl, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request,
    SecurityContext, SetAttr, TimeOrNow, Whence, WriteFlags, XattrFlags,
};

use super::inode::Inode;
use super::shared::{Shared, TTL, UNCACHED};
use super::transfers::Write;
use crate::capture::node::now;
use crate::capture::notes::Note;
use crate::capture::tree::{Intent, New, NewAttributes, Result};
use crate::recording::Owner;

pub struct Requests {
    pub shared: Arc<Shared>,
}

impl Requests {
    fn create_node(
        &self,
        request: &Request,
        (parent, name): (INodeNo, &OsStr),
        (new, mode): (New, Mode),
        owner: fuser::Owner,
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        self.shared.change(request, move |trees| {
            let created = trees.create(parent, &name, new, mode.bits().into(), owner_of(owner));
            reply_entry(reply, created);
        });
    }

    /// Adds `note` about an unsupported request to the recording. `answer` then sends the error.
    fn refuse(
        &self,
        request: &Request,
        ino: INodeNo,
        note: String,
        answer: impl FnOnce() + Send + 'static,
    ) {
        self.shared.change(request, move |trees| {
            trees.note(ino, note);
            answer();
        });
    }
}

fn reply_empty(reply: ReplyEmpty, result: Result<()>) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

fn reply_entry(reply: ReplyEntry, result: Result<FileAttr>) {
    match result {
        Ok(attributes) => reply.entry(&TTL, &attributes, Generation(0)),
        Err(error) => reply.error(error),
    }
}

fn reply_attributes(reply: ReplyAttr, result: Result<FileAttr>) {
    match result {
        Ok(attributes) => reply.attr(&TTL, &attributes),
        Err(error) => reply.error(error),
    }
}

fn owner_of(owner: fuser::Owner) -> Owner {
    Owner {
        uid: owner.uid,
        gid: owner.gid,
    }
}

fn time(time: Option<TimeOrNow>) -> Option<SystemTime> {
    time.map(|time| match time {
        TimeOrNow::SpecificTime(time) => time,
        TimeOrNow::Now => now(),
    })
}

impl Filesystem for Requests {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // The last flag lets `ioctl` reach directories. The others are for speed.
        let wanted = InitFlags::FUSE_PARALLEL_DIROPS
            | InitFlags::FUSE_CACHE_SYMLINKS
            | InitFlags::FUSE_NO_OPENDIR_SUPPORT
            | InitFlags::FUSE_HAS_IOCTL_DIR;
        let bypass = InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP;
        let offered = config.capabilities() & (wanted | bypass);
        (self.shared.can_bypass_cache).store(offered.contains(bypass), Ordering::Relaxed);
        config
            .add_capabilities(offered)
            .map_err(|_| io::ErrorKind::Unsupported)?;
        // With this default of fuser, the kernel ignores `O_DSYNC` for asynchronous direct writes.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        // The kernel must not hold back any write-back request: `order.rs` takes an empty queue to
        // mean that all were served. This call fails only for 0.
        let _ = config.set_max_background(u16::MAX);
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.shared.trees().lookup(parent, name) {
            Ok(Some(attributes)) => reply.entry(&TTL, &attributes, Generation(0)),
            Ok(None) => reply.entry(&TTL, &NO_FILE, Generation(0)),
            Err(error) => reply.error(error),
        }
        self.shared.done(request);
    }

    fn forget(&self, request: &Request, ino: INodeNo, lookups: u64) {
        self.shared.trees().forget(Inode::of(ino), lookups);
        self.shared.done(request);
    }

    fn getattr(&self, request: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply_attributes(reply, self.shared.trees().attributes(Inode::of(ino)));
        self.shared.done(request);
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let is_chosen = |time| matches!(time, Some(TimeOrNow::SpecificTime(_)));
        let are_times_chosen = is_chosen(changes.atime) || is_chosen(changes.mtime);
        let change = NewAttributes {
            mode: changes.mode.map(|mode| mode.bits().into()),
            uid: changes.uid,
            gid: changes.gid,
            accessed: time(changes.atime),
            modified: time(changes.mtime),
            are_times_chosen,
            len: changes.size,
        };
        // Many changes of the owner change nothing, as in each transaction of SQLite. So the costly
        // lookup of the caller (its process and stack) is skipped for them, and for times.
        let leaves_event = changes.mode.is_some() || changes.size.is_some();
        let caller = self.shared.caller_if(leaves_event, request);
        self.shared
            .change_with(request, caller, &[], move |trees, _| {
                reply_attributes(reply, trees.set_attributes(ino, change));
            });
    }

    fn readlink(&self, request: &Request, ino: INodeNo, reply: ReplyData) {
        match self
            .shared
            .trees()
            .at(ino)
            .and_then(|(tree, node)| tree.read_link(node))
        {
            Ok(target) => reply.data(target.as_bytes()),
            Err(error) => reply.error(error),
        }
        self.shared.done(request);
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        owner: fuser::Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let new = match kind {
            FileType::RegularFile => New::File,
            FileType::NamedPipe => New::Fifo,
            FileType::Socket => New::Socket,
            _ => {
                let answer = || reply.error(Errno::EPERM);
                return self.refuse(request, parent, Note::Device.to_string(), answer);
            }
        };
        self.create_node(request, (parent, name), (new, mode), owner, reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: fuser::Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.create_node(request, (parent, name), (New::Dir, mode), owner, reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: fuser::Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let Some(target) = target.to_str() else {
            let note = Note::TargetNotUtf8.to_string();
            return self.refuse(request, parent, note, || reply.error(Errno::EILSEQ));
        };
        let new = New::Symlink(target.to_owned());
        self.create_node(
            request,
            (parent, name),
            (new, Mode::from_bits_retain(0o777)),
            owner,
            reply,
        );
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.shared.change(request, move |trees| {
            let removed = trees.at(parent).and_then(|(tree, dir)| {
                tree.ask(Intent::Unlink((dir, &name)))?;
                tree.unlink(dir, &name)
            });
            reply_empty(reply, removed);
        });
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        if self.shared.keeper.is(request.pid()) {
            // Our own helper thread removes a discarded directory, to clear the kernel's cache.
            reply.ok();
            return self.shared.done(request);
        }
        let name = name.to_owned();
        self.shared.change(request, move |trees| {
            let removed = trees.at(parent).and_then(|(tree, dir)| {
                tree.ask(Intent::RemoveDir((dir, &name)))?;
                tree.remove_dir(dir, &name)
            });
            reply_empty(reply, removed);
        });
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<fuser::Owner>,
        reply: ReplyEmpty,
    ) {
        let (name, new_name) = (name.to_owned(), new_name.to_owned());
        self.shared.change(request, move |trees| {
            let dirs = trees.both(parent, new_parent);
            let renamed = dirs.and_then(|(tree, dir, new_dir)| {
                tree.ask(Intent::Rename((dir, &name), (new_dir, &new_name), flags))?;
                tree.rename((dir, &name), (new_dir, &new_name), flags)
            });
            reply_empty(reply, renamed);
        });
    }

    fn link(
        &self,
        request: &Request,
        ino: INodeNo,
        new_parent: INodeNo,
        new_name: &OsStr,
        reply: ReplyEntry,
    ) {
        let new_name = new_name.to_owned();
        self.shared.change(request, move |trees| {
            let nodes = trees.both(ino, new_parent);
            let linked = nodes.and_then(|(tree, node, dir)| {
                tree.ask(Intent::Link(node, (dir, &new_name)))?;
                tree.link(node, dir, &new_name)
            });
            let attributes = linked.and_then(|()| trees.count_lookup(Inode::of(ino)));
            reply_entry(reply, attributes);
        });
    }

    fn open(&self, request: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        self.shared.open(request, ino, flags, reply);
        self.shared.done(request);
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        flags: OpenFlags,
        _: bool,
        owner: fuser::Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let answer = self.shared.answer_created(request, parent, flags, reply);
        let name = name.to_owned();
        self.shared.change(request, move |trees| {
            let created = trees.create(
                parent,
                &name,
                New::File,
                mode.bits().into(),
                owner_of(owner),
            );
            answer(created.inspect(|file| trees.opened(Inode::of(file.ino))));
        });
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: Mode,
        _: Mode,
        flags: OpenFlags,
        _: bool,
        owner: fuser::Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let answer = self.shared.answer_created(request, parent, flags, reply);
        self.shared.change(request, move |trees| {
            let created = trees.create_unnamed(parent, mode.bits().into(), owner_of(owner));
            answer(created.inspect(|file| trees.opened(Inode::of(file.ino))));
        });
    }

    fn release(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        reply.ok();
        self.shared.release(ino, handle);
        self.shared.done(request);
    }

    fn read(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        // A request that fills the kernel's cache, as for a memory map, has no owner.
        let is_call = handle.0 & UNCACHED != 0 && owner.is_some();
        self.shared
            .read(request, ino, (offset, size.into()), is_call, reply);
    }

    fn write(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        bytes: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let write = Write {
            ino,
            handle,
            offset,
            flags: flags.0,
        };
        if write_flags.contains(WriteFlags::FUSE_WRITE_CACHE) {
            self.shared.write_back(request, write, bytes, reply);
        } else {
            self.shared.write(request, write, bytes, reply);
        }
    }

    fn fsync(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        data_only: bool,
        reply: ReplyEmpty,
    ) {
        self.shared
            .sync(request, ino, data_only, |synced| reply_empty(reply, synced));
    }

    fn fsyncdir(&self, request: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.shared.inspect_sync(request, ino);
        self.shared.change(request, move |trees| {
            // The entries of the recorded directories are durable from the start.
            if Inode::of(ino) == Inode::Root {
                return reply.ok();
            }
            let synced = trees.at(ino).and_then(|(tree, node)| {
                tree.ask(Intent::Sync(node))?;
                tree.sync_dir(node);
                Ok(())
            });
            reply_empty(reply, synced);
        });
    }

    fn opendir(&self, request: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        // The kernel remembers this answer, and opens directories without a request from then on.
        reply.error(Errno::ENOSYS);
        self.shared.done(request);
    }

    fn readdir(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let mut add = |position, ino, kind: FileType, name: &str| {
            reply.add(INodeNo(ino), position, kind, name)
        };
        match self.shared.trees().list(ino, offset, &mut add) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
        self.shared.done(request);
    }

    fn statfs(&self, request: &Request, _: INodeNo, reply: ReplyStatfs) {
        // 4 TiB, all of it free. A simulated full disk shows only in the calls that fail.
        reply.statfs(1 << 30, 1 << 30, 1 << 30, 1 << 30, 1 << 30, 4096, 255, 4096);
        self.shared.done(request);
    }

    fn fallocate(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        len: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        self.shared.change(request, move |trees| {
            reply_empty(reply, trees.allocate(ino, offset, len, mode.bits() as u32));
        });
    }

    fn lseek(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        whence: Whence,
        reply: ReplyLseek,
    ) {
        match self
            .shared
            .trees()
            .at(ino)
            .and_then(|(tree, node)| tree.seek(node, offset, whence))
        {
            Ok(found) => reply.offset(found),
            Err(error) => reply.error(error),
        }
        self.shared.done(request);
    }

    fn copy_file_range(
        &self,
        request: &Request,
        from: INodeNo,
        _: FileHandle,
        offset: u64,
        to: INodeNo,
        to_handle: FileHandle,
        to_offset: u64,
        len: u64,
        _: CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        let write = Write {
            ino: to,
            handle: to_handle,
            offset: to_offset,
            flags: to_handle.0 as i32,
        };
        self.shared.copy(request, (from, offset), write, len, reply);
    }

    fn setxattr(
        &self,
        request: &Request,
        ino: INodeNo,
        name: &OsStr,
        _: &[u8],
        _: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let note = format!("{} {}", Note::ExtendedAttribute, name.to_string_lossy());
        self.refuse(request, ino, note, || reply.error(Errno::EOPNOTSUPP));
    }

    fn getxattr(&self, request: &Request, _: INodeNo, _: &OsStr, _: u32, reply: ReplyXattr) {
        // No attribute was ever set. The kernel remembers this answer, and does not ask any more
        // before each write.
        reply.error(Errno::ENOSYS);
        self.shared.done(request);
    }

    fn listxattr(&self, request: &Request, _: INodeNo, _: u32, reply: ReplyXattr) {
        reply.error(Errno::ENOSYS);
        self.shared.done(request);
    }

    fn ioctl(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        code: u32,
        data: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        self.shared.ioctl(request, ino, code, data, reply);
    }
}

/// The reply for a name that does not exist. Inode 0 lets the kernel cache that fact.
const NO_FILE: FileAttr = FileAttr {
    ino: INodeNo(0),
    size: 0,
    blocks: 0,
    atime: SystemTime::UNIX_EPOCH,
    mtime: SystemTime::UNIX_EPOCH,
    ctime: SystemTime::UNIX_EPOCH,
    crtime: SystemTime::UNIX_EPOCH,
    kind: FileType::RegularFile,
    perm: 0,
    nlink: 0,
    uid: 0,
    gid: 0,
    rdev: 0,
    blksize: 0,
    flags: 0,
};
