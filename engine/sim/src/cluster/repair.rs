//! Shows `check/repair` the inside of members that repair themselves, and demands of them at the end
//! of a run that they are repaired.

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use afterimage_engine::raft::Body;
use afterimage_engine::repair::{Doubt, Envelope, Position};
use afterimage_engine::{Host, NodeId};
use afterimage_sim::check::{DiskDamage, Exemption, Fact};
use afterimage_sim::disk::SimFs;
use afterimage_sim::execute::env::SimEnv;
use afterimage_sim::execute::protocol::{Hooks, Machine, Process};
use afterimage_sim::execute::world::Duty;
use afterimage_sim::fault_model::WaitCause;
use afterimage_sim::member::Claim;
use afterimage_sim::plan::timeout_us;
use afterimage_sim::trace::Contents;

use super::EngineRun;
use super::forks::has_left_fault_model;
use super::losses::held_by_members;
use super::waste::judge_waste;
use crate::check::on_disk::copies::ambiguous_tails;
use crate::check::repair::{RepairCheck, RepairFact, Word, known_members};
use crate::check::{EngineCheckers, EngineFact, tell};
use crate::node::{Engine, recover, store_options, unreadable_file};

/// A handshake takes three messages, which must fit into less than half an election timeout.
const LATE_PER_TIMEOUT: u64 = 10;

pub(super) fn engine(machine: &Machine) -> Option<&Engine> {
    match &machine.member.process {
        Process::Up(member) => (&**member as &dyn Any).downcast_ref(),
        _ => None,
    }
}

fn host_on(copy: &SimFs) -> Host {
    let (fs, env) = (copy.boot(), Arc::new(SimEnv::new(0, "scrub")));
    Host { fs, env }
}

/// What the checker of repairs knows.
#[inline]
pub(super) fn repair_check(run: &EngineRun) -> &RepairCheck {
    run.world
        .recorder
        .checkers()
        .further::<EngineCheckers>()
        .repair()
}

pub(super) fn tell_repair(run: &mut EngineRun, node: NodeId, fact: RepairFact) {
    tell(&mut run.world.recorder, node, EngineFact::Repair(&fact));
}

pub(super) fn judge_open(run: &mut EngineRun, node: NodeId, contents: &Contents) {
    let doubt = engine(run.world.machine(node)).and_then(Engine::doubt);
    if repair_check(run).loses_writes(node) {
        let held = held_by_members(run);
        tell_repair(run, node, RepairFact::LosesWrites(&held));
    }
    if doubt.is_some() && !run.world.plan.disk.short.is_never() {
        for segment in ambiguous_tails(&run.world.machine(node).disk) {
            run.world.recorder.fault("doubt-without-damage");
            tell_repair(run, node, RepairFact::HasAmbiguousTail(&segment));
        }
    }
    tell_repair(run, node, RepairFact::Opens(doubt, contents));
    if repair_check(run).open_lacks_unsaved_doubt {
        run.world.recorder.fault("doubt-not-saved");
    }
    if repair_check(run).open_has_lost {
        run.world
            .recorder
            .exempt(Exemption::StoreRestarts(node, contents));
    }
    if doubt.is_some() && repair_check(run).open_has_lost {
        tell(&mut run.world.recorder, node, EngineFact::StartsInDoubt);
        run.world.recorder.exempt(Exemption::InDoubt(node));
    }
    judge_reach(run, node);
}

/// The process is about to end with an error.
pub(super) fn judge_end(run: &mut EngineRun, node: NodeId) {
    if engine(run.world.machine(node)).is_some_and(Engine::is_closing) {
        tell_repair(run, node, RepairFact::Closes);
    }
}

pub(super) fn judge_doubt(run: &mut EngineRun, node: NodeId) {
    let doubt = engine(run.world.machine(node)).and_then(Engine::doubt);
    // A member that stops for good has a doubt only to keep it from leading until the stop is saved.
    if repair_check(run).doubt(node) != doubt && !repair_check(run).is_stopping(node) {
        tell_repair(run, node, RepairFact::Doubts(doubt));
        run.world.recorder.exempt(Exemption::InDoubt(node));
        run.report_faults();
    }
}

#[inline]
pub(super) fn judge_tick(run: &mut EngineRun, node: NodeId) {
    tell_repair(run, node, RepairFact::Ticks);
    judge_reach(run, node);
    let timeout_ticks = run.world.plan.cluster.election_ticks.into();
    if repair_check(run).ticks(node).is_multiple_of(timeout_ticks) && !has_left_fault_model(run) {
        judge_waste(run, node);
        if is_whole_again(run, node) {
            count_as_repaired(run, node);
        }
    }
}

