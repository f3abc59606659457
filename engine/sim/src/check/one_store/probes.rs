//! Checks the results of what a host does to a store besides its plan: reads, and opens of a copy of
//! the disk.

use std::fmt::Display;

use afterimage_engine::store::{Store, Ticket};
use afterimage_engine::{EntryId, Error, Index};
use afterimage_sim::report::Finding;
use afterimage_sim::trace::blame::Blame;
use afterimage_sim::trace::{Complaint, Contents};
use afterimage_sim::verdict::{Invariant, RuleId};

use super::Mirror;

pub(crate) enum Mismatch {
    /// A read has failed, which a fault may explain.
    Failed(Error),
    Wrong(String),
}

impl From<Error> for Mismatch {
    fn from(error: Error) -> Self {
        Mismatch::Failed(error)
    }
}

pub(crate) type Audited = Result<(), Mismatch>;

pub(crate) fn demand(holds: bool, otherwise: impl Display) -> Audited {
    if holds {
        Ok(())
    } else {
        Err(Mismatch::Wrong(otherwise.to_string()))
    }
}

/// A read of a running store may fail only after a fault, or at the damage of its disk.
pub(crate) fn check_read(
    result: Audited,
    is_damaged: bool,
    has_failed_operation: bool,
    has_unsynced: bool,
) -> Option<Finding> {
    let problem = match result.err()? {
        Mismatch::Wrong(problem) => problem,
        Mismatch::Failed(Error::Poisoned) if !has_unsynced => {
            "a read poisons the store, although all its records are durable".to_owned()
        }
        Mismatch::Failed(Error::Poisoned) if !is_damaged && !has_failed_operation => {
            "a read finds an unsynced record bad, and no file operation has failed".to_owned()
        }
        Mismatch::Failed(error) => match Blame::of(&error) {
            Blame::Fault => return None,
            Blame::Corruption if is_damaged => return None,
            _ => format!("a read fails: {error}"),
        },
    };
    Some(Finding::new(RuleId::StoreReads, problem))
}

/// `None` unless the read-back has ended with `Poisoned`. The entries before that must be right.
pub(crate) fn read_up_to_a_loss(
    read: &Result<Contents, Error>,
    mirror: &Mirror,
) -> Option<Audited> {
    let entries = match read {
        Ok(it) if it.unreadable == Some(Complaint::of(&Error::Poisoned)) => it.entries.as_slice(),
        Err(Error::Poisoned) => &[],
        _ => return None,
    };
    let is_wrong = |it: &&EntryId| mirror.log.get(&it.index) != Some(it);
    Some(Err(match entries.iter().find(is_wrong) {
        Some(it) => Mismatch::Wrong(format!("entry {} is wrong when it is read back", it.index)),
        None => Error::Poisoned.into(),
    }))
}

/// What has happened to a copy of an undamaged disk.
pub(crate) enum CopyFault {
    PowerCut,
    BadFile { name: String, what: &'static str },
}

/// A copy has no other fault, so nothing excuses an error.
pub(crate) fn check_trial(fault: CopyFault, result: Audited) -> Option<Finding> {
    let problem = match result.err()? {
        Mismatch::Failed(error) => error.to_string(),
        Mismatch::Wrong(problem) => problem,
    };
    let (rule, fault) = match fault {
        CopyFault::PowerCut => (RuleId::AlwaysRecoverable, "the power is cut now".to_owned()),
        CopyFault::BadFile { name, what } => (RuleId::BadFileReported, format!("{name} {what}")),
    };
    let detail = format!("on a copy of the disk, {fault}: {problem}");
    Some(Finding::new(rule, detail))
}

/// A member salvages a damaged directory, and so must never refuse one as corrupt.
pub(crate) fn check_failed_member_open(error: &Error) -> Option<Finding> {
    let detail = format!("a member refuses its directory: {error}");
    (Blame::of(error) == Blame::Corruption)
        .then(|| Finding::new(Invariant::RecoveryAvailable, detail))
}

/// The store must acknowledge the append. The checkers only compare what a store has with what it
/// acknowledged, so they would accept one that acknowledges nothing.
pub(crate) fn check_acknowledged(
    store: &Store,
    ticket: Ticket,
    index: Index,
) -> Result<(), Finding> {
    let (persisted, durable) = (store.persisted(), store.durable_index());
    if persisted == ticket && durable == index {
        return Ok(());
    }
    let what = format!(
        "the append of {index} came to its end, but batch {persisted} of {ticket} is persisted \
         and {durable} durable"
    );
    Err(Finding::new(Invariant::RecoveryAvailable, what))
}

/// On a disk without faults a store has no reason to fail.
pub(crate) fn failed_without_fault(what: &str, error: &Error) -> Finding {
    let detail = format!("{what} failed: {error}");
    Finding::new(Invariant::RecoveryAvailable, detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::log;

    #[test]
    fn a_read_may_poison_the_store_only_after_a_fault_beside_unsynced_records() {
        let is_excused = |is_damaged, has_failed_operation, has_unsynced| {
            let read = Err(Error::Poisoned.into());
            check_read(read, is_damaged, has_failed_operation, has_unsynced).is_none()
        };
        assert!(is_excused(false, true, true) && is_excused(true, false, true));
        assert!(!is_excused(false, false, true) && !is_excused(true, true, false));
    }

    #[test]
    fn a_lost_record_excuses_no_other_error_and_no_wrong_entry() {
        let mirror = Mirror::new(&log("1/1..3"));
        let judge = |entries, error: Error| {
            let unreadable = Some(Complaint::of(&error));
            let read = Contents {
                unreadable,
                ..log(entries)
            };
            read_up_to_a_loss(&Ok(read), &mirror)
        };
        let right = judge("1/1..2", Error::Poisoned);
        assert!(matches!(right, Some(Err(Mismatch::Failed(_)))));
        let forged = judge("1/1 1/2-forged", Error::Poisoned);
        assert!(matches!(forged, Some(Err(Mismatch::Wrong(_)))));
        assert!(judge("1/1..2", Error::Purged { first: Index(4) }).is_none());
    }
}
