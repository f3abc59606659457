//! Asks the fault hook about a call, before the back end lets it take effect.

use std::collections::BTreeSet;
use std::ffi::OsStr;

use fuser::{Errno, RenameFlags};
use rustix::fs::FallocateFlags;

use super::{New, Result, Tree};
use crate::capture::node::Kind;
use crate::capture::{CallKind, Decision, FaultHook, FileCall, space};
use crate::recording::{FileId, Op};

/// A directory's node, and a name in it.
pub type Name<'a> = (u64, &'a OsStr);

/// What a program is about to do.
#[derive(Debug, Clone, Copy)]
pub enum Intent<'a> {
    Create(Name<'a>, &'a New),
    /// In this directory.
    CreateUnnamed(u64),
    Link(u64, Name<'a>),
    Rename(Name<'a>, Name<'a>, RenameFlags),
    Unlink(Name<'a>),
    RemoveDir(Name<'a>),
    Write {
        node: u64,
        offset: u64,
        len: u64,
        continues: bool,
    },
    Read {
        node: u64,
        offset: u64,
        len: u64,
    },
    SetLen(u64, u64),
    Allocate {
        node: u64,
        offset: u64,
        len: u64,
        mode: u32,
    },
    /// Of a file or a directory.
    Sync(u64),
    SyncRange(u64),
    SyncAll,
}

/// The hook, and what it has decided.
#[derive(Default)]
pub struct Faults {
    hook: Option<FaultHook>,
    pub with_reads: bool,
    /// The hook has killed the program. Its other processes can change nothing while they die.
    pub is_killed: bool,
    /// The files of which a sync has failed.
    pub failed_syncs: BTreeSet<FileId>,
}

impl Faults {
    pub fn has_hook(&self) -> bool {
        self.hook.is_some()
    }
}

impl std::fmt::Debug for Faults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Faults").finish_non_exhaustive()
    }
}

impl Tree {
    /// `with_reads`: the hook is also asked about reads, which makes them slower.
    pub fn set_hook(&mut self, hook: FaultHook, with_reads: bool) {
        self.faults.hook = Some(hook);
        self.faults.with_reads = with_reads;
        // Files that the tree began with were not written through it.
        for (&ino, node) in &self.nodes {
            if let Kind::File(file) = &node.kind
                && !node.names.is_empty()
            {
                let mut end = 0;
                while let Some(start) = file.content.next_data(end) {
                    end = file.content.next_hole(start);
                    self.space.take(ino, start, end - start);
                }
            }
        }
    }

    /// An error is the call's result. `Some`: a write must be cut to this many bytes.
    pub fn ask(&mut self, intent: Intent<'_>) -> Result<Option<u64>> {
        if self.faults.is_killed {
            return Err(Errno::EIO);
        }
        let is_wanted = self.faults.with_reads || !matches!(intent, Intent::Read { .. });
        let call = (self.faults.hook.is_some() && is_wanted).then(|| self.describe(intent));
        let (Some(Some(call)), Some(hook)) = (call, &mut self.faults.hook) else {
            return Ok(None);
        };
        let decision = hook(&call);
        if decision != Decision::Proceed {
            tracing::debug!(call.number, call.what, ?decision, "fault");
        }
        match decision {
            Decision::Short(len) if call.kind == CallKind::Write && len < call.len => {
                Ok(Some(len.max(1)))
            }
            Decision::Proceed | Decision::Short(_) => Ok(None),
            Decision::Fail(errno) => {
                if let Intent::Sync(node) = intent
                    && let Ok(file) = self.file_id(node)
                {
                    self.log.push(Op::SyncFailed { file });
                    self.faults.failed_syncs.insert(file);
                }
                Err(Errno::from_i32(errno))
            }
            Decision::Kill => {
                self.faults.is_killed = true;
                // At once, so that the caller never sees the error.
                if let Some(thread) = rustix::process::Pid::from_raw(self.log.caller.thread as i32)
                {
                    let _ = rustix::process::kill_process(thread, rustix::process::Signal::KILL);
                }
                Err(Errno::EIO)
            }
        }
    }

    /// `None`: the call is going to fail, or to leave no operation.
    fn describe(&self, intent: Intent<'_>) -> Option<FileCall> {
        let (kind, path, what) = match intent {
            Intent::Create(..) | Intent::CreateUnnamed(_) | Intent::Link(..) => {
                self.describe_new_name(intent)?
            }
            Intent::Rename(from, to, flags) => self.describe_rename(from, to, flags)?,
            Intent::Unlink(name) | Intent::RemoveDir(name) => {
                let (kind, verb) = match (intent, self.dir(self.lookup(name.0, name.1).ok()?)) {
                    (Intent::Unlink(_), Err(_)) => (CallKind::Unlink, "delete"),
                    (Intent::RemoveDir(_), Ok(dir)) if dir.is_empty() => {
                        (CallKind::RemoveDir, "remove directory")
                    }
                    _ => return None,
                };
                let path = self.path_of(name)?;
                (kind, path.clone(), format!("{verb} {path}"))
            }
            Intent::SyncAll => (CallKind::SyncAll, String::new(), "sync all files".into()),
            _ => self.describe_access(intent)?,
        };
        let (mut offset, mut len, mut new_blocks) = (0, 0, Vec::new());
        match intent {
            Intent::Write {
                node,
                offset: at,
                len: bytes,
                ..
            }
            | Intent::Allocate {
                node,
                offset: at,
                len: bytes,
                ..
            }
            | Intent::Read {
                node,
                offset: at,
                len: bytes,
            } => {
                (offset, len) = (at, bytes);
                if takes_blocks(intent) {
                    new_blocks = self.space.missing(node, offset, len);
                }
            }
            Intent::SetLen(_, new_len) => len = new_len,
            _ => (),
        }
        let continues = matches!(intent, Intent::Write { continues, .. } if continues);
        Some(FileCall {
            kind,
            path,
            what,
            number: self.log.operations() + u32::from(!continues),
            event: self.log.events.len(),
            continues,
            stack: self.log.caller.stack,
            site: self.log.caller.site,
            offset,
            len,
            blocks_used: self.space.used(),
            blocks_added: space::count(&new_blocks) + u64::from(kind == CallKind::CreateDir),
            appends_within_block: new_blocks.is_empty() && self.ends_in_last_block(intent),
            new_blocks,
        })
    }

