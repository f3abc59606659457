//! Carries out the steps that take data from a member's disk (`plan/loss.rs`), and tells
//! `check/repair` what these and other damage leave.

use std::collections::BTreeSet;
use std::path::Path;

use afterimage_engine::repair::Position;
use afterimage_engine::{Index, NodeId};

use super::ProtocolRun;
use super::member_state::Founding;
use crate::check::on_disk::copies::{
    HEADER, SECTOR, copies, has_intact_header, lasting_copies, names,
};
use crate::check::repair::{Held, RepairCheck, RepairFact};
use crate::check::{DISK_ROLLED_BACK, DISK_WIPED, FILE_DELETED, Fact};
use crate::disk::{Damage, DamageKind, Fates, OpKind, Pattern, SimFs};
use crate::execute::engine::DIR;
use crate::execute::world::{self, Duty, Members};
use crate::model::plan::Loss;
use crate::model::step_note::StepNote::{self, Described, Done};
use crate::model::trace::TraceEvent;
use crate::rng::hash;

/// The disks for a `roll_back` step.
pub(super) type Backup = Vec<DiskCopy>;

pub(super) struct DiskCopy {
    disk: SimFs,
    incarnation: u64,
    founding: Founding,
}

impl ProtocolRun {
    /// All disks are copied, because the step may not know its target yet.
    pub(super) fn copy_disks(&mut self, step_id: u32) {
        let copies = self.world.machines.iter().map(|machine| DiskCopy {
            disk: machine.disk.fork(),
            incarnation: machine.member.incarnation,
            founding: machine.member.founding,
        });
        self.backups.insert(step_id, copies.collect());
    }

    /// Shuts the member down with all its writes on the disk, and takes data away.
    pub(super) fn lose_data(&mut self, step_index: usize, node: NodeId, loss: Loss) -> StepNote {
        if let Some(note) = self.refuse_damage(node) {
            return note;
        }
        world::end_process(self, node, TraceEvent::Killed);
        let (draw, machine) = (
            self.world.plan.draw_for(step_index),
            self.world.machine(node),
        );
        machine.disk.power_cut(&Fates::KeepAll);
        match loss {
            Loss::Wipe => {
                self.wipe(node);
                stopped(node, "its disk is wiped")
            }
            Loss::RollBack { by_ms } => {
                let step_id = self.world.plan.steps[step_index].id;
                let mut backup = self.backups.remove(&step_id).expect("it is queued first");
                let copy = backup.swap_remove(node.0 as usize - 1);
                self.world.machine(node).member.founding = copy.founding;
                let goes_back = RepairFact::GoesBack(copy.incarnation);
                self.replace_disk(node, copy.disk, DISK_ROLLED_BACK, goes_back);
                Done(format!("n{node}: its disk goes back {by_ms} ms"))
            }
            Loss::Delete { file } => self.delete_file(node, file, draw),
            Loss::RotEntries { mask, headers } => self.rot_entries(node, mask, headers, draw),
        }
    }

    pub(super) fn wipe(&mut self, node: NodeId) {
        // A node that does not repair itself is started as before.
        if self.repair().is_some() {
            // No peer tells a server that it has founded the cluster alone.
            let members = &self.world.recorder.model().members;
            let has_changed = members.as_ref().is_some_and(|(at, _)| *at > Index(0));
            let joins = self.world.plan.cluster.nodes == 1 && has_changed;
            self.world.machine(node).member.founding = if joins {
                Founding::Joins
            } else {
                Founding::KnowsFounders
            };
        }
        let empty = self.world.plan.new_disk(node);
        self.replace_disk(node, empty, DISK_WIPED, RepairFact::BeginsEmpty);
    }

    fn replace_disk(&mut self, node: NodeId, disk: SimFs, kind: &'static str, fact: RepairFact) {
        let (before, short) = (self.held(), self.world.plan.disk.short);
        disk.power_cut(&Fates::KeepAll);
        disk.record_ops(true);
        if !self.world.is_healed() {
            disk.short_io(short);
        }
        let machine = self.world.machine(node);
        (machine.disk, machine.armed_crash) = (disk, None);
        self.record(Some(node), TraceEvent::Fault { kind });
        self.tell_repair(node, fact);
        self.count_survivors(node, &before, "snapshot", /* is_identified */ false);
    }

    fn delete_file(&mut self, node: NodeId, files: &str, draw: u64) -> StepNote {
        let (before, name) = (self.held(), files.to_owned());
        let (pattern, disk) = (
            Pattern { kind: None, name },
            self.world.machine(node).disk.clone(),
        );
        let mut names = names(&disk);
        names.retain(|name| pattern.matches(OpKind::Unlink, name));
        let Some(name) = names.get(draw as usize % names.len().max(1)) else {
            return stopped(node, "it has no such file to lose");
        };
        // On a copy, which has none of the faults that are armed for the member.
        let disk = disk.fork();
        let unlinked = disk.boot().unlink(&Path::new(DIR).join(name));
        unlinked.expect("it is listed");
        disk.power_cut(&Fates::KeepAll);
        disk.record_ops(true);
        disk.short_io(self.world.plan.disk.short);
        let machine = self.world.machine(node);
        (machine.disk, machine.armed_crash) = (disk, None);
        self.record(Some(node), TraceEvent::Fault { kind: FILE_DELETED });
        self.world
            .recorder
            .fact(node, Fact::FileIsDamaged(name, None));
        self.tell_repair(node, RepairFact::LosesFile(name));
        self.count_survivors(node, &before, name, /* is_identified */ false);
        stopped(node, &format!("{name} is deleted"))
    }

