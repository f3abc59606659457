//! Shows `check/repair` the inside of members that repair themselves, and demands of them at the end
//! of a run that they are repaired.

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use afterimage_engine::raft::Body;
use afterimage_engine::repair::{Doubt, Envelope, Position};
use afterimage_engine::{Host, NodeId};

use super::ProtocolRun;
use super::member_state::Machine;
use super::process::Process;
use crate::check::on_disk::copies::ambiguous_tails;
use crate::check::repair::{RepairCheck, RepairFact, Word, known_members};
use crate::check::{DiskDamage, Exemption, Fact, Observation};
use crate::disk::SimFs;
use crate::execute::engine::{Engine, recover, store_options, unreadable_file};
use crate::execute::env::SimEnv;
use crate::execute::world::Duty;
use crate::model::fault_model::WaitCause;
use crate::model::member::Claim;
use crate::model::member::erased::AnyMessage;
use crate::model::plan::timeout_us;
use crate::model::trace::Contents;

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

impl ProtocolRun {
    /// What the checker of repairs knows, if the members repair themselves.
    pub(super) fn repair(&self) -> Option<&RepairCheck> {
        self.world.recorder.checkers().repair()
    }

    pub(super) fn tell_repair(&mut self, node: NodeId, fact: RepairFact) {
        self.world
            .recorder
            .observe(Observation::Repair(node, &fact));
    }

    pub(super) fn judge_open(&mut self, node: NodeId, contents: &Contents) {
        let doubt = engine(self.world.machine(node)).and_then(Engine::doubt);
        if let Some(check) = self.repair().filter(|it| it.loses_writes(node)) {
            let held = self.held_with(check);
            self.tell_repair(node, RepairFact::LosesWrites(&held));
        }
        if doubt.is_some() && !self.world.plan.disk.short.is_never() {
            for segment in ambiguous_tails(&self.world.machine(node).disk) {
                self.world.recorder.fault("doubt-without-damage");
                self.tell_repair(node, RepairFact::HasAmbiguousTail(&segment));
            }
        }
        self.tell_repair(node, RepairFact::Opens(doubt, contents));
        if self.repair().is_some_and(|it| it.open_lacks_unsaved_doubt) {
            self.world.recorder.fault("doubt-not-saved");
        }
        if self.repair().is_some_and(|it| it.open_has_lost) {
            self.world
                .recorder
                .exempt(Exemption::StoreRestarts(node, contents));
        }
        if doubt.is_some() && self.repair().is_some_and(|it| it.open_has_lost) {
            self.world.recorder.fact(node, Fact::StartsInDoubt);
            self.world.recorder.exempt(Exemption::InDoubt(node));
        }
        self.judge_reach(node);
    }

    /// The process is about to end with an error.
    pub(super) fn judge_end(&mut self, node: NodeId) {
        if engine(self.world.machine(node)).is_some_and(Engine::is_closing) {
            self.tell_repair(node, RepairFact::Closes);
        }
    }

    pub(super) fn judge_doubt(&mut self, node: NodeId) {
        let doubt = engine(self.world.machine(node)).and_then(Engine::doubt);
        // A member that stops for good has a doubt only to keep it from leading until the stop is saved.
        if (self.repair()).is_some_and(|it| it.doubt(node) != doubt && !it.is_stopping(node)) {
            self.tell_repair(node, RepairFact::Doubts(doubt));
            self.world.recorder.exempt(Exemption::InDoubt(node));
            self.report_faults();
        }
    }

    #[inline]
    pub(super) fn judge_tick(&mut self, node: NodeId) {
        self.tell_repair(node, RepairFact::Ticks);
        self.judge_reach(node);
        let timeout_ticks = self.world.plan.cluster.election_ticks.into();
        if let Some(check) = self.repair()
            && check.ticks(node).is_multiple_of(timeout_ticks)
            && !self.has_left_fault_model()
        {
            self.judge_waste(node);
            if self.is_whole_again(node) {
                self.count_as_repaired(node);
            }
        }
    }

    fn judge_reach(&mut self, node: NodeId) {
        if self.repair().is_some_and(|it| it.awaits_witnesses(node)) {
            let mut peers = self.world.ids();
            peers.retain(|peer| self.is_in_reach(node, *peer));
            self.tell_repair(node, RepairFact::Reaches(&peers));
        }
    }

    pub(super) fn is_in_reach(&self, node: NodeId, peer: NodeId) -> bool {
        let machine = &self.world.machines[peer.0 as usize - 1];
        machine.is_up()
            && machine.paused_until_us.max(machine.member.busy_until_us) <= self.world.now_us
            && !self.world.net.is_cut(node, peer)
            && !self.world.net.is_cut(peer, node)
    }

    /// What a message that `from` sends now could tell its receiver.
    #[inline]
    pub(super) fn judge_send(&mut self, (from, to): (NodeId, NodeId), delay_us: u64) -> Word {
        if delay_us > timeout_us(&self.world.plan) / LATE_PER_TIMEOUT {
            self.tell_repair(from, RepairFact::SendsLateTo(to));
        }
        let sender = &self.world.machines[from.0 as usize - 1];
        self.repair()
            .map(|it| it.word(from, to, engine(sender).and_then(Engine::doubt)))
            .unwrap_or_default()
    }