    /// Whether a write extends its file to a place behind which no block is reserved.
    fn ends_in_last_block(&self, intent: Intent<'_>) -> bool {
        let Intent::Write {
            node, offset, len, ..
        } = intent
        else {
            return false;
        };
        let end = offset.saturating_add(len);
        // The kernel splits a write at the end of a block, so more of it may follow there.
        !end.is_multiple_of(space::BLOCK)
            && self.content(node).is_ok_and(|content| content.len() < end)
            && !self.space.missing(node, end, space::BLOCK).is_empty()
    }

    fn describe_new_name(&self, intent: Intent<'_>) -> Option<(CallKind, String, String)> {
        let (kind, name, verb) = match intent {
            Intent::Create(name, New::Dir) => {
                (CallKind::CreateDir, name, "create directory".into())
            }
            Intent::Create(name, New::Symlink(_)) => {
                (CallKind::Symlink, name, "create link".into())
            }
            Intent::Create(name, New::Socket) => (CallKind::Create, name, "create socket".into()),
            Intent::Create(name, _) => (CallKind::Create, name, "create".into()),
            Intent::Link(node, name) => {
                self.file_id(node).ok()?;
                let from = self.path(node);
                let verb = from.map_or("link".into(), |from| format!("link {from} ->"));
                (CallKind::Link, name, verb)
            }
            Intent::CreateUnnamed(dir) => {
                let path = self.shown(dir);
                let what = format!("create a file without a name in {path}");
                return Some((CallKind::Create, path, what));
            }
            _ => return None,
        };
        let is_free = self.lookup(name.0, name.1) == Err(Errno::ENOENT);
        let path = self.path_of(name).filter(|_| is_free)?;
        Some((kind, path.clone(), format!("{verb} {path}")))
    }

    fn describe_rename(
        &self,
        from: Name<'_>,
        to: Name<'_>,
        flags: RenameFlags,
    ) -> Option<(CallKind, String, String)> {
        let source = self.lookup(from.0, from.1).ok()?;
        let exchanges = flags.contains(RenameFlags::RENAME_EXCHANGE);
        let renames = match self.lookup(to.0, to.1) {
            Ok(target) if target == source => false,
            Ok(_) if flags.contains(RenameFlags::RENAME_NOREPLACE) => false,
            Ok(_) if exchanges => true,
            Ok(target) => match self.dir(target) {
                Ok(dir) => dir.is_empty() && self.dir(source).is_ok(),
                Err(_) => self.dir(source).is_err(),
            },
            Err(error) => error == Errno::ENOENT && !exchanges,
        };
        let (from, to) = (self.path_of(from)?, self.path_of(to)?);
        let arrow = if exchanges { "<->" } else { "->" };
        let what = format!("rename {from} {arrow} {to}");
        renames.then_some((CallKind::Rename, from, what))
    }

    fn describe_access(&self, intent: Intent<'_>) -> Option<(CallKind, String, String)> {
        let len_of = |node| self.content(node).ok().map(|content| content.len());
        let (kind, node) = match intent {
            Intent::Write { node, len: 1.., .. } => (CallKind::Write, node),
            Intent::Read {
                node,
                offset,
                len: 1..,
            } if offset < len_of(node)? => (CallKind::Read, node),
            Intent::SetLen(node, len) if len != len_of(node)? => (CallKind::SetLen, node),
            Intent::Allocate { node, .. } => (CallKind::Allocate, node),
            Intent::Sync(node) if self.dir(node).is_ok() => {
                self.path(node)?;
                (CallKind::SyncDir, node)
            }
            Intent::Sync(node) => (CallKind::Sync, node),
            Intent::SyncRange(node) => (CallKind::SyncRange, node),
            _ => return None,
        };
        if kind != CallKind::SyncDir {
            self.file_id(node).ok()?;
        }
        let path = self.shown(node);
        let what = match intent {
            Intent::SetLen(_, len) => format!("set the length of {path} to {len}"),
            Intent::Allocate { .. } => format!("allocate space in {path}"),
            Intent::SyncRange(_) => format!("begin to write {path} back"),
            Intent::Sync(_) => format!("sync {path}"),
            _ => format!("{} {path}", kind.name()),
        };
        Some((kind, path, what))
    }

    fn path_of(&self, (parent, name): Name<'_>) -> Option<String> {
        self.path_in(parent, name.to_str()?).ok()
    }

    /// The node's path, or the last one that it had.
    fn shown(&self, node: u64) -> String {
        let last = || self.node(node).ok()?.last_path.clone();
        match self.path(node).or_else(last) {
            Some(path) if path.is_empty() => ".".into(),
            Some(path) => path,
            None => "a file without a name".into(),
        }
    }
}

fn takes_blocks(intent: Intent<'_>) -> bool {
    let takes_none =
        FallocateFlags::PUNCH_HOLE | FallocateFlags::COLLAPSE_RANGE | FallocateFlags::INSERT_RANGE;
    match intent {
        Intent::Allocate { mode, .. } => mode & takes_none.bits() == 0,
        _ => matches!(intent, Intent::Write { .. }),
    }
}
