//! An *opening* is a few steps that bring a cluster into a rare situation, in which the random faults
//! of a dense plan then strike. By chance alone, few plans get there and have a fault left.

use afterimage_engine::NodeId;
use afterimage_sim::disk::{FaultKind, OpKind};
use afterimage_sim::generate::aims::aim;
use afterimage_sim::generate::dense_striker::DenseStriker;
use afterimage_sim::generate::ratio;
use afterimage_sim::generate::strikes::{self, DenseStrike, Striker};
use afterimage_sim::plan::{Action, Loss, MessageKind, Milestone, NodeSetup, Plan, Side, Target};

use super::capacity::Needs;
use super::held::held_across_terms;
use super::small_disks;

/// Adds its steps from this time on, and changes the settings that it depends on. Returns the time at
/// which the cluster is in the situation, and `any` the member that it is about.
pub(super) type Opening = fn(&mut DenseStriker, &mut Plan, u64) -> u64;

/// One that is listed several times is drawn more often.
pub(super) const OPENINGS: [Opening; 22] = [
    behind_a_snapshot,
    behind_a_snapshot,
    behind_a_snapshot,
    dead_tail,
    dead_tail,
    rival_leaders,
    changing_members,
    last_copies,
    late_witness,
    short_of_space,
    scattered_damage,
    hole_in_the_log,
    last_snapshot,
    damage_in_another_situation,
    leaders_on_full_disks,
    one_segment_fills_the_disk,
    one_after_another,
    one_after_another,
    held_across_terms,
    held_across_terms,
    second_sender,
    last_copies_on_full_disks,
];

/// Those that can follow any situation.
pub(super) const SEQUELS: [Opening; 7] = [
    behind_a_snapshot,
    dead_tail,
    rival_leaders,
    changing_members,
    last_copies,
    scattered_damage,
    last_snapshot,
];

/// So many entries of the mean size take three times the least reserve: see `capacity.rs`.
const ENTRIES_OF_A_FULL_DISK: u64 = 220;

const IT: Target = Target::Any;
const SNAPSHOT: MessageKind = MessageKind::new("snapshot");

/// A member receives or restores a snapshot, perhaps while the leader changes.
fn behind_a_snapshot(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    purge_often(it, plan);
    let (side, for_ms) = (it.member(), it.timeouts(1, 3));
    it.generator.cut_off(at_ms, side, false, for_ms);
    at_ms += for_ms;
    let receives = Milestone::Receives(SNAPSHOT);
    let until = *it.rng().pick(&[receives, receives, Milestone::Installs]);
    it.wait(at_ms, IT, until);
    if it.rng().chance(ratio(1, 2)) {
        it.strike(strikes::slow, at_ms, IT);
    }
    if it.rng().chance(ratio(1, 2)) {
        it.strike(strikes::transfer, at_ms, Target::Leader);
    }
    at_ms
}

/// The leader changes in the middle of a transfer, while the log stands still. So the next leader's
/// snapshot often ends at the same entry, and has other bytes.
fn second_sender(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    purge_often(it, plan);
    (plan.cluster.snapshot_every, plan.cluster.chunk_bytes) = (it.rng().between(6, 20), 64);
    let (behind, for_ms) = (it.member(), it.timeouts(2, 4));
    it.generator.cut_off(at_ms, behind, false, for_ms);
    at_ms += for_ms;
    it.wait(
        at_ms,
        IT,
        Milestone::Sends(MessageKind::new("snapshot-wanted")),
    );
    let (all, for_ms) = (it.everybody(), it.timeouts(2, 4));
    it.lose_all(at_ms, all, MessageKind::APPEND, for_ms);
    it.lose_all(at_ms, Side::Leader, SNAPSHOT, for_ms);
    let strike: DenseStrike = *it.rng().pick(&[strikes::transfer, strikes::kill]);
    it.strike(strike, at_ms, Target::Leader);
    it.wait(at_ms, IT, Milestone::Leads);
    it.wait(at_ms, IT, Milestone::Installs);
    at_ms
}

