//! Too much caution costs availability. So a member may call a file damaged, or doubt its votes, only
//! after a fault that can have hit that file or those votes.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::NodeId;
use afterimage_engine::repair::Doubt;
use afterimage_sim::check::{Checked, Checker, ClusterModel, DiskDamage, Fact, Observation};
use afterimage_sim::disk::{FaultKind, OpKind, OpOutcome, OpRecord};
use afterimage_sim::report::Finding;
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::trace::names::file_name;
use afterimage_sim::verdict::RuleId;

use super::repair::RepairFact;

#[derive(Clone, Default)]
pub(super) struct DamageCauses {
    disks: BTreeMap<NodeId, Faults>,
}

/// Nothing is ever taken out, because a rollback can bring old damage back.
#[derive(Clone, Default)]
struct Faults {
    files: BTreeSet<String>,
    /// A misdirected write can have hit any file.
    has_stray_write: bool,
    /// A witness may remember more than the disk has.
    has_silent_loss: bool,
    /// A new member can't tell its first disk from the replacement of a lost one.
    has_begun_empty: bool,
}

/// A CRC has four bytes. It ends a record at a multiple of 8, and a slot at the end of its sector.
fn may_be_inside_crc(name: &str, offset: u64) -> bool {
    let unit = if name.starts_with("log-") { 8 } else { 512 };
    offset % unit > unit - 4
}

impl Faults {
    fn has_hit(&self, name: &str) -> bool {
        self.has_stray_write || self.files.contains(name)
    }

    fn can_cost_votes(&self) -> bool {
        self.has_silent_loss
            || self.has_begun_empty
            || self.has_hit("hardstate")
            || self.has_hit("member")
    }

    /// Returns whether the operation sets a file aside as damaged that no fault has hit.
    fn follow(&mut self, op: &OpRecord) -> bool {
        let name = file_name(&op.path);
        let is_hit = match op.outcome {
            OpOutcome::Injected(FaultKind::Short) => {
                op.kind == OpKind::Write && may_be_inside_crc(name, op.offset + op.len)
            }
            OpOutcome::Injected(FaultKind::Enospc)
                if !matches!(op.kind, OpKind::Sync | OpKind::SyncAll | OpKind::SyncDir) =>
            {
                false
            }
            OpOutcome::Injected(fault) => {
                self.has_stray_write |= fault == FaultKind::Misdirected;
                self.has_silent_loss |= fault.is_latent();
                true
            }
            _ => false,
        };
        if is_hit {
            self.files.insert(name.to_owned());
        }
        let Some(new_name) = op.to.as_deref().map(file_name) else {
            return false;
        };
        if self.has_hit(name) {
            self.files.insert(new_name.to_owned());
            return false;
        }
        op.outcome == OpOutcome::Ok && new_name.starts_with("damaged-")
    }
}

impl DamageCauses {
    pub fn learn(&mut self, id: NodeId, fact: &RepairFact) -> Checked {
        match fact {
            RepairFact::BeginsEmpty => self.of(id).has_begun_empty = true,
            RepairFact::Opens(doubt, _) | RepairFact::Doubts(doubt)
                if *doubt == Some(Doubt::Votes) && !self.of(id).can_cost_votes() =>
            {
                let detail = format!("n{id}: it doubts its votes, and no fault can have hit them");
                return Err(Finding::of_node(id, RuleId::DoubtExplained, detail).into());
            }
            _ => {}
        }
        Ok(())
    }

    fn of(&mut self, id: NodeId) -> &mut Faults {
        self.disks.entry(id).or_default()
    }
}

impl Checker for DamageCauses {
    #[inline(always)]
    fn observe(&mut self, seen: Observation, _: &ClusterModel) -> Checked {
        match seen {
            Observation::Fact(id, Fact::FileIsDamaged(path, _), _) => {
                self.of(id).files.insert(file_name(path).to_owned());
            }
            Observation::Record(record) => match (record.node, &record.event) {
                (Some(id), TraceEvent::Disk(op)) => {
                    let matters = op.to.is_some() || op.outcome != OpOutcome::Ok;
                    if matters && self.of(id).follow(op) {
                        let name = file_name(&op.path);
                        let detail = format!(
                            "n{id}: it sets {name} aside as damaged, and no fault has hit that file"
                        );
                        return Err(Finding::of_node(id, RuleId::SetAsideExplained, detail).into());
                    }
                }
                (Some(id), fault @ TraceEvent::Fault { .. }) => {
                    self.of(id).has_silent_loss |= DiskDamage::of(fault) >= DiskDamage::Silent;
                }
                _ => {}
            },

            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::op;

    /// Whether this fault lets a member set the file aside as damaged.
    fn explains_damage(kind: OpKind, name: &str, end: u64, fault: FaultKind) -> bool {
        let path = format!("raft/{name}");
        let mut faults = Faults::default();
        faults.follow(&OpRecord {
            len: end,
            ..op(1, kind, &path, 0, OpOutcome::Injected(fault))
        });
        !faults.follow(&OpRecord {
            to: Some(format!("raft/damaged-1-{name}")),
            ..op(2, OpKind::Rename, &path, 0, OpOutcome::Ok)
        })
    }

    #[test]
    fn a_full_disk_damages_a_file_only_in_a_sync() {
        let explains = |kind| explains_damage(kind, "log-1", 0, FaultKind::Enospc);
        assert!(explains(OpKind::Sync) && explains(OpKind::SyncAll));
        assert!(!explains(OpKind::Write) && !explains(OpKind::Create));
        assert!(explains_damage(OpKind::Write, "log-1", 0, FaultKind::Eio));
    }

    #[test]
    fn a_short_write_damages_a_file_only_inside_a_crc() {
        let ends = |name| {
            let explains = |end: &u64| explains_damage(OpKind::Write, name, *end, FaultKind::Short);
            Vec::from_iter((496..=512).filter(explains))
        };
        assert_eq!(ends("log-1"), [501, 502, 503, 509, 510, 511]);
        assert_eq!(ends("hardstate"), [509, 510, 511]);
        let short_read = explains_damage(OpKind::Read, "log-1", 511, FaultKind::Short);
        assert!(!short_read);
    }
}
