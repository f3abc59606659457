//! The guarantees of `docs/raft-server.md`: if one of them applies to a state, a continuation without
//! faults repairs all members and commits a new entry on each.

use super::Group;
use super::exchange::{Cluster, Exchange};
use super::member::{Input, Member};
use super::safety::Violation;
use super::step::{Step, Trigger};
use super::table::{Map, Table};
use crate::ids::{Index, NodeId};

/// How often each member may campaign.
const ROUNDS: usize = 3;

/// Whether a guarantee applies.
pub(super) fn is_guaranteed(cluster: &Cluster, table: &Table) -> bool {
    let members = Vec::from_iter(cluster.members(table));
    // The voters may be changing. A member that has lost its log does not know them.
    let is_majority = |belongs: &dyn Fn(&Member) -> bool| {
        let intact = members.iter().filter(|it| !it.truth.is_damaged);
        let mut informed =
            Vec::from_iter(intact.filter(|it| !it.raft.membership().voters.is_empty()));
        if informed.is_empty() {
            informed.extend(&members);
        }
        informed.iter().all(|member| {
            let voters = &member.raft.membership().voters;
            let belongs = |id: &&NodeId| belongs(cluster.member(**id, table));
            2 * voters.iter().filter(belongs).count() > voters.len()
        })
    };
    let bounded = members.iter().filter(|it| !it.truth.lacks_bound);
    let committed = (1..).zip(cluster.history.committed().iter().copied());
    let mut entries = committed.chain(bounded.flat_map(|it| it.truth.had.iter().copied()));
    let has_copy = |(index, digest)| members.iter().any(|it| it.files().has_copy(index, digest));
    cluster.history.is_loss_accepted
        || is_majority(&|member| !member.truth.is_damaged)
        || (is_majority(&|member| !member.truth.lacks_bound) && entries.all(has_copy))
}

pub(super) struct Continuation<'a> {
    table: &'a mut Table,
    pub cluster: Cluster,
    /// Each step, with the state after it.
    pub steps: Vec<(Step, Cluster)>,
}

impl<'a> Continuation<'a> {
    pub fn new(table: &'a mut Table, mut cluster: Cluster) -> Self {
        (cluster.held, cluster.backup) = Default::default();
        Continuation {
            table,
            cluster,
            steps: Vec::new(),
        }
    }

    /// `recovers`: the states from which an earlier continuation has succeeded.
    pub fn run(&mut self, recovers: &mut Map<Cluster, ()>) -> Result<(), Violation> {
        let Cluster {
            all,
            stalled_logs,
            stalled_saves,
            ..
        } = self.cluster;
        for id in all
            .ids()
            .filter(|id| stalled_logs.has(*id) || stalled_saves.has(*id))
        {
            self.step(Trigger::Resume(id))?;
        }
        self.step(Trigger::Nothing)?;
        for candidate in (0..ROUNDS).flat_map(|_| all.ids()) {
            let is_known = recovers.contains_key(&self.cluster);
            if is_known || self.cluster.witnesses.is_outside_model || self.commits()? {
                recovers.extend(self.steps.iter().map(|(_, cluster)| (*cluster, ())));
                return Ok(());
            }
            self.help()?;
            self.step(Trigger::Election(candidate))?;
        }
        Err(Violation::NoRecovery)
    }

    /// No member shows an operator less than the survivor has. If the members wait, each one in doubt
    /// comes to show that much, while all removed servers are down.
    pub fn check_outlooks(&mut self, survivor: NodeId) -> Result<(), Violation> {
        let committed = Index(self.cluster.history.committed().len() as u64);
        self.check_no_outlook_below(committed)?;
        let members = self.cluster.member(survivor, self.table).raft.membership();
        let reach = Group::from_iter(members.voters.iter().chain(&members.learners).copied());
        for trigger in [Trigger::Election(survivor), Trigger::Nothing] {
            self.take(Step::new(trigger, reach))?;
        }
        self.check_no_outlook_below(committed)?;
        let members = || reach.ids().map(|id| self.cluster.member(id, self.table));
        if members().any(|member| member.raft.is_leader()) {
            return Ok(());
        }
        let silent =
            members().find(|member| member.doubt().is_some() && member.saved().outlook.is_none());
        silent.map_or(Ok(()), |member| Err(Violation::NoOutlook(member.id())))
    }

    fn check_no_outlook_below(&self, index: Index) -> Result<(), Violation> {
        let shows_less = |member: &&Member| {
            member
                .saved()
                .outlook
                .is_some_and(|shown| shown.kept < index)
        };
        let wrong = self.cluster.members(self.table).find(shows_less);
        wrong.map_or(Ok(()), |member| Err(Violation::WrongOutlook(member.id())))
    }

    fn step(&mut self, trigger: Trigger) -> Result<(), Violation> {
        self.take(Step::new(trigger, self.cluster.all))
    }

    fn take(&mut self, step: Step) -> Result<(), Violation> {
        let mut exchange = Exchange::new(self.table, self.cluster, step);
        let outcome = exchange.run();
        self.cluster = exchange.cluster;
        self.steps.push((step, self.cluster));
        let is_outside = self.cluster.witnesses.is_outside_model;
        outcome.or_else(|it| {
            if is_outside && !it.needs_no_witness() {
                Ok(())
            } else {
                Err(it)
            }
        })
    }

    /// What the documentation tells an operator to do.
    fn help(&mut self) -> Result<(), Violation> {
        for id in self.cluster.all.ids() {
            let member = self.cluster.member(id, self.table);
            let lacks_consent = member.saved().lacks_consent() && !self.is_removed(member);
            if member.is_diverged() {
                self.step(Trigger::Input((id, Input::Rejoin)))?;
            } else if self.cluster.history.is_loss_accepted && lacks_consent {
                self.step(Trigger::Input((id, Input::AcceptLoss)))?;
            }
        }
        Ok(())
    }

    /// Whether the member has all committed entries, and those remove it from the cluster.
    fn is_removed(&self, member: &Member) -> bool {
        let committed = self.cluster.history.committed();
        let members = member.log.membership_at(Index(committed.len() as u64));
        member.log.digests.starts_with(committed)
            && members.is_some_and(|it| ![it.voters, it.learners].concat().contains(&member.id()))
    }

    /// Whether a leader has no member in doubt, and a new entry is then committed on all of them.
    fn commits(&mut self) -> Result<bool, Violation> {
        let leaders = self
            .cluster
            .members(self.table)
            .filter(|it| it.raft.is_leader());
        let Some(leader) = leaders.max_by_key(|it| it.raft.term()) else {
            return Ok(false);
        };
        let (id, index) = (leader.id(), leader.log.digests.len() + 1);
        let members = leader.raft.membership();
        let members = Group::from_iter(members.voters.iter().chain(&members.learners).copied());
        if (members.ids()).any(|id| self.cluster.member(id, self.table).doubt().is_some()) {
            return Ok(false);
        }
        self.step(Trigger::Input((id, Input::Propose)))?;
        let has_it = |id| self.cluster.member(id, self.table).committed().len() >= index;
        Ok(members.ids().all(has_it))
    }
}
