//! Remembers which membership is in effect at which point of the log: see `change.rs`.

use std::collections::BTreeMap;

use crate::entry::{Entry, EntryKind};
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::membership::{Membership, decode_membership};

/// The memberships of the snapshot and the log, keyed by the index at which each takes effect. A
/// membership is in effect as soon as it is in the log, committed or not, until it is truncated
/// (Raft thesis, 4.1).
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Members {
    /// Never empty. The first one is the snapshot's, or at index 0 the one that the member was
    /// configured with.
    by_index: BTreeMap<Index, Membership>,
    /// Memberships after this index are not in effect yet. Only a planted bug sets this.
    in_effect_upto: Option<Index>,
}

impl Members {
    pub(super) fn new(base: Index, membership: Membership) -> Self {
        Members {
            by_index: BTreeMap::from([(base, membership)]),
            in_effect_upto: None,
        }
    }

    /// The membership in effect: the newest one, whether committed or not.
    pub(super) fn current(&self) -> &Membership {
        self.in_effect().1
    }

    /// Like `current`, with the index at which it took effect.
    pub(super) fn in_effect(&self) -> (Index, &Membership) {
        let upto = self.in_effect_upto.unwrap_or(Index(u64::MAX));
        let newest = self.by_index.range(..=upto).next_back();
        let (&index, membership) = newest.unwrap_or_else(|| self.last());
        (index, membership)
    }

    /// For a planted bug: memberships after `index` are not in effect yet.
    pub(super) fn delay_after(&mut self, index: Index) {
        self.in_effect_upto = Some(index);
    }

    /// The index of the newest membership. Once this index is committed, the change is done.
    pub(super) fn changed_at(&self) -> Index {
        *self.last().0
    }

    /// The membership before the current one, unless it was forgotten.
    pub(super) fn previous(&self) -> Option<&Membership> {
        self.by_index.values().nth_back(1)
    }

    /// Those of the snapshot and the log.
    pub(super) fn all(&self) -> impl Iterator<Item = &Membership> {
        self.by_index.values()
    }

    /// The membership in effect at `index`. Panics if that one was forgotten after a snapshot.
    pub(super) fn at(&self, index: Index) -> &Membership {
        let upto = self.by_index.range(..=index).next_back();
        upto.expect("a later snapshot has replaced it").1
    }

    /// The snapshot's, or else the configured one.
    pub(super) fn oldest(&self) -> &Membership {
        self.all().next().expect("never empty")
    }

    fn last(&self) -> (&Index, &Membership) {
        self.by_index.last_key_value().expect("never empty")
    }

    /// These entries were appended to the log.
    pub(super) fn appended(&mut self, entries: &[Entry]) -> Result<()> {
        for entry in entries {
            if entry.kind == EntryKind::Membership {
                // A change at or after this index must have been truncated first.
                assert!(entry.index > self.changed_at(), "truncated before");
                self.by_index.insert(entry.index, decode(entry)?);
            }
        }
        Ok(())
    }

    /// The entries from `from` on were truncated, and their changes are undone.
    pub(super) fn truncate_suffix(&mut self, from: Index) {
        let (&base, _) = self.by_index.first_key_value().expect("never empty");
        assert!(base < from, "snapshots cover only committed entries");
        self.by_index.split_off(&from);
    }

    /// A leader's snapshot up to `last` was installed. `kept_suffix`: the log after it was kept.
    pub(super) fn snapshot_installed(
        &mut self,
        last: Index,
        membership: Membership,
        kept_suffix: bool,
    ) {
        self.by_index = if kept_suffix {
            self.by_index.split_off(&last.next())
        } else {
            BTreeMap::new()
        };
        self.by_index.insert(last, membership);
    }

    /// Drops the memberships that are older than the one in effect at `index`.
    pub(super) fn forget_before(&mut self, index: Index) {
        if let Some((&base, _)) = self.by_index.range(..=index).next_back() {
            self.by_index = self.by_index.split_off(&base);
        }
    }
}

