//! Carries out the steps that take data from a member's disk (`plan/loss.rs`), and tells
//! `check/repair` what these and other damage leave.

use std::collections::BTreeSet;
use std::path::Path;

use afterimage_engine::repair::Position;
use afterimage_engine::{Index, NodeId};
use afterimage_sim::check::{DISK_ROLLED_BACK, DISK_WIPED, FILE_DELETED, Fact};
use afterimage_sim::disk::{Damage, DamageKind, Fates, OpKind, Pattern, SimFs};
use afterimage_sim::execute::world::{self, Duty, Members};
use afterimage_sim::plan::Loss;
use afterimage_sim::rng::hash;
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::walkthrough::StepNote::{self, Described, Done};

use super::repair::{repair_check, tell_repair};
use super::{EngineRun, Founding};
use crate::check::on_disk::copies::{
    HEADER, SECTOR, copies, has_intact_header, lasting_copies, names,
};
use crate::check::repair::{Held, RepairFact};
use crate::node::DIR;

/// The disks for a `roll_back` step.
pub(super) type Backup = Vec<DiskCopy>;

pub(super) struct DiskCopy {
    disk: SimFs,
    incarnation: u64,
    founding: Founding,
}

/// All disks are copied, because the step may not know its target yet.
pub(super) fn copy_disks(run: &mut EngineRun, step_id: u32) {
    let copies = run.world.machines.iter().map(|machine| DiskCopy {
        disk: machine.disk.fork(),
        incarnation: machine.member.incarnation,
        founding: run.hooks.of(machine.id).founding,
    });
    let backup = copies.collect();
    run.hooks.backups.insert(step_id, backup);
}

/// Shuts the member down with all its writes on the disk, and takes data away.
pub(super) fn lose_data(
    run: &mut EngineRun,
    step_index: usize,
    node: NodeId,
    loss: Loss,
) -> StepNote {
    if let Some(note) = run.refuse_damage(node) {
        return note;
    }
    world::end_process(run, node, TraceEvent::Killed);
    let (draw, machine) = (run.world.plan.draw_for(step_index), run.world.machine(node));
    machine.disk.power_cut(&Fates::KeepAll);
    match loss {
        Loss::Wipe => {
            wipe(run, node);
            stopped(node, "its disk is wiped")
        }
        Loss::RollBack { by_ms } => {
            let step_id = run.world.plan.steps[step_index].id;
            let mut backup = run
                .hooks
                .backups
                .remove(&step_id)
                .expect("it is queued first");
            let copy = backup.swap_remove(node.0 as usize - 1);
            run.hooks.of_mut(node).founding = copy.founding;
            let goes_back = RepairFact::GoesBack(copy.incarnation);
            replace_disk(run, node, copy.disk, DISK_ROLLED_BACK, goes_back);
            Done(format!("n{node}: its disk goes back {by_ms} ms"))
        }
        Loss::Delete { file } => delete_file(run, node, file, draw),
        Loss::RotEntries { mask, headers } => rot_entries(run, node, mask, headers, draw),
    }
}

pub(super) fn wipe(run: &mut EngineRun, node: NodeId) {
    // No peer tells a server that it has founded the cluster alone.
    let members = &run.world.recorder.model().members;
    let has_changed = members.as_ref().is_some_and(|(at, _)| *at > Index(0));
    let joins = run.world.plan.cluster.nodes == 1 && has_changed;
    run.hooks.of_mut(node).founding = if joins {
        Founding::Joins
    } else {
        Founding::KnowsFounders
    };
    let empty = run.world.plan.new_disk(node);
    replace_disk(run, node, empty, DISK_WIPED, RepairFact::BeginsEmpty);
}

fn replace_disk(
    run: &mut EngineRun,
    node: NodeId,
    disk: SimFs,
    kind: &'static str,
    fact: RepairFact,
) {
    let (before, short) = (held_by_members(run), run.world.plan.disk.short);
    disk.power_cut(&Fates::KeepAll);
    disk.record_ops(true);
    if !run.world.is_healed() {
        disk.short_io(short);
    }
    let machine = run.world.machine(node);
    (machine.disk, machine.armed_crash) = (disk, None);
    run.record(Some(node), TraceEvent::Fault { kind });
    tell_repair(run, node, fact);
    count_survivors(
        run, node, &before, "snapshot", /* is_identified */ false,
    );
}

