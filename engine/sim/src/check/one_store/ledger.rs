//! Checks what a member's open makes of its disk:
//!
//! - It is in doubt only after damage, and its doubt covers all that it has lost.
//! - No acknowledged entry or snapshot that the damage has spared leaves the disk.
//!
//! What was lost follows from the acknowledgements, and what was spared from the disk's bytes
//! (`on_disk/copies.rs`). Nothing here asks the engine's repair, except for the doubt itself.

use std::collections::BTreeSet;

use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::store::{MemberStore, Store};
use afterimage_engine::{EntryId, Index};
use afterimage_sim::check::StoreModel;
use afterimage_sim::disk::{OpOutcome, OpRecord, SimFs};
use afterimage_sim::report::Finding;
use afterimage_sim::trace::Contents;
use afterimage_sim::trace::names::file_name;
use afterimage_sim::verdict::RuleId;

use crate::check::on_disk::copies::{
    EntryCopy, copies, has_ambiguous_tail, has_lost_header, names,
};

/// What the damage to a member's disk has taken, and what it has left.
#[derive(Debug, Clone, Default, Hash)]
pub(crate) struct Ledger {
    was_damaged: bool,
    /// The damaged files that were still in use at the last open. Only they can explain a new loss.
    damaged: BTreeSet<String>,
    /// The acknowledged entries of which the damage has hit no copy.
    spared: BTreeSet<Position>,
    /// The records that installs have discarded after the ends of their snapshots.
    discarded: BTreeSet<Position>,
    /// The snapshot's header is lost, which alone says that those are discarded.
    has_lost_header: bool,
    /// The member had acknowledged entries up to here, and has lost some of them.
    lost_upto: Option<Position>,
    has_lost_votes: bool,
}

fn position(entry: &EntryId) -> Position {
    Position::new(entry.term, entry.index)
}

