//! What happens around each file operation on a simulated disk: it is counted, may meet an armed
//! fault or power cut, is carried out, and is recorded.
//!
//! `process.rs` and `open_file.rs` call this. What an operation does is in `ops.rs` and
//! `name_ops.rs`. An operation is *fenced*, and fails, if its process is no longer running.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use super::error::DiskError;
use super::keep::OpId;
use super::state::State;
use super::trigger::can_be_short;
use super::{Capture, CrashPoint, FaultKind, OpKind, OpOutcome, OpRecord, SimFs};
use crate::rng::hash;

/// What a random number is used for. Numbers for different uses are independent.
#[derive(Clone, Copy)]
pub(super) enum Draw {
    List,
    Short,
    ShortLen,
    FailedWrite,
    Torn,
    Atomic,
    Garbage,
    LostSector,
    WrongPlace,
}

/// What an operation acts on: a name, or an open file.
#[derive(Clone, Copy)]
pub(super) enum On<'a> {
    /// A path relative to the root. It is empty for the root itself.
    Path(&'a str),
    File {
        inode: u64,
        opened_as: &'a str,
    },
}

/// An operation as the process asked for it.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub kind: OpKind,
    pub on: On<'a>,
    /// The new name of a rename or a link, or the second name of an exchange.
    pub to: Option<&'a str>,
    pub offset: u64,
    pub len: u64,
}

/// An operation that is being carried out, with the faults that it meets.
pub(super) struct Attempt {
    pub op: OpId,
    /// Its number among all operations, which seeds its random choices.
    number: u64,
    pub fault: Option<FaultKind>,
    /// The power is cut in the middle of the operation.
    pub torn: bool,
    /// The length that will be recorded. A read or write sets it to the bytes that it handled.
    pub len: u64,
    /// The fault, once it has had an effect.
    pub injected: Option<FaultKind>,
}

impl Attempt {
    pub fn inject(&mut self, fault: FaultKind) -> io::Error {
        self.injected = Some(fault);
        DiskError::Injected(fault).into()
    }
}

impl State {
    /// Carries out one operation. `epoch` identifies the calling process. `body` does the actual
    /// work, unless a fault or a power cut prevents it.
    pub fn operate<T>(
        &mut self,
        epoch: u64,
        call: Call<'_>,
        body: impl FnOnce(&mut State, &mut Attempt) -> io::Result<T>,
    ) -> io::Result<T> {
        if !self.is_live(epoch) {
            self.record(call, None, call.len, OpOutcome::Fenced);
            return Err(DiskError::Fenced.into());
        }
        // An armed power cut has fired at an earlier operation, and was not carried out yet.
        if self.power_lost {
            return Err(DiskError::PowerLost.into());
        }
        self.calls += 1;
        self.mutations += u32::from(call.kind.mutates());
        if self.capturing && call.kind.mutates() {
            self.capture(call);
        }
        let (crash, fault) = self.triggered(call);
        let fault = fault.or_else(|| self.short_by_chance(call));
        let mut attempt = Attempt {
            op: OpId {
                boot: self.boot,
                n: self.mutations,
            },
            number: self.calls,
            // The power is cut, so the caller never learns of an error.
            fault: fault.filter(|_| crash.is_none()),
            torn: crash == Some(CrashPoint::Mid),
            len: call.len,
            injected: None,
        };
        let runs_body = match crash {
            Some(CrashPoint::Before) => false,
            // An atomic operation has no middle: it is done or not done.
            Some(CrashPoint::Mid) if !can_tear(call.kind) => {
                self.draw(Draw::Atomic, &attempt, 0) & 1 == 1
            }
            _ => true,
        };
        let is_read_only =
            self.refuses_changes() && call.kind.mutates() && !self.exists_already(call);
        // Looked up first, because an unlink removes the name by which the file is found. For a
        // file that does not exist yet, `record` looks again.
        let file = if self.recording {
            self.file_of(call.on)
        } else {
            None
        };
        let result = match attempt.fault {
            _ if is_read_only => Err(DiskError::ReadOnly.into()),
            Some(FaultKind::Erofs) => {
                self.read_only = true;
                Err(attempt.inject(FaultKind::Erofs))
            }
            Some(FaultKind::EioDone) if call.kind.mutates() => {
                body(self, &mut attempt).and_then(|_| Err(attempt.inject(FaultKind::EioDone)))
            }
            Some(fault) if !body_handles(call.kind, fault) => Err(attempt.inject(fault)),
            _ if runs_body => body(self, &mut attempt),
            _ => Err(DiskError::PowerLost.into()),
        };
        if let Some(point) = crash {
            self.power_lost = true;
            self.record(call, file, attempt.len, OpOutcome::Crash(point));
            return Err(DiskError::PowerLost.into());
        }
        if is_read_only {
            self.count_refusal();
        } else if let Some(fault) = attempt.fault {
            self.is_journal_aborted |= self.aborts_journal(call.kind, fault);
        }
        let outcome = match (&result, attempt.injected) {
            (_, Some(fault)) => OpOutcome::Injected(fault),
            (Ok(_), None) => OpOutcome::Ok,
            (Err(error), None) => OpOutcome::Refused(error.kind()),
        };
        self.record(call, file, attempt.len, outcome);
        result
    }

