//! Takes a decoded operation through its two stops: the fault hook is asked before the call runs,
//! and the tree is changed once the call has succeeded.

use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

use afterimage_syscalls::Caller;

use super::calls::{Found, Name, Operation};
use super::contents::os_error;
use super::mirror::{Mirror, Output, owner_of};
use super::transfers::{Cut, Write};
use crate::capture::log::{WHOLE_WRITE, WriteInfo};
use crate::capture::tree::{Intent, NewAttributes, Result};
use crate::recording::By;

/// What becomes of a call, before it runs.
pub enum Start {
    /// Nothing more is to be done.
    Pass,
    /// It does not run, and has this result.
    Answer(i64),
    /// [`Mirror::complete`] wants its result.
    Run(Option<Cut>),
}

fn failure(errno: fuser::Errno) -> i64 {
    -i64::from(errno.code())
}

impl Name {
    fn key(&self) -> (u64, &OsStr) {
        (self.dir, &self.name)
    }
}

impl Operation {
    /// Whether the caller's stack is worth its cost. `chown` often changes nothing.
    pub fn wants_stack(&self, number: i64) -> bool {
        match self {
            Operation::Nothing | Operation::Map { .. } => false,
            Operation::Attributes { .. } => number != libc::SYS_fchown,
            _ => true,
        }
    }

    /// Whether stores to maps must be recorded first. `Some(true)`: not those to large maps.
    pub fn follows_stores(&self) -> Option<bool> {
        match self {
            Operation::Nothing | Operation::Map { .. } | Operation::Read { .. } => None,
            Operation::Write(write) => {
                Some(write.node.is_some() && write.flags & libc::O_DSYNC == 0)
            }
            _ => Some(false),
        }
    }

    /// `None`: the hook is not asked before the call.
    fn intent(&self) -> Option<Intent<'_>> {
        Some(match *self {
            Operation::Create(ref name, ref new) => Intent::Create(name.key(), new),
            Operation::CreateUnnamed { dir } => Intent::CreateUnnamed(dir),
            Operation::Link(node, ref name) => Intent::Link(node, name.key()),
            Operation::Rename(ref from, ref to, flags) => {
                Intent::Rename(from.key(), to.key(), flags)
            }
            Operation::Unlink(ref name) => Intent::Unlink(name.key()),
            Operation::RemoveDir(ref name) => Intent::RemoveDir(name.key()),
            Operation::Write(Write {
                node, offset, len, ..
            }) => Intent::Write {
                node: node?,
                offset,
                len,
                continues: false,
            },
            Operation::Read { node, offset, len } => Intent::Read { node, offset, len },
            Operation::SetLen(Found { node, .. }, len) => Intent::SetLen(node, len),
            Operation::Allocate {
                file: Found { node, .. },
                offset,
                len,
                mode,
            } => Intent::Allocate {
                node,
                offset,
                len,
                mode,
            },
            Operation::Sync { node, .. } => Intent::Sync(node),
            Operation::SyncRange { node, .. } => Intent::SyncRange(node),
            Operation::SyncAll(_) => Intent::SyncAll,
            Operation::Nothing
            | Operation::Attributes { .. }
            | Operation::SyncMaps(_)
            | Operation::Map { .. } => return None,
        })
    }
}

impl Mirror {
    pub fn start(&mut self, operation: &Operation) -> Start {
        let short = match operation.intent().map(|intent| self.tree.ask(intent)) {
            Some(Err(errno)) => return Start::Answer(failure(errno)),
            Some(Ok(short)) => short,
            None => None,
        };
        match *operation {
            Operation::Read { .. } => return Start::Pass,
            Operation::Write(ref write) => return Start::Run(short.map(|len| write.cut(len))),
            Operation::Sync { node, data_only } => {
                if self.tree.sync(node, data_only, None).is_err() {
                    self.tree.sync_dir(node);
                }
            }
            Operation::SyncAll(node) => self.tree.sync_all(node),
            Operation::Unlink(ref name) | Operation::Rename(_, ref name, _) => {
                // The program may have the file open. If it can't be followed, what is written to
                // it later is left out, which no crash state shows.
                if let Ok(node) = self.tree.lookup(name.dir, &name.name)
                    && self.tree.file_id(node).is_ok()
                    && let Err(error) = self.pin(node, &name.path)
                {
                    tracing::debug!(%error, path = ?name.path, "a deleted file is not followed");
                }
                return Start::Run(None);
            }
            _ => return Start::Run(None),
        }
        // The recorder's own directory need not be durable.
        if self.is_users {
            Start::Pass
        } else {
            Start::Answer(0)
        }
    }

    /// Records a call that has succeeded. Returns its result, which the fault hook may have changed.
    pub fn complete(&mut self, operation: Operation, caller: &Caller, result: u64) -> i64 {
        let synced = self
            .apply(operation, caller, result)
            .unwrap_or_else(|error| {
                self.fail(format!(
                    "a call of thread {} can't be recorded: {error}",
                    caller.thread
                ));
                Ok(())
            });
        synced.map_or_else(failure, |()| result as i64)
    }