impl Ledger {
    pub fn has_damage(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// A fault has damaged the file at `path`, and has turned the disk `before` into `after`.
    pub fn damage(&mut self, path: &str, acked: &StoreModel, before: &SimFs, after: &SimFs) {
        let name = file_name(path);
        self.has_lost_header |= name.starts_with("snapshot") && has_lost_header(after, name);
        let (before, after) = (copies(before), copies(after));
        self.was_damaged = true;
        if !self.has_damage() {
            let is_acked = |at: &Position| {
                at.index <= acked.durable_index() && acked.term(at.index) == Some(at.term)
            };
            let intact = before.iter().map(|copy| copy.position);
            self.spared.extend(intact.filter(is_acked));
        }
        // Also if it has another copy: that may be in an outdated segment, which the cleaner removes.
        for copy in before {
            let is_same = |it: &EntryCopy| it.file == copy.file && it.bytes == copy.bytes;
            if !after.iter().any(is_same) {
                self.spared.remove(&copy.position);
            }
        }
        self.damaged.insert(name.to_owned());
    }

    /// A temporary file keeps its damage when it gets its final name.
    pub fn follow(&mut self, op: &OpRecord) {
        let Some(to) = &op.to else { return };
        let name = file_name(&op.path);
        if name.ends_with(".tmp") && self.damaged.contains(name) {
            // A rename that has failed may still have happened.
            if op.outcome == OpOutcome::Ok {
                self.damaged.remove(name);
            }
            self.damaged.insert(file_name(to).to_owned());
        }
    }

    /// The plan replaces the log from here on.
    pub fn replace_from(&mut self, from: Index) {
        self.spared.retain(|at| at.index < from);
    }

    /// The plan installs a snapshot up to `last`, which does not match the log.
    pub fn discard_log(&mut self, last: Index, acked: &StoreModel, disk: &SimFs) {
        self.spared.clear();
        // The discarded segments go one by one, which uncovers the records that they had replaced.
        let durable = copies(disk).into_iter().map(|copy| copy.position);
        let in_log = (last.0..=acked.last_index().0).filter_map(|at| acked.entry(Index(at)));
        let all = durable.chain(in_log.map(|entry| position(&entry)));
        self.discarded.extend(all.filter(|at| at.index > last));
    }

    /// Returns whether the member has rightly come up with less than it had acknowledged, so that
    /// the other checkers must begin anew with these `contents`.
    pub fn opened(
        &mut self,
        store: &Store,
        contents: &Contents,
        acked: &StoreModel,
        disk: &SimFs,
    ) -> Result<bool, Finding> {
        self.check(MemberStore(store).doubt(), contents, acked, disk)
            .map_err(|detail| {
                let rule = if self.was_damaged {
                    RuleId::SalvageReportsLoss
                } else {
                    RuleId::DoubtExplained
                };
                Finding::new(rule, detail)
            })
    }

    fn check(
        &mut self,
        doubt: Option<Doubt>,
        contents: &Contents,
        acked: &StoreModel,
        disk: &SimFs,
    ) -> Result<bool, String> {
        if doubt.is_some() && !self.has_damage() && has_ambiguous_tail(disk) {
            self.damage("the last segment", acked, disk, disk);
        }
        if !self.was_damaged {
            let unexplained = |doubt| format!("it says that it {doubt}, and nothing was damaged");
            return doubt.map_or(Ok(false), |doubt| Err(unexplained(doubt)));
        }
        let has_less = self.has_damage() && self.note_losses(contents, acked)?;
        let says = doubt.map_or("nothing".to_owned(), |it| format!("only that it {it}"));
        match (doubt, self.lost_upto) {
            (Some(Doubt::Votes), _) => {}
            _ if self.has_lost_votes => {
                return Err(format!("it has lost its term or its vote, and says {says}"));
            }
            (Some(Doubt::Entries(bound)), Some(lost)) if bound >= lost => {}
            (_, Some(lost)) => return Err(format!("it has lost {lost}, and says {says}")),
            (_, None) => {}
        }
        let intact = BTreeSet::from_iter(copies(disk).iter().map(|copy| copy.position));
        // The cleaner may have purged what a snapshot covers.
        let covered = contents.snapshot_index().max(acked.snapshot_index());
        self.spared.retain(|at| at.index > covered);
        if let Some(gone) = self.spared.difference(&intact).next() {
            return Err(format!("{gone} was intact, and is in no file any more"));
        }
        let names = names(disk);
        self.damaged.retain(|name| names.contains(name));
        self.has_lost_header &= self.damaged.contains("snapshot");
        Ok(has_less)
    }

    /// Returns whether `contents` lack anything.
    fn note_losses(&mut self, contents: &Contents, acked: &StoreModel) -> Result<bool, String> {
        let (had, has) = (acked.hard_state(), contents.hard_state);
        let lacks_votes =
            has.term < had.term || (has.term == had.term && had.vote.is_some() && has != had);
        self.has_lost_votes |= lacks_votes;

        let lacks_snapshot = contents.snapshot_index() < acked.snapshot_index();
        if lacks_snapshot && !self.damaged.contains("snapshot") {
            return Err("its snapshot was intact, and is gone".to_owned());
        }
        let durable = acked.durable_index();
        let is_another = |it: &EntryId| it.index == durable && acked.term(durable) != Some(it.term);
        let falls_short = contents.last_index < durable || contents.entries.iter().any(is_another);
        let lacks_entries = falls_short && !acked.discarded_by(contents);
        if lacks_entries {
            let term = acked.term(durable).expect("it was acknowledged");
            self.lost_upto = self.lost_upto.max(Some(Position::new(term, durable)));
        }
        // A new hard state has the term of the last entry, which may never have been stored alone.
        let has_less = lacks_votes || lacks_snapshot || lacks_entries || !acked.was_given(has);
        // The other checkers will not compare these entries with the earlier ones.
        let logs = acked.possible_logs();
        let is_back_at_old_log = lacks_snapshot && self.has_lost_header;
        let was_appended = |entry: &&EntryId| {
            (logs.iter())
                .any(|log| entry.index < log.first() || log.get(entry.index) == Some(entry))
                || (is_back_at_old_log && self.discarded.contains(&position(entry)))
        };
        match contents.entries.iter().find(|entry| !was_appended(entry)) {
            Some(entry) if has_less => Err(format!("{} was not in its log", position(entry))),
            _ if has_less && !acked.was_given(has) && !self.damaged.contains("hardstate") => {
                Err(format!("term {} was never stored", has.term))
            }
            _ => Ok(has_less),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use afterimage_engine::{NodeId, Term};
    use afterimage_sim::disk::OpKind;
    use afterimage_sim::plan::DIR;

    use super::*;
    use crate::check::on_disk::copies::SECTOR;
    use crate::check::testing::{DROPS_LOG, acked_three, log, op};

    /// Judges a member that had 1/1..3, has installed the snapshot 2/1, and has lost that snapshot.
    fn judge(header: &[u8], doubt: Option<Doubt>, found: &str) -> Result<bool, String> {
        let disk = SimFs::new(1);
        let (fs, dir) = (disk.boot(), Path::new(DIR));
        fs.create_dir(dir).unwrap();
        let file = fs.create_new(&dir.join("snapshot")).unwrap();
        file.write_at(header, 0).unwrap();

        let before = acked_three();
        let (had, acked) = (
            before.model(),
            before.installed(1, "2/1", DROPS_LOG).model(),
        );
        let (had, acked) = (&had.node(NodeId(1)).store, &acked.node(NodeId(1)).store);
        let mut ledger = Ledger::default();
        ledger.discard_log(Index(1), had, &disk);
        ledger.damage("snapshot", acked, &disk, &disk);
        let contents = Contents {
            hard_state: acked.hard_state(),
            ..log(found)
        };
        ledger.check(doubt, &contents, acked, &disk)
    }

    #[test]
    fn a_discarded_log_may_return_only_without_the_snapshots_header_and_with_a_doubt() {
        let mut intact = vec![0; SECTOR - 4];
        intact.extend(crc32fast::hash(&intact).to_le_bytes());
        let garbled = [0xff; SECTOR];
        let flipped = |bits: u8| [&[bits], &intact[1..]].concat();
        let doubt = Some(Doubt::Entries(Position::new(Term(2), Index(1))));
        assert_eq!(judge(&garbled, doubt, "1/1..3"), Ok(true));
        assert_eq!(judge(&flipped(0b11), doubt, "1/1..3"), Ok(true));
        for (header, doubt, found, complaint) in [
            (&intact[..], doubt, "1/1..3", "was not in its log"),
            (&flipped(0b10), doubt, "1/1..3", "was not in its log"),
            (&garbled, doubt, "1/1..4", "was not in its log"),
            (&garbled, None, "1/1..3", "and says nothing"),
            (&garbled, None, "1/1", "and says nothing"),
        ] {
            let said = judge(header, doubt, found).unwrap_err();
            assert!(said.contains(complaint), "{said}");
        }
    }

    #[test]
    fn damage_follows_only_the_rename_of_its_own_temporary_file() {
        let damaged_after = |damaged: &str, from: &str, to: &str| {
            let mut ledger = Ledger::default();
            ledger.damaged.insert(damaged.to_owned());
            ledger.follow(&OpRecord {
                to: Some(format!("raft/{to}")),
                ..op(1, OpKind::Rename, &format!("raft/{from}"), 0, OpOutcome::Ok)
            });
            Vec::from_iter(ledger.damaged).join(" ")
        };
        assert_eq!(damaged_after("a.tmp", "a.tmp", "snapshot"), "snapshot");
        assert_eq!(damaged_after("a.tmp", "b.tmp", "snapshot"), "a.tmp");
        assert_eq!(damaged_after("log-1", "log-1", "damaged-log-1"), "log-1");
    }
}
