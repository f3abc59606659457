//! Makes a new plan from one that has reached something.

use afterimage_host::NodeId;

use super::corpus::Way;
use crate::generate::Vocabulary;
use crate::model::{Action, Plan, Step};
use crate::rng::SimRng;

/// The most faults that extend a plan.
const ADDED_MAX: u64 = 5;
/// The most steps that a splice takes from the other plan.
const SPLICED_MAX: u64 = 6;

/// The steps up to the moment stay as they are, so the run gets there again. New faults follow.
pub(super) fn extended(way: &Way, vocabulary: &Vocabulary, mut rng: SimRng) -> Plan {
    let mut plan = prefix(way);
    let (at_ms, faults) = (after(way, &mut rng), rng.between(1, ADDED_MAX));
    vocabulary.extend(&mut plan, rng, at_ms, Some(way.moment.node), faults);
    plan
}

/// The moment is that of a defensive branch, and what follows relies on its result.
pub(super) fn followed_up(way: &Way, vocabulary: &Vocabulary, mut rng: SimRng) -> Plan {
    let (mut plan, at_ms) = (prefix(way), after(way, &mut rng));
    vocabulary
        .dialect
        .follow_up(vocabulary, &mut plan, rng, at_ms, way.moment.node);
    plan
}

/// After the moment come the last steps that led to another state.
pub(super) fn spliced(way: &Way, other: &Way, vocabulary: &Vocabulary, mut rng: SimRng) -> Plan {
    let (mut plan, donor) = (prefix(way), prefix(other).steps);
    let taken = &donor[donor
        .len()
        .saturating_sub(rng.between(1, SPLICED_MAX) as usize)..];
    let machines = u64::from(plan.cluster.nodes + plan.cluster.spares);
    // The member that got to the other state becomes the one that got to this.
    let shift = way.moment.node.0 + machines - other.moment.node.0 % machines;
    let (from_ms, mut at_ms) = (after(way, &mut rng), way.moment.at_ms + 1);
    let first_id = plan.steps.iter().map(|step| step.id).max().unwrap_or(0) + 1;
    for (id, step) in (first_id..).zip(taken) {
        let mut action = step.action.clone();
        rotate(&mut action, shift, machines);
        action.set_keep(None);
        at_ms = from_ms + step.at_ms - taken[0].at_ms;
        if !matches!(action, Action::Mend { .. }) {
            plan.steps.push(Step { id, at_ms, action });
        }
    }
    let faults = rng.below(3);
    vocabulary.extend(&mut plan, rng, at_ms, None, faults);
    plan
}

/// One of the last steps before the moment comes at another time, or hits another member.
pub(super) fn varied(way: &Way, vocabulary: &Vocabulary, mut rng: SimRng) -> Plan {
    let mut plan = prefix(way);
    let count = plan.steps.len() as u64;
    if count > 1 {
        // Not the first, which is sure to have an effect.
        let back = rng.below((count - 1).min(4));
        vary(&mut plan, (count - 1 - back) as usize, &mut rng);
    }
    let last_ms = plan.steps.last().map_or(0, |step| step.at_ms);
    let (at_ms, faults) = (after(way, &mut rng).max(last_ms), rng.below(4));
    vocabulary.extend(&mut plan, rng, at_ms, Some(way.moment.node), faults);
    plan
}

/// A plan like this one, for a regression test that no longer reaches its bug. The higher `seed` is,
/// the more may differ.
pub fn near(plan: &Plan, seed: u64) -> Plan {
    let (mut plan, mut rng) = (plan.clone(), SimRng::new(seed, "search/near"));
    plan.seed = plan.seed.wrapping_add(seed);
    for step in &mut plan.steps {
        step.action.set_keep(None);
    }
    if plan.is_for_a_store() || plan.steps.is_empty() {
        return plan;
    }
    // A shrunk plan ends at its violation, which may now come later.
    plan.cluster.duration_ms += rng.below(1000);
    for _ in 0..rng.below(1 + u64::from(seed.max(1).ilog2() / 2)) {
        let index = rng.below(plan.steps.len() as u64) as usize;
        vary(&mut plan, index, &mut rng);
    }
    plan
}

fn prefix(way: &Way) -> Plan {
    let mut plan = way.entry.plan.clone();
    plan.steps.truncate(way.moment.steps);
    plan
}

/// A step in the moment's own millisecond would come just before it.
fn after(way: &Way, rng: &mut SimRng) -> u64 {
    let most = *rng.pick(&[1, 1, 5, 50]);
    way.moment.at_ms + rng.between(1, most)
}

fn vary(plan: &mut Plan, index: usize, rng: &mut SimRng) {
    let machines = u64::from(plan.cluster.nodes + plan.cluster.spares);
    let step = &mut plan.steps[index];
    if rng.below(3) == 0 {
        rotate(&mut step.action, 1 + rng.below(machines), machines);
    } else {
        let by_ms = *rng.pick(&[2, 10, 100]);
        step.at_ms = (step.at_ms + rng.below(2 * by_ms + 1)).saturating_sub(by_ms);
    }
    // The unsynced writes that the later power cuts find are no longer the same.
    for step in &mut plan.steps[index..] {
        step.action.set_keep(None);
    }
    plan.steps.sort_by_key(|step| step.at_ms);
}

fn rotate(action: &mut Action, by: u64, machines: u64) {
    action.rename(|id| NodeId((id.0 - 1 + by) % machines + 1));
}

/// A search takes the steps up to a moment for the first ones of the list. A step that is listed
/// after an `await` stays after it, whatever its own time is.
pub fn sort_steps(steps: &mut [Step]) {
    let mut earliest_ms = 0;
    for step in &mut *steps {
        step.at_ms = step.at_ms.max(earliest_ms);
        if matches!(step.action, Action::Await { .. }) {
            earliest_ms = step.at_ms;
        }
    }
    steps.sort_by_key(|step| step.at_ms);
}

/// The same steps with other latencies and requests, on either kind of host.
pub fn restarted(start: &Plan, mut rng: SimRng) -> Plan {
    let mut plan = near(start, 1);
    plan.seed = rng.next_u64();
    plan.node.detached |= plan.node.lends_reads && rng.below(2) == 0;
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorting_keeps_a_step_behind_its_await() {
        let text = "plan 4\nscenario dense\nseed 1\ns1 @20 kill n1 down=0\ns2 @10 kill n2 down=0\n\
                    s3 @60 await any until=commits nth=1 within=9\ns4 kill n3 down=0\n";
        let mut steps = text.parse::<Plan>().unwrap().steps;
        sort_steps(&mut steps);
        let order = Vec::from_iter(steps.iter().map(|step| (step.id, step.at_ms)));
        assert_eq!(order, [(2, 10), (1, 20), (3, 60), (4, 60)]);
    }
}
