//! The steps that a search may take in a state.

use super::bounds::Bounds;
use super::damage::Damage;
use super::exchange::{Cluster, Exchange};
use super::member::{ELECTION_TICKS, Input};
use super::place;
use super::step::{Budget, Cost, Fault, FaultKind, Step, Trigger};
use super::table::Table;
use crate::ids::NodeId;

pub(super) struct Choices<'a> {
    pub bounds: &'a Bounds,
    pub table: &'a mut Table,
    pub cluster: Cluster,
    pub left: Budget,
}

impl Choices<'_> {
    pub fn list(&mut self) -> Vec<Step> {
        let mut triggers = vec![Trigger::Nothing];
        for id in self.cluster.all.ids() {
            self.triggers_of(id, &mut triggers);
        }
        for packet in self.cluster.held.into_iter().flatten() {
            let to = self.table.packets[packet].envelope.receiver();
            triggers.push(Trigger::Input((to, Input::Receive(packet))));
        }
        triggers.retain(|trigger| self.left.allows(trigger.cost()) && self.has_effect(*trigger));
        let mut steps = Vec::new();
        for trigger in triggers {
            let groups = self.cluster.all.subsets();
            let groups = groups.filter(|reach| trigger.actor().is_none_or(|id| reach.has(id)));
            steps.extend(groups.map(|reach| Step::new(trigger, reach)));
        }
        steps.retain(|step| !self.is_hopeless(step));
        for at in 0..steps.len() {
            self.faults_in(steps[at], &mut steps);
        }
        steps
    }

    fn triggers_of(&self, id: NodeId, triggers: &mut Vec<Trigger>) {
        let (cluster, member) = (&self.cluster, self.cluster.member(id, self.table));
        let mut inputs = vec![Input::Snapshot, Input::DropUnwritten, Input::Restart];
        if member.age_ticks == ELECTION_TICKS {
            triggers.push(Trigger::Election(id));
        }
        if cluster.stalled_logs.has(id) || cluster.stalled_saves.has(id) {
            triggers.push(Trigger::Resume(id));
        }
        if member.raft.is_leader() {
            let committed = cluster.history.committed().len() as u8;
            inputs.extend([Input::Propose, Input::Read { committed }]);
            for other in cluster.all.ids() {
                inputs.extend(
                    [Input::Add, Input::Promote, Input::Remove, Input::HandOver]
                        .map(|input| input(other)),
                );
            }
        }
        if member.saved().lacks_consent() {
            inputs.push(Input::AcceptLoss);
        }
        if self.is_victim(id) && self.left.allows(Some(Cost::Damages)) {
            let backup = cluster.backup.filter(|(of, _)| *of == id);
            let mut damages = Damage::all(member.files(), backup.map(|(_, files)| files));
            // Without a peer, an open refuses damaged files.
            let has_peers = !member.saved().peers.is_empty();
            damages
                .retain(|it| (self.bounds.damages)(*it) && (has_peers || it.leaves_valid_files()));
            damages.retain(|it| *it != Damage::Refound || member.is_founder());
            if self.bounds.spares_last_nonce && !member.files().aside.is_empty() {
                damages.retain(|it| *it != Damage::MemberFile);
            }
            inputs.extend(damages.into_iter().map(Input::Damage));
        }
        triggers.extend(inputs.into_iter().map(|input| Trigger::Input((id, input))));
    }

    /// A candidate that reaches nobody only asks for pre-votes, which bind nobody.
    fn is_hopeless(&self, step: &Step) -> bool {
        let Trigger::Election(id) = step.trigger else {
            return false;
        };
        let voters = &self.cluster.member(id, self.table).raft.membership().voters;
        step.reach.ids().count() == 1 && voters.len() > 1
    }

    fn is_victim(&self, id: NodeId) -> bool {
        self.bounds.victims.contains(&id.0)
    }

    /// A request that is refused, or an election by a member that may not campaign, would only use up
    /// the budget.
    fn has_effect(&mut self, trigger: Trigger) -> bool {
        let (id, first, input) = match trigger {
            Trigger::Election(id) => (id, Some(Input::Silence), Input::Campaign),
            Trigger::Input((id, input)) if trigger.cost().is_some() => (id, None, input),
            _ => return true,
        };
        let mut from = self.cluster.members[place(id)];
        if let Some(Ok(prepared)) = first.map(|first| self.table.transition(from, first)) {
            from = prepared.next;
        }
        let transition = self.table.transition(from, input);
        !transition.is_ok_and(|it| it.next == from && it.sent.is_empty())
    }

    fn faults_in(&mut self, step: Step, steps: &mut Vec<Step>) {
        let mut left = self.left;
        left.spend(step.trigger.cost());
        let kinds = FaultKind::ALL.into_iter();
        let kinds = Vec::from_iter(kinds.filter(|kind| left.allows(Some(kind.cost()))));
        if kinds.is_empty() {
            return;
        }
        let mut exchange = Exchange::new(self.table, self.cluster, step);
        exchange.trace = Some(Vec::new());
        // The step itself reports a violation. Until then, a fault may lead to another.
        exchange.run().ok();
        let trace = exchange.trace.expect("set above");
        for (at, (event, has_effect)) in trace.into_iter().enumerate() {
            let (id, is_message) = (event.0, matches!(event.1, Input::Receive(_)));
            let fits = |kind: &&FaultKind| match kind {
                FaultKind::Cut | FaultKind::Lose => is_message && has_effect,
                FaultKind::Hold | FaultKind::Duplicate => {
                    is_message && self.cluster.has_room_to_hold()
                }
                FaultKind::Stall => !is_message,
                FaultKind::Backup => {
                    !is_message && self.is_victim(id) && left.allows(Some(Cost::Damages))
                }
            };
            for &kind in kinds.iter().filter(fits) {
                let fault = Some(Fault { kind, at, event });
                steps.push(Step { fault, ..step });
            }
        }
    }
}