    fn rot_entries(&mut self, node: NodeId, mask: u64, headers: bool, draw: u64) -> StepNote {
        let before = self.held();
        let mut found = copies(&self.world.machine(node).disk);
        found.retain(|copy| copy.file.starts_with("log-"));
        let last = found.iter().map(|copy| copy.position).max();
        let mut indexes = BTreeSet::new();
        for copy in found {
            let back = last.and_then(|last| last.index.0.checked_sub(copy.position.index.0));
            if back.is_some_and(|back| back < 64 && mask >> back & 1 == 1) {
                let from = copy.bytes.start + if headers { 0 } else { HEADER };
                let drawn = hash(&[draw, copy.position.index.0]) as usize;
                let bit = 8 * from + drawn % (8 * (copy.bytes.end - from));
                let damage = Damage {
                    kind: DamageKind::Rot,
                    file: copy.file,
                    sector: Some((bit / (8 * SECTOR)) as u32),
                    bit: Some((bit % (8 * SECTOR)) as u32),
                };
                self.world
                    .recorder
                    .fact(node, Fact::FileIsDamaged(&damage.file, damage.sector));
                let flipped = self.world.machine(node).disk.damage(&damage, draw);
                let kind = flipped.expect("the record is there").kind.observed();
                self.record(Some(node), TraceEvent::Fault { kind });
                indexes.insert(copy.position.index.0);
            }
        }
        self.count_survivors(node, &before, "", /* is_identified */ true);
        stopped(node, &format!("a bit flips in the entries {indexes:?}"))
    }

    /// [`SimFs::damage`], of which the checkers learn the consequences.
    pub(super) fn damage_disk(
        &mut self,
        node: NodeId,
        damage: &Damage,
        draw: u64,
    ) -> Option<Damage> {
        let disk = self.world.machine(node).disk.clone();
        if self.repair().is_none() {
            return disk.damage(damage, draw);
        }
        let (before, undamaged) = (self.held(), disk.fork());
        let damage = disk.damage(damage, draw)?;
        let name = damage.file.rsplit('/').next().unwrap_or_default();
        self.world
            .recorder
            .fact(node, Fact::FileIsDamaged(name, damage.sector));
        // The first flipped bit of a file's header or of a record, or any in a snapshot's data.
        let is_identified = damage.kind == DamageKind::Rot
            && if damage.sector == Some(0) {
                has_intact_header(&undamaged, name)
            } else {
                name == "snapshot" || copies(&disk).len() + 1 == copies(&undamaged).len()
            };
        self.count_survivors(node, &before, name, is_identified);
        Some(damage)
    }

    fn held(&self) -> Held {
        let check = self.repair();
        check.map_or_else(Held::default, |check| self.held_with(check))
    }

    /// What the members have. A machine that is no member is not asked for its entries.
    pub(super) fn held_with(&self, check: &RepairCheck) -> Held {
        self.held_by(check, |id| self.world.recorder.model().is_member(id))
    }

    /// What those of the active machines have for which `counts` holds.
    pub(super) fn held_by(&self, check: &RepairCheck, counts: impl Fn(NodeId) -> bool) -> Held {
        let (mut held, model) = (Held::default(), self.world.recorder.model());
        let machines = self.world.machines.iter();
        for machine in machines.filter(|it| it.duty == Duty::Active && counts(it.id)) {
            let store = &model.node(machine.id).store;
            held.term = held.term.max(store.hard_state().term);
            if let Some(snapshot) = store.snapshot()
                && !(check.survivors.bad_snapshots).contains(&(machine.id, snapshot.last_index))
            {
                let end = Position::new(snapshot.last_term, snapshot.last_index);
                held.covered = held.covered.max(end);
            }
            held.entries.extend(
                lasting_copies(&machine.disk)
                    .iter()
                    .map(|copy| copy.position),
            );
        }
        held
    }

    /// `is_identified`: the member can still tell where its log ended.
    fn count_survivors(&mut self, node: NodeId, before: &Held, file: &str, is_identified: bool) {
        if file == "snapshot" {
            self.tell_repair(node, RepairFact::LosesSnapshot);
        }
        let damage = RepairFact::IsDamaged {
            before,
            after: &self.held(),
            applied: self.world.machine(node).status.applied,
            is_identified,
        };
        self.tell_repair(node, damage);
    }
}

fn stopped(node: NodeId, loss: &str) -> StepNote {
    Described(
        format!("n{node}: {loss}"),
        format!("n{node} is stopped, and {loss}."),
    )
}