/// A deposed leader returns with entries that nobody else has. The last may be a change of members.
fn dead_tail(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    // Each attempt of a client adds to the tail.
    (plan.workload.clients, plan.workload.timeout_ms) = (3, 30);
    if it.rng().chance(ratio(2, 3)) {
        purge_often(it, plan);
    }
    plan.workload.think_ms_max = 100;
    let for_ms = it.timeouts(1, 3);
    it.lose_all(at_ms, Side::Leader, MessageKind::APPEND, for_ms);
    at_ms += for_ms - 1;
    if it.rng().chance(ratio(1, 2)) {
        let target = it.generator.target();
        it.strike(strikes::CHANGE, at_ms, target);
    }
    let for_ms = it.timeouts(2, 4);
    it.generator.cut_off(at_ms, Side::Leader, false, for_ms);
    at_ms += for_ms;
    let until = *it.rng().pick(&[
        Milestone::Sends(MessageKind::new("append-rejected")),
        Milestone::Truncates,
        Milestone::Receives(SNAPSHOT),
    ]);
    it.wait(at_ms, IT, until);
    at_ms
}

/// Each new leader is cut off before, or just after, its first entry has left.
fn rival_leaders(it: &mut DenseStriker, _: &mut Plan, mut at_ms: u64) -> u64 {
    for _ in 0..it.rng().between(1, 3) {
        let for_ms = it.timeouts(2, 3);
        it.generator.cut_off(at_ms, Side::Leader, false, for_ms);
        it.wait(at_ms, IT, Milestone::Leads);
        at_ms += *it.rng().pick(&[0, 0, 2, 10]);
    }
    at_ms
}

/// One change of members is under way, after another.
fn changing_members(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    if it.rng().chance(ratio(1, 2)) {
        purge_often(it, plan);
    }
    for _ in 0..2 {
        at_ms += it.timeouts(0, 1);
        let target = it.generator.target();
        it.strike(strikes::CHANGE, at_ms, target);
    }
    it.wait(at_ms, IT, Milestone::Appends);
    at_ms
}

/// A member loses data that only a bare majority had, and the rest of that majority goes away.
fn last_copies(it: &mut DenseStriker, _: &mut Plan, mut at_ms: u64) -> u64 {
    let mut members = Vec::from_iter((1..=it.generator.nodes).map(NodeId));
    it.rng().shuffle(&mut members);
    let victim = Target::Node(members.remove(0));
    let (informed, behind) = members.split_at(members.len().div_ceil(2));
    let (behind_ms, away_ms) = (it.timeouts(2, 4), it.timeouts(3, 7));
    for (ids, from_ms, for_ms) in [(behind, 0, behind_ms), (informed, behind_ms, away_ms)] {
        let mut ids = ids.to_vec();
        ids.sort();
        (it.generator).cut_off(at_ms + from_ms, Side::Nodes(ids), false, for_ms);
    }
    at_ms += behind_ms;
    at_ms += it.generator.harm(at_ms, victim);
    it.wait(at_ms, victim, Milestone::Up);
    at_ms + it.timeouts(0, 3)
}

/// A member goes back in time, and then loses more. The peer that knew most of it returns last.
fn late_witness(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    at_ms += it.timeouts(1, 2);
    it.wait(
        at_ms,
        IT,
        Milestone::Sends(MessageKind::new("append-accepted")),
    );
    at_ms += plan.net.latency_us_max.div_ceil(1000);
    let (away_ms, by_ms) = (it.timeouts(3, 7), it.rng().between(10, 40));
    it.generator.cut_off(at_ms, Side::Leader, false, away_ms);
    let down_ms = it.timeouts(0, 1);
    (it.generator).push(at_ms, Loss::RollBack { by_ms }.action(IT, down_ms));
    let soon_ms = at_ms + it.gap_ms();
    it.strike(strikes::DAMAGE, soon_ms, IT);
    // So its first repair is still under way.
    let (all, for_ms) = (it.everybody(), it.timeouts(0, 8));
    it.lose_all(at_ms, all, MessageKind::APPEND, 1 + for_ms);
    at_ms + away_ms
}

