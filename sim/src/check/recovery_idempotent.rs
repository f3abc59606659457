//! Checks the rule `recovery-idempotent`: opening a store again gives the same result, even if the
//! open before was interrupted. The event `Up` has the result of a node's real open, and `Reopened`
//! that of an extra open on a copy of its disk (`recovery_probe.rs`).

use std::collections::BTreeMap;
use std::hash::Hash;

use afterimage_host::NodeId;
use xxhash_rust::xxh3::Xxh3;

use super::{
    CheckResult, Checked, Checker, ClusterModel, DiskDamage, Fact, Observation, StoreModel,
    acked_durable, no_resurrection,
};
use crate::disk::{OpKind, OpOutcome, OpRecord};
use crate::model::plan::SECTOR;
use crate::model::trace::names::file_name;
use crate::model::trace::{Complaint, Contents, TraceEvent};

/// After a power cut there is no unsynced data, so all opens must agree exactly until the node runs
/// again. After a kill the cache may hold unsynced data, which a later power cut may lose. Then the
/// extra open only has to satisfy `acked_durable` and `no_resurrection`.
#[derive(Default, Clone)]
pub struct RecoveryIdempotent {
    nodes: BTreeMap<NodeId, Boot>,
}

#[derive(Default, Clone, Hash)]
struct Boot {
    /// The node was up, or its disk was damaged, since the last power cut. An open that is
    /// interrupted does not count: it must not change what the next open finds.
    is_changed: bool,
    /// This boot began with no unsynced data, and the disk was not damaged since.
    opens_must_agree: bool,
    /// What an open of this disk image returned.
    first_open: Option<Contents>,
    /// What was promised when the boot began. It is copied because `Up` resets the node's model to
    /// the recovered contents, and `Reopened` may come after that.
    promised: StoreModel,
    /// The sectors that were ever damaged, by file name and number.
    damaged: BTreeMap<(String, u32), Repair>,
}

#[derive(Default, Clone, Copy, Hash)]
struct Repair {
    /// Since the last sync.
    written_bytes: u64,
    is_durable: bool,
}