fn delete_file(run: &mut EngineRun, node: NodeId, files: &str, draw: u64) -> StepNote {
    let (before, name) = (held_by_members(run), files.to_owned());
    let (pattern, disk) = (
        Pattern { kind: None, name },
        run.world.machine(node).disk.clone(),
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
    disk.short_io(run.world.plan.disk.short);
    let machine = run.world.machine(node);
    (machine.disk, machine.armed_crash) = (disk, None);
    run.record(Some(node), TraceEvent::Fault { kind: FILE_DELETED });
    run.world
        .recorder
        .fact(node, Fact::FileIsDamaged(name, None));
    tell_repair(run, node, RepairFact::LosesFile(name));
    count_survivors(run, node, &before, name, /* is_identified */ false);
    stopped(node, &format!("{name} is deleted"))
}

fn rot_entries(run: &mut EngineRun, node: NodeId, mask: u64, headers: bool, draw: u64) -> StepNote {
    let before = held_by_members(run);
    let mut found = copies(&run.world.machine(node).disk);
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
            run.world
                .recorder
                .fact(node, Fact::FileIsDamaged(&damage.file, damage.sector));
            let flipped = run.world.machine(node).disk.damage(&damage, draw);
            let kind = flipped.expect("the record is there").kind.observed();
            run.record(Some(node), TraceEvent::Fault { kind });
            indexes.insert(copy.position.index.0);
        }
    }
    count_survivors(run, node, &before, "", /* is_identified */ true);
    stopped(node, &format!("a bit flips in the entries {indexes:?}"))
}

/// [`SimFs::damage`], of which the checkers learn the consequences.
pub(super) fn damage_disk(
    run: &mut EngineRun,
    node: NodeId,
    damage: &Damage,
    draw: u64,
) -> Option<Damage> {
    let disk = run.world.machine(node).disk.clone();

    let (before, undamaged) = (held_by_members(run), disk.fork());
    let damage = disk.damage(damage, draw)?;
    let name = damage.file.rsplit('/').next().unwrap_or_default();
    run.world
        .recorder
        .fact(node, Fact::FileIsDamaged(name, damage.sector));
    // The first flipped bit of a file's header or of a record, or any in a snapshot's data.
    let is_identified = damage.kind == DamageKind::Rot
        && if damage.sector == Some(0) {
            has_intact_header(&undamaged, name)
        } else {
            name == "snapshot" || copies(&disk).len() + 1 == copies(&undamaged).len()
        };
    count_survivors(run, node, &before, name, is_identified);
    Some(damage)
}

/// What the members have. A machine that is no member is not asked for its entries.
pub(super) fn held_by_members(run: &EngineRun) -> Held {
    held_by(run, |id| run.world.recorder.model().is_member(id))
}

/// What those of the active machines have for which `counts` holds.
pub(super) fn held_by(run: &EngineRun, counts: impl Fn(NodeId) -> bool) -> Held {
    let (mut held, model) = (Held::default(), run.world.recorder.model());
    let machines = run.world.machines.iter();
    for machine in machines.filter(|it| it.duty == Duty::Active && counts(it.id)) {
        let store = &model.node(machine.id).store;
        held.term = held.term.max(store.hard_state().term);
        if let Some(snapshot) = store.snapshot()
            && !(repair_check(run).survivors.bad_snapshots)
                .contains(&(machine.id, snapshot.last_index))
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
fn count_survivors(
    run: &mut EngineRun,
    node: NodeId,
    before: &Held,
    file: &str,
    is_identified: bool,
) {
    if file == "snapshot" {
        tell_repair(run, node, RepairFact::LosesSnapshot);
    }
    let damage = RepairFact::IsDamaged {
        before,
        after: &held_by_members(run),
        applied: run.world.machine(node).status.applied,
        is_identified,
    };
    tell_repair(run, node, damage);
}

fn stopped(node: NodeId, loss: &str) -> StepNote {
    Described(
        format!("n{node}: {loss}"),
        format!("n{node} is stopped, and {loss}."),
    )
}