/// A bare majority commits alone. A part of it goes back in time, and commits other entries with the
/// members that were behind. Then the rest returns. This leaves the fault model, so it is not in [`OPENINGS`].
pub(super) fn two_histories(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    if it.rng().chance(ratio(1, 2)) {
        purge_often(it, plan);
    }
    let mut members = Vec::from_iter((1..=it.generator.nodes).map(NodeId));
    it.rng().shuffle(&mut members);
    let minority = (members.len() - 1) / 2;
    let (behind, majority) = members.split_at_mut(minority);
    let (witnesses, forgetful) =
        majority.split_at_mut(it.rng().between(1, minority as u64) as usize);
    behind.sort();
    witnesses.sort();
    let by_ms = it.timeouts(3, 5);
    (it.generator).cut_off(at_ms, Side::Nodes(behind.to_vec()), false, by_ms);
    // With a new leader on each side, a term is used twice.
    if it.rng().chance(ratio(1, 2)) {
        it.strike(
            strikes::transfer,
            at_ms + by_ms / 2,
            Target::Node(forgetful[0]),
        );
    }
    at_ms += by_ms;
    let away_ms = it.timeouts(3, 7);
    (it.generator).cut_off(at_ms, Side::Nodes(witnesses.to_vec()), false, away_ms);
    for id in forgetful {
        (it.generator).push(at_ms, Loss::RollBack { by_ms }.action(Target::Node(*id), 0));
    }
    at_ms += away_ms - 1;
    match it.rng().below(4) {
        0 => it.generator.cut_power(at_ms, Target::Node(witnesses[0]), 0),
        1 => it.strike(strikes::DAMAGE, at_ms, Target::Node(witnesses[0])),
        2 => return scatter(it, at_ms),
        _ => {}
    }
    at_ms
}

/// Another situation, which a member meets with little free space but for its reserve.
fn short_of_space(it: &mut DenseStriker, plan: &mut Plan, at_ms: u64) -> u64 {
    plan.cluster.reserve_bytes = 1 << 15;
    let opening: Opening = *it
        .rng()
        .pick(&[behind_a_snapshot, dead_tail, scattered_damage]);
    let at_ms = opening(it, plan, at_ms);
    it.strike(strikes::fill, at_ms, IT);
    at_ms
}

/// The logs have filled all disks for good, and leaders change before they can commit. So entries
/// that wait for space are replaced, and terms and votes wait behind them.
fn leaders_on_full_disks(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    small_disks::large_commands(plan, &mut it.generator);
    let value_bytes_max = u64::from(plan.workload.value_bytes_max);
    // A restart frees the preallocated segment, so a large one leaves room.
    plan.cluster.segment_bytes = (value_bytes_max * *it.rng().pick(&[1, 1, 2])).max(1024);
    plan.cluster.snapshot_every = 100_000;
    plan.cluster.trailing_entries = *it.rng().pick(&[0, 5000]);
    small_disks::impatient_clients(plan, &mut it.generator);
    // Whatever else would slow the logs down, or purge them.
    plan.node.snapshot_bytes = NodeSetup::server().snapshot_bytes;
    (plan.node.lag_us_max, plan.node.read_us_max) = (0, 0);
    if it.rng().chance(ratio(3, 4)) {
        small_disks::without_ways_out(plan);
    }
    let fills_the_disk = Action::Await {
        target: Target::Leader,
        until: Milestone::Appends,
        nth: ENTRIES_OF_A_FULL_DISK,
        within_ms: 20 * it.timeout_ms,
    };
    it.generator.push(at_ms, fills_the_disk);
    if it.rng().chance(ratio(1, 4)) {
        // The leader has a tail on its disk that the others lack.
        let for_ms = it.timeouts(0, 1) + 1;
        it.lose_all(at_ms, Side::Leader, MessageKind::APPEND, for_ms);
        at_ms += for_ms - 1;
    }
    // After a restart, a member does not know what is committed, and can save no snapshot.
    let restarts = *it.rng().pick(&[ratio(1, 1), ratio(1, 1), ratio(2, 3)]);
    for target in small_disks::members(plan) {
        let bytes = *it.rng().pick(&[0, 0, 0, 4096]);
        it.generator.push(at_ms, small_disks::left(target, bytes));
        if it.rng().chance(restarts) {
            let down_ms = it.timeouts(0, 1);
            it.generator.push(at_ms, Action::Kill { target, down_ms });
        }
    }
    small_disks::depose_leaders(&mut it.generator, it.timeout_ms, at_ms)
}

