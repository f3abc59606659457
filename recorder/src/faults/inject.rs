//! Decides, call by call, what a fault does to a running program.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use afterimage_disk::disk::{FailedSync, Profile};

use super::target::{Effect, Target, can_fail, is_sync, site_of};
use crate::capture::{BLOCK, CallKind, Decision, FileCall};
use crate::sys::now;

/// A program may wait until somebody makes room, and that is no hang. So a full disk gets space
/// again once a call has been retried for this long, each time after a pause. A busy loop gets none.
const WAIT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(1);

pub(super) struct Injector {
    target: Target,
    profile: Profile,
    /// Kill the program at the target, to see what fails without the fault.
    kills: bool,
    /// Kill the program at its first call after the fault, as if it stopped at the error.
    stops: bool,
    seen: u64,
    disk: Disk,
    /// A file, and the offset at which its last block is taken to end. A real log ends anywhere in
    /// its block, so any append may be the one that needs a new block.
    block_end: Option<(String, u64)>,
    /// The first call that went wrong, and how.
    pub struck: Option<(FileCall, Decision)>,
    /// How many calls went wrong.
    pub failed_calls: u64,
    /// For each path, the number of events before the last write to it that went wrong.
    pub failed_writes: BTreeMap<String, usize>,
    pub has_waited_for_space: bool,
    /// By site and offset: since when a call is retried with pauses, and when it was last refused.
    refused: BTreeMap<(CallKind, Option<u64>, u64), (Instant, Instant)>,
}

#[derive(Clone, Copy)]
enum Disk {
    Healthy,
    /// It holds this many blocks.
    Limited(u64),
    ReadOnly,
}

impl Injector {
    pub fn new(target: Target, profile: Profile) -> Self {
        Injector {
            target,
            profile,
            kills: false,
            stops: false,
            seen: 0,
            disk: Disk::Healthy,
            block_end: None,
            struck: None,
            failed_calls: 0,
            failed_writes: BTreeMap::new(),
            has_waited_for_space: false,
            refused: BTreeMap::new(),
        }
    }

    pub fn killing(self) -> Self {
        Injector {
            kills: true,
            ..self
        }
    }

    pub fn stopping(self) -> Self {
        Injector {
            stops: true,
            ..self
        }
    }

    pub fn decide(&mut self, call: &FileCall) -> Decision {
        if !can_fail(call.kind) {
            return Decision::Proceed;
        }
        if self.stops && self.struck.is_some() {
            return Decision::Kill;
        }
        let decision = if self.is_target(call) {
            self.strike(call)
        } else {
            self.on_disk(call)
        };
        if !matches!(decision, Decision::Proceed) {
            self.failed_calls += 1;
            if call.kind == CallKind::Write {
                self.failed_writes.insert(call.path.clone(), call.event);
            }
            self.struck.get_or_insert_with(|| (call.clone(), decision));
        }
        decision
    }

    fn is_target(&mut self, call: &FileCall) -> bool {
        let Target {
            kind, site, nth, ..
        } = self.target;
        let counts = !call.continues && call.kind == kind;
        if !counts || site.is_some() && site != site_of(call) {
            return false;
        }
        self.seen += 1;
        self.seen == nth
    }

    fn strike(&mut self, call: &FileCall) -> Decision {
        match self.target.effect {
            _ if self.kills => Decision::Kill,
            Effect::Full => {
                self.disk = Disk::Limited(call.blocks_used + call.blocks_added / 2);
                if call.appends_within_block {
                    // Aligned records never cross the end of a block, so their writes are not short.
                    let is_aligned =
                        BLOCK.is_multiple_of(call.len) && call.offset.is_multiple_of(call.len);
                    let fitting = if is_aligned { 0 } else { call.len / 2 };
                    self.block_end = Some((call.path.clone(), call.offset + fitting));
                }
                self.on_disk(call)
            }
            Effect::Eio => {
                if is_sync(call.kind) && self.profile.failed_sync() == FailedSync::AbortsJournal {
                    self.disk = Disk::ReadOnly;
                }
                Decision::Fail(libc::EIO)
            }
        }
    }

    fn on_disk(&mut self, call: &FileCall) -> Decision {
        let free = match self.disk {
            Disk::ReadOnly if call.kind != CallKind::Read => return Decision::Fail(libc::EROFS),
            Disk::Healthy | Disk::ReadOnly => return Decision::Proceed,
            Disk::Limited(blocks) => blocks.saturating_sub(call.blocks_used),
        };
        let before_block_end = self.bytes_before_block_end(call);
        if call.blocks_added + u64::from(before_block_end.is_some()) <= free {
            if let (Some(_), Disk::Limited(blocks)) = (before_block_end, self.disk) {
                (self.disk, self.block_end) = (Disk::Limited(blocks - 1), None);
            }
            return Decision::Proceed;
        }
        if call.kind == CallKind::Write
            && let bytes @ 1.. = before_block_end
                .unwrap_or(u64::MAX)
                .min(call.bytes_within(free))
        {
            return Decision::Short(bytes);
        }
        if self.is_waiting(call) {
            (self.disk, self.has_waited_for_space) = (Disk::Healthy, true);
            return Decision::Proceed;
        }
        Decision::Fail(libc::ENOSPC)
    }

    /// `None` unless the call writes beyond `block_end`.
    fn bytes_before_block_end(&mut self, call: &FileCall) -> Option<u64> {
        let (_, end) = self
            .block_end
            .as_ref()
            .filter(|(path, _)| *path == call.path)?;
        match call.kind {
            CallKind::Write if call.offset + call.len > *end => {
                Some(end.saturating_sub(call.offset))
            }
            CallKind::Rename | CallKind::Unlink => {
                self.block_end = None;
                None
            }
            _ => None,
        }
    }

    fn is_waiting(&mut self, call: &FileCall) -> bool {
        let (key, time) = ((call.kind, call.site, call.offset), now());
        let since = match self.refused.get(&key) {
            Some((since, last)) if time - *last >= PAUSE => *since,
            _ => time,
        };
        self.refused.insert(key, (since, time));
        time - since >= WAIT
    }
}