    /// The inner error is that of a sync which is part of the call.
    fn apply(
        &mut self,
        operation: Operation,
        caller: &Caller,
        result: u64,
    ) -> io::Result<Result<()>> {
        let tree = &mut self.tree;
        match operation {
            Operation::Write(write) => return self.write(&write, caller, result),
            Operation::SyncMaps(maps) => {
                // Each map is synced by itself.
                let sync = |(node, range)| self.sync_part(node, /* data_only */ true, range);
                return Ok(maps.into_iter().try_for_each(sync));
            }
            Operation::SetLen(file, len) => {
                let change = NewAttributes {
                    len: Some(len),
                    ..NewAttributes::default()
                };
                tree.set_attributes(file.node, change).map_err(os_error)?;
                self.refresh_at(file.node, &file.path);
            }
            Operation::Allocate {
                file,
                offset,
                len,
                mode,
            } => {
                tree.allocate(file.node, offset, len, mode)
                    .map_err(os_error)?;
                self.refresh_at(file.node, &file.path);
            }
            Operation::SyncRange { node, offset, len } => {
                tree.sync_range(node, offset, len).map_err(os_error)?;
            }
            Operation::Attributes {
                file,
                follows,
                times,
            } => {
                let metadata = if follows {
                    file.path.metadata()?
                } else {
                    file.path.symlink_metadata()?
                };
                let change = NewAttributes {
                    mode: Some(metadata.mode()),
                    uid: Some(metadata.uid()),
                    gid: Some(metadata.gid()),
                    accessed: times.and(metadata.accessed().ok()),
                    modified: times.and(metadata.modified().ok()),
                    are_times_chosen: times == Some(true),
                    len: None,
                };
                tree.set_attributes(file.node, change).map_err(os_error)?;
            }
            Operation::Map { file, is_writable } => {
                let map = caller
                    .shared_maps(result, 1)
                    .and_then(|mut maps| maps.pop());
                let pin = self.pin(file.node, &file.path)?;
                pin.mapped_as = Some(map.ok_or_else(|| io::Error::other("its map is gone"))?.file);
                pin.is_writable |= is_writable;
            }
            Operation::CreateUnnamed { dir } => {
                let path = caller.descriptor(result);
                let metadata = path.metadata()?;
                let node = tree.create_unnamed(dir, metadata.mode(), owner_of(&metadata));
                self.add(&metadata, node);
                self.pin(node, &path)?;
            }
            operation => self.change_names(operation)?,
        }
        Ok(Ok(()))
    }

    fn change_names(&mut self, operation: Operation) -> io::Result<()> {
        let tree = &mut self.tree;
        let (changed, names) = match operation {
            Operation::Create(name, new) => {
                let metadata = name.path.symlink_metadata()?;
                let node = tree.create(
                    name.dir,
                    &name.name,
                    new,
                    metadata.mode(),
                    owner_of(&metadata),
                );
                let node = node.map_err(os_error)?;
                self.add(&metadata, node);
                self.refresh(node, &metadata);
                (Ok(()), vec![name])
            }
            Operation::Link(node, name) => (tree.link(node, name.dir, &name.name), vec![name]),
            Operation::Unlink(name) => (tree.unlink(name.dir, &name.name), vec![name]),
            Operation::RemoveDir(name) => (tree.remove_dir(name.dir, &name.name), vec![name]),
            // Two names of the same file stay as they are.
            Operation::Rename(from, to, flags)
                if tree.lookup(from.dir, &from.name) != tree.lookup(to.dir, &to.name) =>
            {
                (tree.rename(from.key(), to.key(), flags), vec![from, to])
            }
            _ => return Ok(()),
        };
        changed.map_err(os_error)?;
        for name in names {
            self.refresh_at(name.dir, name.path.parent().unwrap_or(&name.path));
        }
        Ok(())
    }

    fn write(&mut self, write: &Write, caller: &Caller, len: u64) -> io::Result<Result<()>> {
        if len == 0 {
            return Ok(Ok(()));
        }
        let Some(node) = write.node else {
            let bytes = write.bytes(caller, 0, len)?;
            if let Output::Recorded { file, show, .. } = &self.output {
                file.set_len(0)?;
                self.tree.log.print(&bytes);
                if let Some(show) = show {
                    show(&bytes);
                }
            }
            return Ok(Ok(()));
        };
        let is_direct = write.flags & libc::O_DIRECT != 0;
        for done in (0..len).step_by(WHOLE_WRITE) {
            let piece = write.bytes(caller, done, (len - done).min(WHOLE_WRITE as u64))?;
            let by = if is_direct { By::Direct } else { By::Call };
            let info = WriteInfo {
                by,
                continues: done > 0,
            };
            self.tree
                .write(node, write.offset + done, &piece, info)
                .map_err(os_error)?;
        }
        self.refresh_at(node, &write.path);
        if write.flags & libc::O_DSYNC == 0 {
            return Ok(Ok(()));
        }
        let data_only = write.flags & libc::O_SYNC != libc::O_SYNC;
        Ok(self.sync_part(node, data_only, write.offset..write.offset + len))
    }

    fn sync_part(&mut self, node: u64, data_only: bool, range: Range<u64>) -> Result<()> {
        self.tree.record_stats();
        self.tree.ask(Intent::Sync(node))?;
        self.tree.sync(node, data_only, Some(Vec::from([range])))
    }
}