/// The disks are so small that the log never rolls. The last segment is never purged, so a member has
/// to begin another on a full disk.
fn one_segment_fills_the_disk(it: &mut DenseStriker, plan: &mut Plan, at_ms: u64) -> u64 {
    small_disks::large_commands(plan, &mut it.generator);
    small_disks::impatient_clients(plan, &mut it.generator);
    small_disks::without_ways_out(plan);
    (plan.workload.value_bytes_max, plan.cluster.append_bytes_max) = (1000, 1000);
    plan.cluster.snapshot_every = 100_000;
    plan.cluster.reserve_bytes = Needs::of(plan).reserve_bytes;
    let disk_bytes = Needs::of(plan).disk_bytes();
    // The engine shortens its segments on a small disk, but to no less than a 32nd.
    plan.cluster.segment_bytes = 32 * disk_bytes;
    for target in small_disks::members(plan) {
        let bytes = disk_bytes + it.rng().below(disk_bytes / 8);
        it.generator.push(0, small_disks::left(target, bytes));
    }
    let is_full = Action::Await {
        target: IT,
        until: *it.rng().pick(&[Milestone::Stalls, Milestone::Saves]),
        nth: 1,
        within_ms: 20 * it.timeout_ms,
    };
    it.generator.push(at_ms, is_full);
    at_ms
}

/// A second situation arises while the cluster is in the first.
fn one_after_another(it: &mut DenseStriker, plan: &mut Plan, at_ms: u64) -> u64 {
    let first: Opening = *it.rng().pick(&SEQUELS);
    let at_ms = first(it, plan, at_ms) + it.gap_ms();
    let second: Opening = *it.rng().pick(&SEQUELS);
    second(it, plan, at_ms)
}

/// Each member loses another entry, so they must fetch from each other before any can lead.
fn scattered_damage(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    plan.cluster.snapshot_every = plan.cluster.snapshot_every.max(20);
    at_ms += it.timeouts(1, 2);
    scatter(it, at_ms)
}

/// The files that were set aside have the last copies, and take the space that their members lack.
fn last_copies_on_full_disks(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    plan.cluster.snapshot_every = 1000;
    plan.workload.value_bytes_max = 16;
    at_ms += it.timeouts(1, 2);
    let (all, for_ms) = (it.everybody(), it.timeouts(4, 6));
    it.lose_all(at_ms, all, MessageKind::new("fetched"), for_ms);
    // A member that writes nothing measures its space only in the open.
    for target in small_disks::members(plan) {
        // Enough for the open, and too little for a spare segment.
        let bytes = *it.rng().pick(&[512, 1024, 1024]);
        it.generator.push(
            at_ms,
            Action::Full {
                target,
                bytes,
                for_ms,
            },
        );
    }
    scatter(it, at_ms) + it.timeouts(2, 4)
}

fn scatter(it: &mut DenseStriker, at_ms: u64) -> u64 {
    let mut places = [0, 1, 2, 3, 4, 5];
    it.rng().shuffle(&mut places);
    for (id, place) in (1..=it.generator.nodes).zip(places) {
        let (mask, headers) = (1 << place, true);
        let (target, down_ms) = (Target::Node(NodeId(id)), it.timeouts(0, 1));
        let loses = Loss::RotEntries { mask, headers }.action(target, down_ms);
        it.generator.push(at_ms, loses);
    }
    disturb_one_of(it, &["holdings", "fetch", "fetched", "clearance"], at_ms)
}

