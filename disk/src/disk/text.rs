//! Writes a file operation as a line of a trace.

use std::borrow::Cow;
use std::fmt::{self, Write};
use std::io::ErrorKind;

use super::{FaultKind, OpKind, OpOutcome, OpRecord};

/// The width of the first column, which has the kind of the operation.
pub const VERB: usize = 11;

impl OpRecord {
    /// Whether the operation belongs in a trace that omits reads: it may have changed something, or
    /// it met a fault or a crash. Neither a short read nor creating an existing directory counts.
    pub fn counts(&self) -> bool {
        let dir_existed = self.kind == OpKind::CreateDir
            && self.outcome == OpOutcome::Refused(ErrorKind::AlreadyExists);
        let may_change = self.kind.mutates() && !dir_existed;
        let is_normal = matches!(
            self.outcome,
            OpOutcome::Ok | OpOutcome::Refused(_) | OpOutcome::Injected(FaultKind::Short)
        );
        may_change || !is_normal
    }

    /// Writes a line such as `write      log @0+512`, with the outcome unless it is `Ok`. `shown`
    /// turns a file's path into the name that is printed.
    pub fn write(&self, out: &mut dyn Write, shown: fn(&str) -> Cow<'_, str>) -> fmt::Result {
        let name = shown(&self.path);
        let dir = if self.path.is_empty() {
            "."
        } else {
            &self.path
        };
        let (verb, offset, len) = (self.kind.as_str(), self.offset, self.len);
        match self.kind {
            OpKind::CreateUnnamed | OpKind::SyncAll => out.write_str(verb),
            OpKind::Read
            | OpKind::Write
            | OpKind::Allocate
            | OpKind::PunchHole
            | OpKind::ZeroRange
            | OpKind::Collapse
            | OpKind::Insert => write!(out, "{verb:<VERB$}{name} @{offset}+{len}"),
            OpKind::SetLen => write!(out, "{verb:<VERB$}{name} {len}"),
            OpKind::Rename | OpKind::Link | OpKind::Exchange => {
                let to = self.to.as_deref().map_or("?".into(), shown);
                write!(out, "{verb:<VERB$}{name} -> {to}")
            }
            // A directory's path is printed in full, without `shown`.
            OpKind::List | OpKind::CreateDir | OpKind::SyncDir | OpKind::RemoveDir => {
                write!(out, "{verb:<VERB$}{dir}")
            }
            OpKind::Open
            | OpKind::Create
            | OpKind::Len
            | OpKind::Sync
            | OpKind::Unlink
            | OpKind::Lock
            | OpKind::Symlink
            | OpKind::Fifo
            | OpKind::Socket => write!(out, "{verb:<VERB$}{name}"),
        }?;
        match self.outcome {
            OpOutcome::Ok => Ok(()),
            OpOutcome::Refused(kind) => write!(out, "  refused: {kind}"),
            OpOutcome::Injected(FaultKind::Short) => out.write_str("  short"),
            OpOutcome::Injected(fault) => write!(out, "  FAULT {fault}"),
            OpOutcome::Crash(point) => write!(out, "  CRASH {point}"),
            OpOutcome::Fenced => out.write_str("  fenced"),
        }
    }
}
