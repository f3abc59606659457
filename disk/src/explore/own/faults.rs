//! The I/O faults that `Explore::io_faults` injects into a process, and their text form.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::disk::{FailTrigger, FaultKind, OpKind, OpRecord, Pattern, SimFs, can_be_short};

/// A disk that stays full refuses this many writes. It has a limit so that a store that waits for
/// space comes to an end.
const FULL_WRITES: u64 = 16;
/// The same for a filesystem that a failed sync has made read-only, and a store that retries.
const READ_ONLY_CALLS: u32 = 64;

/// Makes the operations `first..=last` of one kind fail. Each process counts from 1. As in
/// [`FailTrigger`], `Short` counts only the operations that can be short.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fault {
    kind: FaultKind,
    op: OpKind,
    first: u64,
    last: u64,
}

impl Fault {
    fn once(kind: FaultKind, op: OpKind, nth: u64) -> Self {
        Fault {
            kind,
            op,
            first: nth,
            last: nth,
        }
    }

    pub fn arm(&self, disk: &SimFs) {
        disk.limit_refusals(READ_ONLY_CALLS);
        for nth in self.first..=self.last {
            disk.arm_fail(FailTrigger {
                pattern: Pattern {
                    kind: Some(self.op),
                    ..Pattern::any()
                },
                nth,
                fault: self.kind,
            });
        }
    }
}

/// Each way in which one of these operations may go wrong, as its index and the faults to arm for it.
pub(super) fn by_operation(ops: &[OpRecord]) -> Vec<(usize, Vec<Fault>)> {
    let mut all = Vec::new();
    let mut counts: BTreeMap<OpKind, u64> = BTreeMap::new();
    let mut shortened = 0;
    for (at, op) in ops.iter().enumerate() {
        let mut add = |faults| all.push((at, faults));
        let count = counts.entry(op.kind).or_default();
        *count += 1;
        let nth = *count;
        let once = |kind| Fault::once(kind, op.kind, nth);
        add(vec![once(FaultKind::Eio)]);
        if op.kind.mutates() {
            add(vec![once(FaultKind::EioDone)]);
        }
        if op.kind.mutates() && !matches!(op.kind, OpKind::Unlink | OpKind::RemoveDir) {
            add(vec![once(FaultKind::Enospc)]);
        }
        if op.kind != OpKind::Write {
            continue;
        }
        let last = nth + FULL_WRITES - 1;
        add(vec![Fault {
            last,
            ..once(FaultKind::Enospc)
        }]);
        if can_be_short(op.kind, op.offset, op.len) {
            shortened += 1;
            let short = Fault::once(FaultKind::Short, op.kind, shortened);
            add(vec![short]);
            // The disk fills up in the middle of the write.
            let rest = Fault::once(FaultKind::Enospc, op.kind, nth + 1);
            add(vec![short, rest]);
        }
    }
    all
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}{}", self.kind, self.op, self.first)?;
        if self.last > self.first {
            write!(f, "-{}", self.last)?;
        }
        Ok(())
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || format!("{text:?} is not a fault such as `eio@sync2` or `enospc@write3-18`");
        let (kind, target) = text.split_once('@').ok_or_else(bad)?;
        let digits = target.find(|c: char| c.is_ascii_digit()).ok_or_else(bad)?;
        let (op, range) = target.split_at(digits);
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let number = |text: &str| text.parse::<u64>().map_err(|_| bad());
        let (first, last) = (number(first)?, number(last)?);
        if first == 0 || last < first || last - first >= FULL_WRITES {
            return Err(bad());
        }
        Ok(Fault {
            kind: kind.parse()?,
            op: op.parse()?,
            first,
            last,
        })
    }
}
