//! Shows `check/repair` the inside of members that repair themselves, and demands of them at the end
//! of a run that they are repaired.

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use afterimage_engine::raft::Body;
use afterimage_engine::repair::{Doubt, Envelope, Position};
use afterimage_engine::{Host, NodeId};

use super::machine::{Duty, Machine};
use super::process::Process;
use super::{World, timeout_us};
use crate::check::repair::{RepairCheck, Word};
use crate::check::{DiskDamage, Fact};
use crate::disk::SimFs;
use crate::engine::{Engine, recover, store_options, unreadable_file};
use crate::env::SimEnv;
use crate::fault_model::WaitCause;
use crate::member::Claim;
use crate::member::erased::AnyMessage;
use crate::model::{Finding, RuleId};
use crate::trace::Contents;

/// A handshake takes three messages, which must fit into less than half an election timeout.
const LATE_PER_TIMEOUT: u64 = 10;

pub(super) fn engine(machine: &Machine) -> Option<&Engine> {
    match &machine.process {
        Process::Up(member) => (&**member as &dyn Any).downcast_ref(),
        _ => None,
    }
}

fn host_on(copy: &SimFs) -> Host {
    let (fs, env) = (copy.boot(), Arc::new(SimEnv::new(0, "scrub")));
    Host { fs, env }
}

impl World {
    /// Nothing is judged after the first violation.
    #[inline]
    pub(super) fn judge_repair<T>(
        &mut self,
        node: Option<NodeId>,
        judge: impl FnOnce(&mut RepairCheck, &Self) -> Result<T, (RuleId, String)>,
    ) -> Option<T> {
        let mut check = self.repair.take()?;
        let judged = judge(&mut check, self);
        if let (Err((rule, why)), Some(node), None) = (&judged, node, self.recorder.violation()) {
            let mut violation = Finding::new(*rule, format!("n{node}: {why}"));
            violation.about.node = Some(node);
            self.recorder.violate(violation);
        }
        self.repair = Some(check);
        judged.ok()
    }

    pub(super) fn judge_open(&mut self, node: NodeId, contents: &Contents) {
        let doubt = engine(self.machine(node)).and_then(Engine::doubt);
        let has_lost = self.judge_repair(Some(node), |check, world| {
            if check.loses_writes(node) {
                check.count_unwritten(node, &world.held_with(check), world.recorder.model());
            }
            check.opened(node, doubt, contents, world.recorder.model())
        });
        if has_lost == Some(true) {
            self.recorder.begin_store_anew(node, contents);
        }
        if doubt.is_some() {
            self.recorder.observe(node, Fact::StartsInDoubt);
            self.recorder.set_repaired(node, false);
        }
        self.judge_reach(node);
    }

    pub(super) fn judge_doubt(&mut self, node: NodeId) {
        let doubt = engine(self.machine(node)).and_then(Engine::doubt);
        if self
            .repair
            .as_ref()
            .is_some_and(|check| check.doubt(node) != doubt)
        {
            self.judge_repair(Some(node), |check, world| {
                check.learns(node, doubt, world.recorder.model())
            });
            self.recorder.set_repaired(node, false);
            self.report_faults();
        }
    }

    #[inline]
    pub(super) fn judge_tick(&mut self, node: NodeId) {
        let Some(check) = &mut self.repair else {
            return;
        };
        let ticks = check.ticks(node, self.recorder.model());
        self.judge_reach(node);
        if ticks.is_multiple_of(self.plan.cluster.election_ticks.into())
            && self.is_whole_again(node)
        {
            self.count_as_repaired(node);
        }
    }

    fn judge_reach(&mut self, node: NodeId) {
        if !self
            .repair
            .as_ref()
            .is_some_and(|it| it.awaits_witnesses(node))
        {
            return;
        }
        self.judge_repair(Some(node), |check, world| {
            let parted = check.parted_from(node, world.recorder.model());
            check.keep_in_reach(node, |peer| {
                world.is_in_reach(node, peer) && !parted.contains(&peer)
            });
            Ok(())
        });
    }

    fn is_in_reach(&self, node: NodeId, peer: NodeId) -> bool {
        let machine = &self.machines[peer.0 as usize - 1];
        machine.is_up()
            && machine.paused_until_us.max(machine.busy_until_us) <= self.now_us
            && !self.net.is_cut(node, peer)
            && !self.net.is_cut(peer, node)
    }

