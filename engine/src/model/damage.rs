//! What can happen to a directory, and what the next open makes of it. Reading damaged bytes is not
//! modelled: each kind of damage states what the salvage finds.

use super::disk::{Files, Record};
use super::table::{Key, Pool};
use crate::entry::HardState;
use crate::ids::{Index, NodeId};
use crate::raft::LogView;
use crate::repair::memory::{Extent, Memory, Promised};
use crate::repair::{Doubt, Position};
use crate::rule::rule;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Damage {
    Wipe,
    /// A wipe of a founder that founds its cluster on any empty directory.
    Refound,
    /// To this backup.
    RollBack(Key),
    /// A rollback that the operator has declared.
    Restore(Key),
    /// The last entry is gone, as if it had never been written.
    LastWrite,
    /// This entry keeps only its index and term. Those after it are set aside.
    Entry(u8),
    /// The entries from this one on are gone, and where the log ended is unknown.
    Tail(u8),
    /// The entries after the snapshot are set aside.
    Snapshot,
    /// The hard state is unreadable.
    Vote,
    MemberFile,
}

impl Damage {
    /// Whether nothing on the disk shows it.
    pub fn is_silent(self) -> bool {
        matches!(
            self,
            Damage::Refound | Damage::RollBack(_) | Damage::LastWrite
        )
    }

    /// Whether it leaves valid files, which may lack an incarnation that a peer remembers.
    pub fn leaves_valid_files(self) -> bool {
        self.is_silent() || matches!(self, Damage::Wipe | Damage::Restore(_))
    }

    /// Whether the member still knows its votes, and where its log ended.
    pub fn leaves_bound(self) -> bool {
        matches!(self, Damage::Entry(_) | Damage::Snapshot)
    }

    /// All that these files can suffer.
    pub fn all(files: &Files, backup: Option<Key>) -> Vec<Damage> {
        let mut all = vec![
            Damage::Wipe,
            Damage::Refound,
            Damage::Vote,
            Damage::MemberFile,
        ];
        all.extend(backup.map(Damage::RollBack));
        all.extend(backup.map(Damage::Restore));
        all.extend(files.log.snapshot.as_ref().map(|_| Damage::Snapshot));
        all.extend(files.log.entries.last().map(|_| Damage::LastWrite));
        for index in files.log.entries.iter().map(|entry| entry.index.0 as u8) {
            all.extend([Damage::Entry(index), Damage::Tail(index)]);
        }
        all
    }

    /// Returns the doubt that the damaged files show.
    pub fn strike(self, files: &mut Files, backups: &Pool<Files>) -> Option<Doubt> {
        let end = files.log.end();
        match self {
            Damage::Wipe => {
                *files = Files::default();
                return doubt_of_empty_directory();
            }
            Damage::Refound => *files = Files::default(),
            Damage::Restore(backup) => {
                *files = backups[backup].clone();
                files
                    .memory
                    .as_mut()
                    .expect("an open writes it")
                    .mark_restored();
            }
            Damage::RollBack(backup) => *files = backups[backup].clone(),
            Damage::LastWrite => drop(files.log.cut(end.index)),
            Damage::Entry(index) => {
                set_aside(files, Index(index.into()), false);
                return Some(Doubt::Entries(end));
            }
            Damage::Tail(index) => {
                files.log.cut(Index(index.into()));
                return Some(Doubt::Entries(Position::open_ended(files.hard_state.term)));
            }
            Damage::Snapshot => {
                set_aside(files, files.log.first_index(), true);
                files.log = Default::default();
                return Some(Doubt::Entries(end));
            }
            Damage::Vote => {
                let (term, vote) = (end.term, None);
                files.hard_state = HardState { term, vote };
                return Some(Doubt::Votes);
            }
            Damage::MemberFile => {
                (files.memory, files.told) = Default::default();
                return Some(Doubt::Votes);
            }
        }
        None
    }
}

/// That of a member that does not found its cluster.
pub(super) fn doubt_of_empty_directory() -> Option<Doubt> {
    rule!(LostVotesAreDoubted).then_some(Doubt::Votes)
}

fn set_aside(files: &mut Files, from: Index, is_first_intact: bool) {
    let mut prev_term = files.log.position(from.0 as usize - 1).term;
    for entry in files.log.cut(from) {
        files.aside.push(Record {
            prev_term: std::mem::replace(&mut prev_term, entry.term),
            is_intact: is_first_intact || entry.index > from,
            entry,
        });
    }
}

/// Begins an incarnation, as `recovery/member.rs` does. `random` and the number after it are new.
pub(super) fn open(files: &mut Files, id: NodeId, shown: Option<Doubt>, random: u64) -> Memory {
    let (term, end) = (files.hard_state.term, files.log.end());
    let memory = (files.memory).get_or_insert_with(|| Memory::new(id, random + 1, None));
    let claim = match shown {
        Some(Doubt::Entries(claim)) => claim,
        _ => end,
    };
    if let found @ Some(_) = shown.max(memory.shortfall(term, claim, 0)) {
        (memory.doubt, memory.promised) = (memory.doubt.max(found), Promised::default());
    }
    memory.begin_incarnation(random, Extent::new(term, end, memory.doubt));
    memory.clone()
}
