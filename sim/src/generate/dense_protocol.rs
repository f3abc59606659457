//! The plans of a search of a user's protocol.

use super::dense::{Dialect, Vocabulary, common_strikes};
use super::protocol::{add_lasting_faults, generate_with, keep_chosen_rates};
use super::strikes::DenseStrike;
use super::{Fault, ratio, rivals};
use crate::model::plan::{Cluster, Heal, Milestone};
use crate::model::{Action, Plan};
use crate::rng::SimRng;

/// Of a protocol's seeds, one in this many has a plan of the usual, long kind. It is odd, because
/// those plans choose their faults by the low bits of the seed.
const USUAL_EVERY: u64 = 15;

/// With an availability check, so has one in this many. Those seeds are odd, and so get lasting faults.
const LASTING_EVERY: u64 = 8;

#[derive(Debug, Clone)]
struct ProtocolDialect {
    name: &'static str,
    has_leader: bool,
    members: u32,
    faults: Vec<Fault>,
    deadline_ms: Option<u64>,
}

impl ProtocolDialect {
    fn has_long_plan(&self, seed: u64) -> bool {
        seed % USUAL_EVERY == 1 || (self.deadline_ms.is_some() && seed % LASTING_EVERY == 1)
    }
}

impl Vocabulary {
    /// `deadline_ms`: that of the availability check, if there is one.
    pub(crate) fn of_protocol(
        (name, has_leader): (&'static str, bool),
        members: u32,
        faults: &[Fault],
        deadline_ms: Option<u64>,
    ) -> Self {
        Vocabulary::new(ProtocolDialect {
            name,
            has_leader,
            members,
            faults: faults.to_vec(),
            deadline_ms,
        })
    }
}

impl Dialect for ProtocolDialect {
    fn scenario(&self) -> String {
        format!("{}-{}", self.name, self.members)
    }

    fn protocol_name(&self) -> Option<&'static str> {
        Some(self.name)
    }

    fn options(&self) -> Vec<String> {
        // The format of a corpus implies the other kinds, and names these two.
        let is_implied = |fault: &&Fault| !matches!(fault, Fault::Pause | Fault::ClockJump);
        let implied = Fault::DEFAULT.iter().filter(is_implied);
        let removed = implied.filter(|fault| !self.faults.contains(fault));
        let mut words = Vec::from_iter(removed.map(|fault| format!("without={fault:?}")));
        let added = self.faults.iter().filter(|fault| !is_implied(fault));
        words.extend(added.map(|fault| format!("with={fault:?}")));
        words.extend(self.deadline_ms.map(|_| "available".to_owned()));
        words
    }

    fn draw(&self, vocabulary: &Vocabulary, seed: u64) -> Plan {
        if self.has_long_plan(seed) {
            let mut plan =
                generate_with(self.name, self.has_leader, self.members, seed, &self.faults);
            if let Some(deadline_ms) = self.deadline_ms {
                add_lasting_faults(&mut plan, &self.faults, deadline_ms);
            }
            return vocabulary.adapt(plan);
        }
        // Not every protocol promises to go on with a bare majority.
        let dense = vocabulary.draw_dense(seed, Heal::All, |_| (self.members, 0));
        let mut plan = vocabulary.adapt(dense);
        if rivals::fit(self.members, self.has_leader, &self.faults)
            && SimRng::new(seed, "dense/search").chance(ratio(1, 2))
        {
            rivals::draw_short(&mut plan, self.has_leader, &self.faults);
        }
        plan
    }

    fn restrict(&self, plan: &mut Plan) {
        keep_chosen_rates(plan, &self.faults);
        plan.steps.retain(|step| match &step.action {
            Action::Await { .. } | Action::Mend { .. } | Action::Heal => true,
            action => Fault::of(action).is_some_and(|fault| self.faults.contains(&fault)),
        });
    }

    fn strikes(&self, _: &mut SimRng, cluster: &Cluster) -> Vec<DenseStrike> {
        common_strikes(cluster, &self.faults)
    }

    fn milestones(&self) -> &'static [Milestone] {
        &[Milestone::Leads, Milestone::Leads, Milestone::Up]
    }

    fn needs_a_kill(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_new_plan_in_eight_outlasts_the_deadline_of_an_availability_check() {
        let (faults, deadline_ms) = ([Fault::Kill, Fault::Partition], 100_000);
        let vocabulary = Vocabulary::of_protocol(("p", true), 3, &faults, Some(deadline_ms));
        let plans = (0..240).map(|seed| vocabulary.dialect.draw(&vocabulary, seed));
        let lasting = plans.filter(|plan| plan.cluster.duration_ms > deadline_ms);
        assert!(lasting.count() >= 30);
    }

    #[test]
    fn a_plan_that_goes_on_from_before_its_first_step_still_has_a_kill() {
        let vocabulary =
            Vocabulary::of_protocol(("p", true), 3, &[Fault::Kill, Fault::IoError], None);
        for seed in 0..20 {
            let mut plan = vocabulary.draw_dense(seed, Heal::All, |_| (3, 0));
            plan.steps.clear();
            vocabulary.extend(&mut plan, SimRng::new(seed, "test"), 5, None, 1);
            assert!(plan.to_string().contains(" kill n"), "{plan}");
        }
    }
}