    /// The claim of a message as its receiver takes it: one of another incarnation counts for
    /// nothing.
    pub(super) fn judge_delivery(
        &mut self,
        (from, to): (NodeId, NodeId),
        (word, number): (Word, u64),
        message: &AnyMessage,
        claim: Claim,
    ) -> Claim {
        let envelope: Option<&Envelope> = (&**message as &dyn Any).downcast_ref();
        let Some((envelope, receiver)) = envelope.zip(engine(self.world.machine(to))) else {
            return claim;
        };
        if !receiver.knows_sender(envelope) {
            self.tell_repair(to, RepairFact::Drops { from, word });
            return Claim::Nothing;
        }
        self.world.recorder.fact(to, Fact::Takes(envelope, number));
        if matches!(envelope.name(), "snapshot" | "fetched-piece") {
            self.tell_repair(to, RepairFact::TakesPiece(from));
        }
        let last = envelope.message().and_then(|message| match message.body {
            Body::Vote {
                last_index,
                last_term,
                ..
            } => Some(Position::new(last_term, last_index)),
            _ => None,
        });
        let joins = self.world.machine(to).member.joins();
        self.tell_repair(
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
    pub(super) fn must_repair(&self, id: NodeId) -> bool {
        let damage = self.world.recorder.model().node(id).disk_damage;
        self.repair().is_some()
            && self.is_in_core(id)
            && matches!(damage, DiskDamage::Detectable | DiskDamage::Silent)
            && self.world.machines[id.0 as usize - 1].duty == Duty::Active
    }

    /// Whether a member that counts as damaged has made good all that it lost, and has no damage left
    /// in its log, its snapshot or its hard state.
    fn is_whole_again(&self, id: NodeId) -> bool {
        let model = self.world.recorder.model();
        let is_settled = |check: &RepairCheck| check.has_made_good(id, self.world.active(), model);
        if model.is_healthy(id) || !self.repair().is_some_and(is_settled) {
            return false;
        }
        let copy = self.world.machines[id.0 as usize - 1].disk.fork();
        let hides_damage = copy.evict();
        if hides_damage {
            return false;
        }
        let mut reading = pin!(recover(
            host_on(&copy),
            store_options(&self.world.plan.cluster, &self.setup.limits)
        ));
        let read = loop {
            let mut context = Context::from_waker(Waker::noop());
            if let Poll::Ready(read) = reading.as_mut().poll(&mut context) {
                break read;
            }
        };
        read.is_ok_and(|contents| RepairCheck::is_complete(&contents, &model.node(id).store))
    }

    pub(super) fn count_as_repaired(&mut self, id: NodeId) {
        self.world.recorder.exempt(Exemption::Repaired(id));
        // The availability check begins to count now.
        self.report_faults();
    }

    /// The error says what is left to do.
    pub(super) fn is_repaired(&self, machine: &Machine) -> Result<(), String> {
        let id = machine.id;
        if let Some(doubt) = self.repair().and_then(|check| check.doubt(id)) {
            return Err(format!("n{id} says that it {doubt}"));
        }
        if !self.must_repair(id) {
            return Ok(());
        }
        let copy = machine.disk.fork();
        copy.evict();
        match unreadable_file(
            host_on(&copy),
            store_options(&self.world.plan.cluster, &self.setup.limits),
        ) {
            Some(why) => Err(format!("n{id} has not found its damage: {why}")),
            None => Ok(()),
        }
    }

    /// Why too little has survived for the cluster to converge, if that is so.
    pub(super) fn wait_cause(&self) -> Option<WaitCause> {
        let check = self.repair().filter(|it| !it.is_loss_accepted)?;
        let model = self.world.recorder.model();
        let lacks_own_voters = |id: NodeId| {
            (model.node(id).membership.as_ref()).is_some_and(|(_, members)| {
                let running = self.world.active().map(|it| (it, check.doubt(it)));
                lacks_voters(id, &members.voters, running)
            })
        };
        let is_there = |id: NodeId| {
            let machine = &self.world.machines[id.0 as usize - 1];
            // Without a peer, a founder refuses a damaged directory.
            let refuses = machine.member.failed_opens > 0 && model.is_quorum(|voter| voter == id);
            // The disk of the only voter may have gone back to voters that have left since, and are
            // stopped or have lost their votes.
            let is_stranded = check.has_gone_back(id)
                && lacks_own_voters(id)
                && model.is_quorum(|voter| voter == id);
            self.is_in_core(id)
                && machine.duty == Duty::Active
                && !(refuses && self.must_repair(id))
                && !is_stranded
        };
        let is_gone = |id: &NodeId| model.is_member(*id) && !is_there(*id);
        let (survivors, held) = (&check.survivors, self.held_with(check));
        // A member whose disk has lost its log unnoticed has no doubt. But it may be no voter by what is
        // left, or know only voters that have left. If all members are like that, none can be elected.
        let is_blank = |id: &NodeId| {
            let known = known_members(
                *id,
                self.world.machines[id.0 as usize - 1].member.joins(),
                model,
            );
            let is_voter = known.is_some_and(|it| it.voters.contains(id));
            (!is_voter || lacks_own_voters(*id))
                && check.has_gone_back(*id)
                && check.doubt(*id).is_none()
        };
        let mut members = self
            .world
            .ids()
            .into_iter()
            .filter(|id| model.is_member(*id));
        if members.all(|id| is_blank(&id) || !is_there(id)) && survivors.lack_an_entry(&held) {
            Some(WaitCause::MemberGone)
        } else if model.is_quorum(|id| is_there(id) && check.doubt(id).is_none()) {
            None
        } else if self.world.ids().iter().any(is_gone) {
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