    /// Whether the operation would create something that already exists. Even a read-only
    /// filesystem then reports "already exists".
    fn exists_already(&self, call: Call<'_>) -> bool {
        let creates = matches!(call.kind, OpKind::Create | OpKind::CreateDir);
        let exists = |path: &str| self.names.cache.find(path).is_ok();
        creates && matches!(call.on, On::Path(path) if exists(path))
    }

    /// The armed crash and the armed fault that fire at this operation.
    fn triggered(&mut self, call: Call<'_>) -> (Option<CrashPoint>, Option<FaultKind>) {
        if !self.armed.may_match(call.kind) {
            return (None, None);
        }
        // A pattern matches a rename or a link by its new name.
        let name = match call.to {
            Some(to) => to.to_owned(),
            None => self.name_of(call.on).into_owned(),
        };
        let crash = self.armed.crash(call.kind, &name);
        let fault = self.armed.fail(call.kind, &name, call.offset, call.len);
        (crash, fault)
    }

    /// Keeps a copy of the disk before this operation, so that a search can cut its power.
    fn capture(&mut self, call: Call<'_>) {
        let capture = Capture {
            disk: SimFs::of(self.fork()),
            kind: call.kind,
            path: self.name_of(call.on).into(),
            to: call.to.map(Arc::from),
            mark: self.mark,
        };
        self.captures.push(capture);
    }

    fn short_by_chance(&self, call: Call<'_>) -> Option<FaultKind> {
        if self.short_io.is_never() || !can_be_short(call.kind, call.offset, call.len) {
            return None;
        }
        let draw = hash(&[self.seed, Draw::Short as u64, self.calls]);
        self.short_io.holds(draw).then_some(FaultKind::Short)
    }

    pub fn name_of<'a>(&'a self, on: On<'a>) -> Cow<'a, str> {
        match on {
            On::Path("") => ".".into(),
            On::Path(path) => path.into(),
            On::File { inode, opened_as } => match self.inodes.get(&inode) {
                Some(file) => self.names.cache.path(&file.name).into(),
                None => opened_as.into(),
            },
        }
    }

    fn file_of(&self, on: On<'_>) -> Option<u64> {
        match on {
            On::File { inode, .. } => Some(inode),
            On::Path(path) => self.names.cache.find(path).ok()?.file(),
        }
    }

    fn record(&mut self, call: Call<'_>, file: Option<u64>, len: u64, outcome: OpOutcome) {
        if self.recording {
            let record = OpRecord {
                n: u64::from(self.mutations),
                kind: call.kind,
                path: self.name_of(call.on).into_owned(),
                to: call.to.map(str::to_owned),
                offset: call.offset,
                len,
                outcome,
                file: file.or_else(|| self.file_of(call.on)),
            };
            if let Some(callers) = &self.callers
                && call.kind.mutates()
            {
                callers.capture(&record);
            }
            self.records.push(record);
        }
    }

    /// A random number from the seed, the operation's number, `purpose` and `index`. No generator
    /// state is involved, so earlier draws do not change it.
    pub fn draw(&self, purpose: Draw, attempt: &Attempt, index: u64) -> u64 {
        hash(&[self.seed, purpose as u64, attempt.number, index])
    }
}

/// Whether the power can be cut in the middle of the operation.
fn can_tear(kind: OpKind) -> bool {
    matches!(
        kind,
        OpKind::Write | OpKind::Sync | OpKind::SyncDir | OpKind::SyncAll
    )
}

/// Whether the operation's body simulates this fault. Otherwise `operate` returns the error.
fn body_handles(kind: OpKind, fault: FaultKind) -> bool {
    match fault {
        FaultKind::Short | FaultKind::Lost | FaultKind::Misdirected => true,
        FaultKind::Eio => matches!(kind, OpKind::Write | OpKind::Sync),
        FaultKind::Enospc => kind == OpKind::Sync,
        // `operate` has separate cases for these.
        FaultKind::Erofs | FaultKind::EioDone => false,
    }
}
