//! The end of a run: the faults end, one more client writes, and the cluster must reach one leader
//! and one state within a time limit. A protocol may have no leader, and conditions of its own.
//!
//! A plan may ask to heal only a *core*: a minimal quorum of voters, and the links among them. The
//! other members keep their faults, and the core must converge without them.
//!
//! `recorder.model()` is what the checkers know from the trace. Its `members` is the newest
//! committed membership. A member is *healthy* if its disk was never damaged, or is repaired.

use std::collections::BTreeSet;

use afterimage_host::NodeId;

use super::member_state::Machine;
use super::own_rules::ask;
use super::process::Command;
use super::{Hooks, ProtocolEvent, ProtocolRun};
use crate::check::converges::Unmet;
use crate::execute::world::{self, Duty, Link, Members};
use crate::model::member::Status;
use crate::model::plan::Heal;
use crate::model::trace::TraceEvent;
use crate::rng::hash;

const CHECK_EVERY_US: u64 = 20_000;

impl<H: Hooks> ProtocolRun<H> {
    /// Heals the members, or those of the core.
    pub fn heal(&mut self) {
        let wants_core = self.world.plan.cluster.heal == Heal::Core;
        let core = wants_core.then(|| self.choose_core()).flatten();
        self.core.clone_from(&core);
        let in_core = |id: &NodeId| core.as_ref().is_none_or(|core| core.contains(id));
        world::heal_network(self, |(from, to)| !in_core(from) || !in_core(to));
        // After the network is healed, so that a link that a partition cuts only on and off counts as cut.
        if let Some(core) = &core {
            self.world.net.sever(self.links_to_sever(core));
        }
        H::before_healing(self);
        for id in self.world.ids() {
            if !self.is_in_core(id) {
                self.leave_unhealed(id);
                continue;
            }
            if self.world.machine(id).duty != Duty::Active {
                continue;
            }
            world::heal_machine(self, id);
            if H::must_repair(self, id) {
                // The scrub of a real member drops the cached pages itself.
                let machine = self.world.machine(id);
                machine.member.cache_misled_open |= machine.disk.evict();
            }
            world::restart_if_needed(self, id);
        }
        self.record(None, TraceEvent::Healed { core });
        self.clients.write_once_more(&mut self.world);
        self.world
            .queue_in(CHECK_EVERY_US, ProtocolEvent::CheckConverged);
    }

    /// Ends the run if the cluster has converged or the time is over, and looks again later if not.
    pub(super) fn check_converged(&mut self) {
        let Some(healed_us) = self.world.healed_us else {
            unreachable!("the first check is queued when the faults end");
        };
        let since_us = self.world.now_us - healed_us;
        H::before_check(self, since_us);
        let unmet = self.converged().err();
        let has_converged = unmet.is_none();
        let goes_on = if has_converged {
            !H::is_at_rest(self, since_us.saturating_sub(self.extended_converge_us()))
        } else {
            since_us < self.converge_us()
        };
        if goes_on {
            self.world
                .queue_in(CHECK_EVERY_US, ProtocolEvent::CheckConverged);
            return;
        }
        // `None` tells the checkers that it has not converged in time.
        let within_us = has_converged.then_some(since_us);
        if has_converged {
            H::converges(self);
        } else if H::remedies(self) {
            return;
        } else if since_us < self.extended_converge_us() {
            return self
                .world
                .queue_in(CHECK_EVERY_US, ProtocolEvent::CheckConverged);
        } else if H::remedies_at_last(self) {
            return;
        }
        self.record(None, TraceEvent::Converged { within_us });
        let (found, repairs) = (self.world.recorder.violation(), H::REPAIRS_ITSELF);
        let limit_ms = self.extended_converge_us() / 1000;
        if let Some(violation) = unmet.and_then(|unmet| unmet.violation(found, repairs, limit_ms)) {
            self.world.recorder.violate(violation);
        }
        for id in self.world.ids() {
            if !self.world.machine(id).is_up() {
                continue;
            }
            let outcome = self.call(id, Command::Status);
            let machine = self.world.machine(id);
            let state = machine
                .member
                .scope
                .enter(|| machine.member.process.digest());
            let Some((status, state)) = outcome.status.zip(state) else {
                continue;
            };
            self.record(Some(id), TraceEvent::Final { status, state });
        }
        self.world.is_finished = true;
    }

    /// The time limit. Each repeated put may be an entry of its own, and a plan may allow only one
    /// entry per round trip, so a backlog of them takes as long as the clients have made it.
    fn converge_us(&self) -> u64 {
        let (net, disk) = (&self.world.plan.net, &self.world.plan.disk);
        let round_trip_us = 2 * net.latency_us_max * net.uneven.max(1) + disk.sync_us_max;
        let surplus = self.clients.surplus_answers();
        (self.world.plan.cluster.converge_ms * 1000)
            .saturating_add(surplus.saturating_mul(round_trip_us))
    }

    fn extended_converge_us(&self) -> u64 {
        self.converge_us()
            .saturating_add(self.hooks.extra_converge_us())
    }