    /// What a message that `from` sends now could tell its receiver.
    #[inline]
    pub(super) fn judge_send(&mut self, (from, to): (NodeId, NodeId), delay_us: u64) -> Word {
        let Some(check) = &mut self.repair else {
            return Word::default();
        };
        if delay_us > timeout_us(&self.plan) / LATE_PER_TIMEOUT {
            check.disturbs(from, to);
        }
        check.word(from)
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
        let Some((envelope, receiver)) = envelope.zip(engine(self.machine(to))) else {
            return claim;
        };
        if !receiver.knows_sender(envelope) {
            return Claim::Nothing;
        }
        if (self.repair.as_ref()).is_some_and(|check| check.is_current(from, word)) {
            self.founder_is_heard(from, to);
        }
        self.recorder.observe(to, Fact::Takes(envelope, number));
        let last = envelope.message().and_then(|message| match message.body {
            Body::Vote {
                last_index,
                last_term,
                ..
            } => Some(Position::new(last_term, last_index)),
            _ => None,
        });
        self.judge_repair(Some(to), |check, world| {
            let joins = world.machines[to.0 as usize - 1].joins;
            check.has_waited(to, from, joins, world.recorder.model())?;
            check.hears(to, from, word, last)
        });
        claim
    }

    /// Whether the member has had a damaged disk, and must repair it.
    pub(super) fn must_repair(&self, id: NodeId) -> bool {
        let damage = self.recorder.model().node(id).disk_damage;
        self.repair.is_some()
            && self.is_in_core(id)
            && matches!(damage, DiskDamage::Detectable | DiskDamage::Silent)
            && self.machines[id.0 as usize - 1].duty == Duty::Active
    }

    /// Whether a member that counts as damaged has made good all that it lost, and has no damage left
    /// in its log, its snapshot or its hard state.
    fn is_whole_again(&self, id: NodeId) -> bool {
        let model = self.recorder.model();
        let is_settled = |check: &RepairCheck| check.has_made_good(id, self.active(), model);
        if model.is_healthy(id) || !self.repair.as_deref().is_some_and(is_settled) {
            return false;
        }
        let copy = self.machines[id.0 as usize - 1].disk.fork();
        let hides_damage = copy.evict();
        if hides_damage {
            return false;
        }
        let mut reading = pin!(recover(host_on(&copy), store_options(&self.plan.cluster)));
        let read = loop {
            let mut context = Context::from_waker(Waker::noop());
            if let Poll::Ready(read) = reading.as_mut().poll(&mut context) {
                break read;
            }
        };
        read.is_ok_and(|contents| RepairCheck::is_complete(&contents, &model.node(id).store))
    }

    pub(super) fn count_as_repaired(&mut self, id: NodeId) {
        if let Some(check) = &mut self.repair {
            check.is_repaired(id);
        }
        self.recorder.set_repaired(id, true);
        // The availability check begins to count now.
        self.report_faults();
    }

    /// The error says what is left to do.
    pub(super) fn is_repaired(&self, machine: &Machine) -> Result<(), String> {
        let id = machine.id;
        if let Some(doubt) = self.repair.as_ref().and_then(|check| check.doubt(id)) {
            return Err(format!("n{id} says that it {doubt}"));
        }
        if !self.must_repair(id) {
            return Ok(());
        }
        let copy = machine.disk.fork();
        copy.evict();
        match unreadable_file(host_on(&copy), store_options(&self.plan.cluster)) {
            Some(why) => Err(format!("n{id} has not found its damage: {why}")),
            None => Ok(()),
        }
    }

    /// Why too little has survived for the cluster to converge, if that is so.
    pub(super) fn wait_cause(&self) -> Option<WaitCause> {
        let check = self.repair.as_ref().filter(|it| !it.is_loss_accepted)?;
        let model = self.recorder.model();
        let is_there = |id: NodeId| {
            let machine = &self.machines[id.0 as usize - 1];
            // Without a peer, a founder refuses a damaged directory.
            let refuses = machine.failed_opens > 0 && model.is_quorum(|voter| voter == id);
            // The disk of the only voter may have gone back to voters that have left since.
            let is_stranded = check.has_gone_back(id)
                && (model.node(id).membership.as_ref()).is_some_and(|(_, members)| {
                    let is_active = |voter: &&NodeId| self.active().any(|it| it == **voter);
                    members.voters.iter().filter(is_active).count() * 2 <= members.voters.len()
                        && model.is_quorum(|voter| voter == id)
                });
            self.is_in_core(id)
                && machine.duty == Duty::Active
                && !(refuses && self.must_repair(id))
                && !is_stranded
        };
        let is_gone = |id: &NodeId| model.is_member(*id) && !is_there(*id);
        let (survivors, held) = (&check.survivors, self.held_with(check));
        if model.is_quorum(|id| is_there(id) && check.doubt(id).is_none()) {
            None
        } else if self.ids().iter().any(is_gone) {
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