fn judge_reach(run: &mut EngineRun, node: NodeId) {
    if repair_check(run).awaits_witnesses(node) {
        let mut peers = run.world.ids();
        peers.retain(|peer| is_in_reach(run, node, *peer));
        tell_repair(run, node, RepairFact::Reaches(&peers));
    }
}

pub(super) fn is_in_reach(run: &EngineRun, node: NodeId, peer: NodeId) -> bool {
    let machine = &run.world.machines[peer.0 as usize - 1];
    machine.is_up()
        && machine.paused_until_us.max(machine.member.busy_until_us) <= run.world.now_us
        && !run.world.net.is_cut(node, peer)
        && !run.world.net.is_cut(peer, node)
}

/// What a message that `from` sends now could tell its receiver.
#[inline]
pub(super) fn judge_send(run: &mut EngineRun, (from, to): (NodeId, NodeId), delay_us: u64) -> Word {
    if delay_us > timeout_us(&run.world.plan) / LATE_PER_TIMEOUT {
        tell_repair(run, from, RepairFact::SendsLateTo(to));
    }
    let sender = &run.world.machines[from.0 as usize - 1];
    repair_check(run).word(from, to, engine(sender).and_then(Engine::doubt))
}

/// The claim of a message as its receiver takes it: one of another incarnation counts for
/// nothing.
pub(super) fn judge_delivery(
    run: &mut EngineRun,
    (from, to): (NodeId, NodeId),
    (word, number): (Word, u64),
    envelope: &Envelope,
    claim: Claim,
) -> Claim {
    let Some(receiver) = engine(run.world.machine(to)) else {
        return claim;
    };
    if !receiver.knows_sender(envelope) {
        tell_repair(run, to, RepairFact::Drops { from, word });
        return Claim::Nothing;
    }
    tell(
        &mut run.world.recorder,
        to,
        EngineFact::Takes(envelope, number),
    );
    if let Some(message) = envelope.message()
        && let Body::Snapshot { meta, .. } = &message.body
    {
        run.world
            .recorder
            .fact(to, Fact::TakesSnapshot(message.term, meta.last_index));
    }
    if matches!(envelope.name(), "snapshot" | "fetched-piece") {
        tell_repair(run, to, RepairFact::TakesPiece(from));
    }
    let last = envelope.message().and_then(|message| match message.body {
        Body::Vote {
            last_index,
            last_term,
            ..
        } => Some(Position::new(last_term, last_index)),
        _ => None,
    });
    let joins = run.hooks.joins(to);
    tell_repair(
        run,
        to,
        RepairFact::Takes {
            from,
            word,
            last,
            joins,
            is_hello: envelope.name() == "hello",
        },
    );
    claim
}

/// Whether the member has had a damaged disk, and must repair it.
pub(super) fn must_repair(run: &EngineRun, id: NodeId) -> bool {
    let damage = run.world.recorder.model().node(id).disk_damage;
    run.is_in_core(id)
        && matches!(damage, DiskDamage::Detectable | DiskDamage::Silent)
        && run.world.machines[id.0 as usize - 1].duty == Duty::Active
}

/// Whether a member that counts as damaged has made good all that it lost, and has no damage left
/// in its log, its snapshot or its hard state.
fn is_whole_again(run: &EngineRun, id: NodeId) -> bool {
    let model = run.world.recorder.model();

    if model.is_healthy(id) || !repair_check(run).has_made_good(id, run.world.active(), model) {
        return false;
    }
    let copy = run.world.machines[id.0 as usize - 1].disk.fork();
    let hides_damage = copy.evict();
    if hides_damage {
        return false;
    }
    let mut reading = pin!(recover(
        host_on(&copy),
        store_options(&run.world.plan.cluster, &run.world.plan.node.limits)
    ));
    let read = loop {
        let mut context = Context::from_waker(Waker::noop());
        if let Poll::Ready(read) = reading.as_mut().poll(&mut context) {
            break read;
        }
    };
    read.is_ok_and(|contents| RepairCheck::is_complete(&contents, &model.node(id).store))
}

pub(super) fn count_as_repaired(run: &mut EngineRun, id: NodeId) {
    run.world.recorder.exempt(Exemption::Repaired(id));
    // The availability check begins to count now.
    run.report_faults();
}