    /// Whether this member is healed. Without a core, all are.
    pub fn is_in_core(&self, id: NodeId) -> bool {
        self.core.as_ref().is_none_or(|core| core.contains(&id))
    }

    /// Chooses a minimal quorum: starts with all healthy members, and drops those not needed.
    /// `None` if they are no quorum, and the others can repair themselves: then all are healed.
    fn choose_core(&self) -> Option<Vec<NodeId>> {
        let model = self.world.recorder.model();
        let mut core: Vec<NodeId> = self.world.active().collect();
        core.retain(|id| model.is_healthy(*id));
        if !model.is_quorum(|id| core.contains(&id)) && H::REPAIRS_ITSELF {
            return None;
        }
        let mut candidates = core.clone();
        candidates.sort_by_key(|id| hash(&[self.world.plan.seed, id.0]));
        for id in candidates {
            // During a membership change, this needs a majority of both old and new voters.
            if model.is_quorum(|other| other != id && core.contains(&other)) {
                core.retain(|other| *other != id);
            }
        }
        Some(core)
    }

    /// All links between the core and each outside member that already has a cut link to or from
    /// the core. This isolates such a member from the core completely.
    ///
    /// Without this, Raft might never converge. Suppose that all of the core but one member can
    /// hear a leader outside it. They keep that leader, and the one member never catches up (Howard
    /// and Abraham, "Raft does not guarantee liveness in the face of network faults", 2020).
    fn links_to_sever(&self, core: &[NodeId]) -> BTreeSet<Link> {
        let mut severed = BTreeSet::new();
        for outer in self.world.ids().into_iter().filter(|id| !core.contains(id)) {
            let links = core.iter().flat_map(|&id| [(outer, id), (id, outer)]);
            if links
                .clone()
                .any(|(from, to)| self.world.net.is_cut(from, to))
            {
                severed.extend(links);
            }
        }
        severed
    }

    /// If the member is down it stays down, and if it is paused it stays paused.
    fn leave_unhealed(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        let machine = self.world.machine(id);
        if machine.is_down() {
            machine.duty = Duty::Retired;
        }
        if machine.paused_until_us > now_us {
            machine.paused_until_us = u64::MAX;
        }
    }

    /// A member with a bad disk need not come up again, unless it repairs itself.
    pub fn must_agree(&self, id: NodeId) -> bool {
        let model = self.world.recorder.model();
        model.is_member(id)
            && (model.is_healthy(id) || H::must_repair(self, id))
            && self.is_in_core(id)
    }

    /// The error is the first condition that is not met.
    fn converged(&self) -> Result<(), Unmet> {
        let model = self.world.recorder.model();
        let members = || self.world.machines.iter().filter(|m| self.must_agree(m.id));
        if let Some(down) = members().find(|m| !m.is_up()) {
            let why = down.member.open_error.as_ref();
            let why = why.map_or(String::new(), |error| format!(", and can't open: {error}"));
            return Err(format!("n{} is not up{why}", down.id).into());
        }
        let leader = self.leader().filter(|_| self.protocol.has_leader);
        if self.protocol.has_leader && leader.is_none() {
            let explained = members().try_for_each(|member| H::is_repaired(self, member));
            explained.map_err(|why| format!("no member leads, and {why}"))?;
            return Err("no member leads (a protocol without a leader must set \
                        `Member::HAS_LEADER` to false)"
                .to_owned()
                .into());
        }
        // Every client must have its answer, including the last one.
        if let Some((client, sequence)) = self.clients.unanswered() {
            return Err(format!("c{client}#{sequence} has no answer").into());
        }
        members()
            .try_for_each(|member| self.world.recorder.checkers().has_answered(member.id))
            .map_err(Unmet::Unanswered)?;
        if let Some(leader) = leader {
            let newest_membership = model.members.as_ref().map(|(_, membership)| membership);
            let leaders_membership = model.node(leader).membership.as_ref().map(|(_, m)| m);
            if newest_membership != leaders_membership {
                return Err("a change of the membership is not finished"
                    .to_owned()
                    .into());
            }
            let leader = &self.world.machines[leader.0 as usize - 1];
            members().try_for_each(|member| follows(member, leader))?;
        }
        members().try_for_each(|member| H::is_repaired(self, member))?;
        ask(members(), |up| self.factory.converged(up)).map_err(Unmet::from)
    }
}

fn follows(member: &Machine, leader: &Machine) -> Result<(), String> {
    let (id, own) = (member.id, member.status);
    let (leader, Status { term, commit, .. }) = (leader.id, leader.status);
    Err(if own.term != term {
        format!(
            "n{id} is in term {}, the leader n{leader} in {term}",
            own.term
        )
    } else if own.leader && id != leader {
        format!("n{id} and n{leader} both lead")
    } else if own.applied != commit {
        let applied = own.applied;
        format!("n{id} has applied up to {applied}, the leader n{leader} has committed {commit}")
    } else {
        return Ok(());
    })
}