/// Waits for a message of the repair, which may be lost.
fn disturb_one_of(it: &mut DenseStriker, kinds: &[&'static str], at_ms: u64) -> u64 {
    let kind = MessageKind::new(it.rng().pick::<&str>(kinds));
    if it.rng().chance(ratio(1, 2)) {
        let (all, for_ms) = (it.everybody(), it.timeouts(2, 4));
        it.lose_all(at_ms, all, kind, for_ms);
    }
    it.wait(at_ms, IT, Milestone::Sends(kind));
    at_ms
}

/// The only snapshot is that of a member which can't be elected, so the others must fetch it.
fn last_snapshot(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    purge_often(it, plan);
    at_ms += it.timeouts(1, 2);
    let holder = it.rng().between(1, plan.cluster.nodes.into());
    for id in 1..=it.generator.nodes {
        let file = if id == holder {
            "hardstate"
        } else {
            "snapshot"
        };
        let down_ms = it.timeouts(0, 1);
        it.generator.push(
            at_ms,
            Loss::Delete { file }.action(Target::Node(NodeId(id)), down_ms),
        );
    }
    disturb_one_of(it, &["fetch-piece", "fetched-piece"], at_ms)
}

/// All members are damaged while their logs differ.
fn damage_in_another_situation(it: &mut DenseStriker, plan: &mut Plan, at_ms: u64) -> u64 {
    let opening: Opening = *it
        .rng()
        .pick(&[dead_tail, dead_tail, rival_leaders, changing_members]);
    let at_ms = opening(it, plan, at_ms);
    scatter(it, at_ms)
}

/// A member starts with whole sectors missing from the middle of a segment.
fn hole_in_the_log(it: &mut DenseStriker, plan: &mut Plan, at_ms: u64) -> u64 {
    (plan.cluster.segment_bytes, plan.workload.value_bytes_max) = (16_384, 2000);
    let target = Target::Node(NodeId(it.rng().between(1, plan.cluster.nodes.into())));
    let trigger = aim(OpKind::Sync, "log-*", 1).failure(1, FaultKind::Lost);
    it.generator.push(at_ms, Action::Fail { target, trigger });
    for _ in 0..it.rng().between(2, 4) {
        it.wait(at_ms, target, Milestone::Durable);
    }
    let down_ms = it.timeouts(0, 1);
    it.generator.cut_power(at_ms, target, down_ms);
    at_ms + down_ms
}

fn purge_often(it: &mut DenseStriker, plan: &mut Plan) {
    let Plan {
        cluster, workload, ..
    } = plan;
    (cluster.snapshot_every, cluster.trailing_entries) = (it.rng().between(2, 6), 0);
    (cluster.segment_bytes, workload.value_bytes_max) = (1024, 600);
    workload.think_ms_max = workload.think_ms_max.min(30);
}

#[cfg(test)]
mod tests {
    use afterimage_sim::rng::SimRng;
    use afterimage_sim::run::{Detail, RunOptions};

    use super::*;
    use crate::generate::dense;

    const RUNS: usize = 12;

    fn traces(opening: Opening) -> Vec<String> {
        let vocabulary = dense::vocabulary(false);
        let plans = (1..).map(|seed| dense::draw(&vocabulary, seed));
        let plans = plans.filter(|plan| plan.cluster.nodes >= 3);
        Vec::from_iter(plans.take(RUNS).map(|mut plan| {
            let rng = SimRng::new(plan.seed, "test");
            dense::begin_with_one_of(&vocabulary, &[opening], &mut plan, rng);
            let options = RunOptions::default().traced(Detail::Story);
            let report = crate::runner(None).run_with(&plan, options);
            Vec::from_iter(report.trace.unwrap().split_whitespace()).join(" ")
        }))
    }

    #[test]
    fn each_opening_leads_to_its_situation_more_often_than_chance() {
        let by_chance = traces(|_, _, at_ms| at_ms);
        let signs: [(Opening, &str); 14] = [
            (one_segment_fills_the_disk, "stalled no space"),
            (leaders_on_full_disks, "set_len reserve.tmp"),
            (two_histories, "has another history"),
            (behind_a_snapshot, "snapshot-wanted"),
            (dead_tail, "truncate"),
            (rival_leaders, "role leader term=3"),
            (changing_members, "proposes it as"),
            (last_copies, "repairs itself"),
            (late_witness, "remembers more of it"),
            (short_of_space, "enospc"),
            (scattered_damage, "took the entries"),
            (hole_in_the_log, "is damaged, and is kept"),
            (held_across_terms, "role leader term=4"),
            (last_copies_on_full_disks, "fetched (loss)"),
        ];
        let counts = signs.map(|(opening, sign)| {
            let count = |traces: &[String]| traces.iter().filter(|it| it.contains(sign)).count();
            (sign, count(&traces(opening)), count(&by_chance))
        });
        assert!(
            counts
                .iter()
                .all(|(_, with, without)| *with >= without + RUNS / 4),
            "{counts:?}"
        );
    }
}