/// The error says what is left to do.
pub(super) fn is_repaired(run: &EngineRun, machine: &Machine) -> Result<(), String> {
    let id = machine.id;
    if let Some(doubt) = repair_check(run).doubt(id) {
        return Err(format!("n{id} says that it {doubt}"));
    }
    if !must_repair(run, id) {
        return Ok(());
    }
    let copy = machine.disk.fork();
    copy.evict();
    match unreadable_file(
        host_on(&copy),
        store_options(&run.world.plan.cluster, &run.world.plan.node.limits),
    ) {
        Some(why) => Err(format!("n{id} has not found its damage: {why}")),
        None => Ok(()),
    }
}

/// Why too little has survived for the cluster to converge, if that is so.
pub(super) fn wait_cause(run: &EngineRun) -> Option<WaitCause> {
    let check = repair_check(run);
    if check.is_loss_accepted {
        return None;
    }
    let model = run.world.recorder.model();
    let lacks_own_voters = |id: NodeId| {
        (model.node(id).membership.as_ref()).is_some_and(|(_, members)| {
            let running = run.world.active().map(|it| (it, check.doubt(it)));
            lacks_voters(id, &members.voters, running)
        })
    };
    let is_there = |id: NodeId| {
        let machine = &run.world.machines[id.0 as usize - 1];
        // Without a peer, a founder refuses a damaged directory.
        let refuses = machine.member.failed_opens > 0 && model.is_quorum(|voter| voter == id);
        // The disk of the only voter may have gone back to voters that have left since, and are
        // stopped or have lost their votes.
        let is_stranded =
            check.has_gone_back(id) && lacks_own_voters(id) && model.is_quorum(|voter| voter == id);
        run.is_in_core(id)
            && machine.duty == Duty::Active
            && !(refuses && must_repair(run, id))
            && !is_stranded
    };
    let is_gone = |id: &NodeId| model.is_member(*id) && !is_there(*id);
    let (survivors, held) = (&check.survivors, held_by_members(run));
    // A member whose disk has lost its log unnoticed has no doubt. But it may be no voter by what is
    // left, or know only voters that have left. If all members are like that, none can be elected.
    let is_blank = |id: &NodeId| {
        let known = known_members(*id, run.hooks.joins(*id), model);
        let is_voter = known.is_some_and(|it| it.voters.contains(id));
        (!is_voter || lacks_own_voters(*id))
            && check.has_gone_back(*id)
            && check.doubt(*id).is_none()
    };
    let mut members = run
        .world
        .ids()
        .into_iter()
        .filter(|id| model.is_member(*id));
    if members.all(|id| is_blank(&id) || !is_there(id)) && survivors.lack_an_entry(&held) {
        Some(WaitCause::MemberGone)
    } else if model.is_quorum(|id| is_there(id) && check.doubt(id).is_none()) {
        None
    } else if run.world.ids().iter().any(is_gone) {
        Some(WaitCause::MemberGone)
    } else if survivors.lack_an_entry(&held) {
        Some(WaitCause::NoIntactCopy)
    } else if survivors.can_elect(&held, model, |id| {
        !survivors.without_identities.contains(&id)
    }) {
        None
    } else if survivors.can_elect(&held, model, |id| check.doubt(id) != Some(Doubt::Votes)) {
        Some(WaitCause::LogEndsUnknown)
    } else {
        Some(WaitCause::VotesForgotten)
    }
}

/// Whether too few of the `running` members could vote for member `id`.
fn lacks_voters(
    id: NodeId,
    voters: &[NodeId],
    running: impl Iterator<Item = (NodeId, Option<Doubt>)>,
) -> bool {
    let able = running
        .filter(|(it, doubt)| voters.contains(it) && (*it == id || *doubt != Some(Doubt::Votes)));
    able.count() * 2 <= voters.len()
}

#[test]
fn only_a_voter_that_is_stopped_or_without_its_votes_strands_a_member() {
    let (voters, lost) = ([NodeId(1), NodeId(2)], Some(Doubt::Votes));
    let lacks = |peer, doubt| {
        lacks_voters(
            NodeId(1),
            &voters,
            [(NodeId(1), lost), (NodeId(peer), doubt)].into_iter(),
        )
    };
    assert!(lacks(2, lost) && lacks(3, None));
    assert!(!lacks(2, None) && !lacks(2, Some(Doubt::Entries(Position::default()))));
}