impl Checker for RecoveryIdempotent {
    #[inline(always)]
    fn observe(&mut self, seen: Observation, _: &ClusterModel) -> Checked {
        if let Observation::Fact(id, Fact::FileIsDamaged(path, Some(sector)), _) = seen {
            let boot = self.nodes.entry(id).or_default();
            boot.damaged
                .insert((file_name(path).to_owned(), sector), Repair::default());
        } else if let Observation::Record(record) = seen
            && let Some(id) = record.node
            && let TraceEvent::Disk(_) | TraceEvent::Fault { .. } = record.event
            && let Some(boot) = self.nodes.get_mut(&id)
            && !boot.damaged.is_empty()
        {
            if DiskDamage::of(&record.event) == DiskDamage::Silent {
                // A rollback or a lost write can undo any repair.
                boot.damaged
                    .values_mut()
                    .for_each(|it| *it = Repair::default());
            } else if let TraceEvent::Disk(op) = &record.event {
                boot.follow_repairs(op);
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        if let TraceEvent::Engine(_) = what {
            return Ok(());
        }
        let node = model.node(id);
        let boot = self.nodes.entry(id).or_default();
        if DiskDamage::of(what) != DiskDamage::None {
            boot.may_hide_damage();
        }
        let was_ever_damaged = node.disk_damage != DiskDamage::None;
        match what {
            TraceEvent::Boot { .. } => {
                boot.opens_must_agree = !boot.is_changed;
                boot.promised = node.store.clone();
            }
            // A cut that only interrupts an open keeps `first_open`: the next open must match it.
            TraceEvent::PowerCut(_) if boot.is_changed => {
                boot.first_open = None;
                boot.is_changed = false;
            }
            // With damage, the copy may refuse to open. It may also lack promised data: its power
            // cut reveals damage that the node's cache still hides. Neither is a violation.
            TraceEvent::Reopened { contents }
                if was_ever_damaged && (!boot.opens_must_agree || contents.is_err()) => {}
            TraceEvent::Reopened { contents } => boot.reopened(contents)?,
            TraceEvent::Up(contents) => {
                boot.is_changed = true;
                if boot.opens_must_agree {
                    boot.compare_with_first_open(contents)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn hash_memory(&self, hasher: &mut Xxh3) {
        self.nodes.hash(hasher);
    }
}

impl Boot {
    /// If the repair of a damaged sector is written and its sync fails, only the cache has it.
    fn follow_repairs(&mut self, op: &OpRecord) {
        let (size, mut is_only_cached) = (SECTOR as u64, false);
        for ((name, sector), repair) in &mut self.damaged {
            let (start, written) = (u64::from(*sector) * size, &mut repair.written_bytes);
            match (op.kind, op.outcome) {
                _ if repair.is_durable || name != file_name(&op.path) => {}
                (OpKind::Sync, OpOutcome::Ok) => {
                    repair.is_durable = std::mem::take(written) >= size;
                }
                (OpKind::Sync, OpOutcome::Injected(_)) => {
                    is_only_cached |= std::mem::take(written) > 0;
                }
                (OpKind::Write, _) => {
                    let end = (op.offset + op.len).min(start + size);
                    *written += end.saturating_sub(op.offset.max(start));
                }
                _ => {}
            }
        }
        if is_only_cached {
            self.may_hide_damage();
        }
    }

    /// The disk image may differ from what the cache shows.
    fn may_hide_damage(&mut self) {
        self.is_changed = true;
        self.opens_must_agree = false;
        self.first_open = None;
    }

    fn reopened(&mut self, contents: &Result<Contents, Complaint>) -> CheckResult {
        let contents = contents
            .as_ref()
            .map_err(|why| format!("opening again failed: {why}"))?;
        if self.opens_must_agree {
            return self.compare_with_first_open(contents);
        }
        acked_durable::check(&self.promised, contents)
            .and_then(|()| no_resurrection::check(&self.promised, contents))
            .map_err(|detail| detail.prefixed("opened again"))
    }

    fn compare_with_first_open(&mut self, contents: &Contents) -> CheckResult {
        match &self.first_open {
            Some(first) if first != contents => Err(difference(first, contents).into()),
            Some(_) => Ok(()),
            None => {
                self.first_open = Some(contents.clone());
                Ok(())
            }
        }
    }
}

fn difference(one: &Contents, other: &Contents) -> String {
    let what = if one.hard_state != other.hard_state {
        "hard states".to_owned()
    } else if one.snapshot != other.snapshot {
        "snapshots".to_owned()
    } else if (one.first_index, one.last_index) != (other.first_index, other.last_index) {
        format!(
            "logs: {}..{} and {}..{}",
            one.first_index, one.last_index, other.first_index, other.last_index
        )
    } else if one.entries != other.entries {
        "entries".to_owned()
    } else {
        "reasons for not reading on".to_owned()
    };
    format!("two opens of the same image gave different {what}")
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::model::verdict::Invariant::RecoveryIdempotent as RULE;

    /// Node 1 has appended the entries 1/1 and 1/2 (term/index). Only the first is durable.
    fn ran() -> Stream {
        Stream::new()
            .boot(1)
            .up(1, empty())
            .append(1, "1/1..2")
            .durable(1, 1)
    }
    fn short() -> crate::model::trace::Contents {
        log("1/1")
    }
    fn long() -> crate::model::trace::Contents {
        log("1/1..2")
    }

    #[test]
    fn opens_of_one_image_agree() {
        let cut = ran().reboot(1);
        cut.reopened(1, short()).up(1, short()).passes();
        cut.up(1, short()).reopened(1, short()).passes();
        cut.reopened(1, short()).up(1, long()).breaks(RULE);
        cut.up(1, long()).reopened(1, short()).breaks(RULE);
        cut.reopened(1, voted(short(), 1, None))
            .up(1, short())
            .breaks(RULE);
    }

    /// This also holds if the disk does not report the damage.
    #[test]
    fn a_damaged_disk_is_another_image() {
        let cut = ran().reboot(1).reopened(1, short());
        cut.up(1, long()).breaks(RULE);
        cut.lost_write(1).up(1, long()).passes();
        cut.rotten(1).up(1, long()).passes();
    }

    #[test]
    fn earlier_damage_lets_no_hard_state_vanish_between_two_opens() {
        let cut = ran().submitted(1, 1, None).rotten(1).reboot(1);
        let with_term = || voted(short(), 1, None);
        cut.up(1, with_term()).reopened(1, with_term()).passes();
        cut.up(1, with_term()).reopened(1, short()).breaks(RULE);
        cut.reopened(1, with_term()).up(1, short()).breaks(RULE);
    }

    #[test]
    fn a_failed_sync_hides_only_the_damage_that_it_would_have_repaired() {
        use super::*;
        use crate::disk::FaultKind;

        // Sector 1 of `damaged` is rotten. An open writes and syncs these sectors of the hard state.
        let may_differ = |damaged, synced: &[(u64, OpOutcome)]| {
            let (mut checker, mut model) = (RecoveryIdempotent::default(), ClusterModel::default());
            let fact = Observation::Fact(NodeId(1), Fact::FileIsDamaged(damaged, Some(1)), 0);
            assert!(checker.observe(fact, &model).is_ok());
            let (mut first, path) = (ran().rotten(1).reboot(1), "raft/hardstate");
            for (sector, outcome) in synced {
                let write = OpRecord {
                    len: 512,
                    ..op(1, OpKind::Write, path, 512 * sector, OpOutcome::Ok)
                };
                first = first.push(Some(1), TraceEvent::Disk(write));
                first = first.disk(2, OpKind::Sync, path, 0, *outcome);
            }
            let second = first.open_failed(1, BY_FAULT).boot(1);
            let records = second.reopened(1, short()).up(1, long()).records();
            records.iter().all(|record| {
                assert!(checker.observe(Observation::Record(record), &model).is_ok());
                let judged = checker.record(record, &model);
                model.apply(record);
                judged.is_ok()
            })
        };
        let (ok, failed) = (OpOutcome::Ok, OpOutcome::Injected(FaultKind::Eio));
        assert!(may_differ("raft/hardstate", &[(1, failed)]));
        assert!(may_differ("raft/hardstate", &[(0, ok), (1, failed)]));
        assert!(!may_differ("raft/hardstate", &[(1, ok)]));
        assert!(!may_differ("raft/hardstate", &[(0, failed)]));
        assert!(!may_differ("raft/hardstate", &[(1, ok), (1, failed)]));
        assert!(!may_differ("raft/snapshot", &[(1, failed)]));
    }

    #[test]
    fn an_interrupted_open_and_the_next_one_agree() {
        let cut = ran().reboot(1).reopened(1, long()).reboot(1);
        cut.up(1, long()).passes();
        cut.up(1, short()).breaks(RULE);
        // Another image may give another result.
        cut.up(1, long())
            .append(1, "1/3")
            .reboot(1)
            .up(1, log("1/1..3"))
            .passes();
    }

    #[test]
    fn after_a_kill_only_promised_data_must_be_there() {
        let killed = ran().killed(1).boot(1);
        killed.reopened(1, short()).up(1, long()).passes();
        killed.up(1, long()).reopened(1, short()).passes();
        killed.up(1, long()).reopened(1, empty()).breaks(RULE);
        killed.reopened(1, log("1/1-forged")).breaks(RULE);
    }

    #[test]
    fn opening_again_never_fails() {
        ran().reboot(1).reopen_failed(1).breaks(RULE);
        ran().killed(1).boot(1).reopen_failed(1).breaks(RULE);
    }
}
