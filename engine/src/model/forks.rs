//! What must hold even outside the fault model, where histories can fork. It is decided from the
//! entries themselves, at the end of each step.

use super::damage::Damage;
use super::exchange::Cluster;
use super::member::{Input, Member};
use super::place;
use super::safety::{Violation, first_difference};
use super::step::{Step, Trigger};
use super::table::Table;

impl Cluster {
    pub fn check_no_fork(&self, table: &Table) -> Result<(), Violation> {
        let found = self
            .members(table)
            .find(|it| it.is_diverged() || !it.forked().is_empty());
        found.map_or(Ok(()), |it| Err(Violation::FalseFork(it.id())))
    }

    pub fn check_forks(
        &mut self,
        before: &Cluster,
        step: &Step,
        table: &Table,
    ) -> Result<(), Violation> {
        for id in self.all.ids() {
            let (old, new) = (before.member(id, table), self.member(id, table));
            let spared = match step.trigger {
                Trigger::Input((of, input)) if of == id => spared_by(input),
                _ => usize::MAX,
            };
            let committed =
                (old.committed().len().max(self.committed[place(id)].into())).min(spared);
            if !new.log.digests.starts_with(&old.log.digests[..committed]) {
                return Err(Violation::HistoryLost(id));
            }
            self.committed[place(id)] = committed.max(new.committed().len()) as u8;
            // Each entry names its leader's incarnation, so no two leaders make the same one.
            let is_spliced = |other: &&Member| {
                let pairs = new.log.digests.iter().zip(&other.log.digests);
                pairs.skip_while(|(a, b)| a == b).any(|(a, b)| a == b)
            };
            if let Some(other) = self.members(table).chain([old]).find(is_spliced) {
                return Err(Violation::Spliced(id, other.id()));
            }
        }
        if step.fault.is_none() {
            self.check_meeting(step, table)
        } else {
            Ok(())
        }
    }

    /// Each member names the peers of another history, and has stopped if they outnumber it.
    fn check_meeting(&self, step: &Step, table: &Table) -> Result<(), Violation> {
        let running =
            || (step.reach.ids().map(|id| self.member(id, table))).filter(|it| !it.is_diverged());
        let committed =
            |it: &Member| it.log.digests[..self.committed[place(it.id())].into()].to_vec();
        for member in running() {
            let is_against = |other: &&Member| {
                (member.counts_in(other.id()) || other.counts_in(member.id()))
                    && first_difference(&committed(member), &committed(other)).is_some()
            };
            let against = Vec::from_iter(running().filter(is_against).map(Member::id));
            if against.iter().any(|id| !member.forked().contains(id))
                || 2 * against.len() > member.raft.membership().voters.len()
            {
                return Err(Violation::ForkIgnored(member.id()));
            }
        }
        Ok(())
    }
}

/// How many of its entries a member must still know to be committed afterwards, if it knew that.
fn spared_by(input: Input) -> usize {
    match input {
        Input::Damage(Damage::Entry(index) | Damage::Tail(index)) => usize::from(index) - 1,
        Input::Damage(Damage::Vote) => usize::MAX,
        Input::Damage(_) | Input::Rejoin => 0,
        _ => usize::MAX,
    }
}