/// An invalid membership is misuse, not corruption: the log is checksummed, so the host must have
/// written the entry itself, bypassing `Raft`.
pub(super) fn decode(entry: &Entry) -> Result<Membership> {
    decode_membership(&entry.data)
        .filter(is_valid)
        .ok_or(Error::Misuse(
            "a membership entry in the log is invalid: it was not proposed by this Raft",
        ))
}

/// There is at least one voter, and every member is listed once, in order.
fn is_valid(membership: &Membership) -> bool {
    let Membership { voters, learners } = membership;
    let ascending = |ids: &[_]| ids.is_sorted_by(|a, b| a < b);
    !voters.is_empty()
        && ascending(voters)
        && ascending(learners)
        && !voters.iter().any(|id| learners.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{NodeId, Term};
    use crate::membership::encode_membership;

    fn voters(ids: &[u64]) -> Membership {
        Membership::of(ids.iter().copied().map(NodeId))
    }

    fn change(index: u64, membership: &Membership) -> Entry {
        Entry {
            index: Index(index),
            term: Term(1),
            kind: EntryKind::Membership,
            timestamp_ms: 0,
            data: encode_membership(membership).into(),
        }
    }

    /// The members after a snapshot that ends at 5, with changes at 7 and 9.
    fn members() -> Members {
        let mut members = Members::new(Index(5), voters(&[1]));
        let entries = [change(7, &voters(&[1, 2])), change(9, &voters(&[1, 2, 3]))];
        members.appended(&entries).unwrap();
        members
    }

    #[test]
    fn a_membership_is_in_effect_from_its_entry_on() {
        let members = members();
        for (index, expected) in [(5, 1), (6, 1), (7, 2), (8, 2), (9, 3), (99, 3)] {
            assert_eq!(members.at(Index(index)).voters.len(), expected, "{index}");
        }
        assert_eq!(members.current(), &voters(&[1, 2, 3]));
        assert_eq!(members.previous(), Some(&voters(&[1, 2])));
    }

    #[test]
    fn a_truncated_change_is_undone() {
        for (from, expected) in [(10, 3), (9, 2), (8, 2), (7, 1), (6, 1)] {
            let mut members = members();
            members.truncate_suffix(Index(from));
            assert_eq!(members.current().voters.len(), expected, "{from}");
        }
    }

    #[test]
    fn a_snapshot_replaces_the_memberships_that_it_covers() {
        let new = voters(&[8]);
        for (last, kept_suffix, expected) in [
            (6, true, vec![6, 7, 9]),
            (7, true, vec![7, 9]),
            (9, true, vec![9]),
            (6, false, vec![6]),
        ] {
            let mut members = members();
            members.snapshot_installed(Index(last), new.clone(), kept_suffix);
            let left: Vec<u64> = members.by_index.keys().map(|index| index.0).collect();
            assert_eq!(left, expected);
            assert_eq!(members.at(Index(last)), &new);
        }
    }

    #[test]
    fn only_memberships_before_the_index_are_forgotten() {
        for (before, expected) in [(5, 5), (6, 5), (7, 7), (8, 7), (9, 9), (20, 9)] {
            let mut members = members();
            members.forget_before(Index(before));
            let base = members.by_index.first_key_value().unwrap();
            assert_eq!(base.0, &Index(expected));
            assert_eq!(members.current(), &voters(&[1, 2, 3]));
        }
    }

    #[test]
    fn an_invalid_membership_is_refused() {
        let learner = |voter, learner| Membership {
            voters: vec![NodeId(voter)],
            learners: vec![NodeId(learner)],
        };
        for bad in [voters(&[]), voters(&[2, 1]), voters(&[1, 1]), learner(1, 1)] {
            assert!(members().appended(&[change(10, &bad)]).is_err(), "{bad:?}");
        }
        let mut garbage = change(10, &learner(1, 2));
        members().appended(&[garbage.clone()]).unwrap();
        garbage.data = [1, 2, 3].into();
        assert!(members().appended(&[garbage]).is_err());
    }
}
