//! What a member is put through after it has taken a defensive branch. A mistake in such a branch
//! mostly leaves a wrong detail in memory or on the disk, which shows only when something relies on it:
//! a recovery, a vote, a truncation, or the way out of a full disk.

use afterimage_engine::NodeId;
use afterimage_sim::generate::dense_striker::DenseStriker;
use afterimage_sim::generate::ratio;
use afterimage_sim::generate::strikes::{self, DenseStrike, Striker};
use afterimage_sim::plan::{MessageKind, Milestone, Side, Target};

/// Adds its steps from this time on. Returns the time at which the member has been through it.
type Ordeal = fn(&mut DenseStriker, NodeId, u64) -> u64;

const ORDEALS: [Ordeal; 4] = [crash, vote, truncation, full_disk];

/// Two or more ordeals, in any order. Returns the time of their end.
pub(super) fn draw(it: &mut DenseStriker, node: NodeId, mut at_ms: u64) -> u64 {
    let mut ordeals = ORDEALS;
    it.rng().shuffle(&mut ordeals);
    let count = it.rng().between(2, ORDEALS.len() as u64) as usize;
    for ordeal in &ordeals[..count] {
        at_ms = ordeal(it, node, at_ms) + *it.rng().pick(&[0, 0, 2, 20]);
    }
    at_ms
}

fn crash(it: &mut DenseStriker, node: NodeId, at_ms: u64) -> u64 {
    let strikes: [DenseStrike; 4] = [
        strikes::kill,
        strikes::cut_power,
        strikes::cut_power,
        strikes::crash,
    ];
    let strike = *it.rng().pick(&strikes);
    it.strike(strike, at_ms, Target::Node(node));
    it.wait(at_ms, Target::Node(node), Milestone::Up);
    at_ms
}

/// The leader goes away, or hands over to the member, which then leads with what it has.
fn vote(it: &mut DenseStriker, node: NodeId, at_ms: u64) -> u64 {
    if it.rng().chance(ratio(1, 2)) {
        it.strike(strikes::transfer, at_ms, Target::Node(node));
    } else {
        let for_ms = it.timeouts(2, 3);
        it.generator.cut_off(at_ms, Side::Leader, false, for_ms);
    }
    it.wait(at_ms, Target::Node(node), Milestone::Votes);
    at_ms
}

/// The member leads, none of its entries arrives, and the next leader replaces them.
fn truncation(it: &mut DenseStriker, node: NodeId, mut at_ms: u64) -> u64 {
    let (side, target) = (Side::Nodes(vec![node]), Target::Node(node));
    let for_ms = it.timeouts(2, 3);
    it.lose_all(at_ms, side.clone(), MessageKind::APPEND, for_ms);
    it.strike(strikes::transfer, at_ms, target);
    it.wait(at_ms, target, Milestone::Appends);
    at_ms += it.timeouts(0, 1);
    it.generator.cut_off(at_ms, side, false, for_ms);
    at_ms += for_ms;
    it.wait(at_ms, target, Milestone::Truncates);
    at_ms
}

fn full_disk(it: &mut DenseStriker, node: NodeId, at_ms: u64) -> u64 {
    it.strike(strikes::fill, at_ms, Target::Node(node));
    it.wait(at_ms, Target::Node(node), Milestone::Stalls);
    at_ms
}

#[cfg(test)]
mod tests {
    use afterimage_sim::rng::SimRng;
    use afterimage_sim::run::{Detail, RunOptions};

    use super::*;
    use crate::generate::dense;
    use crate::generate::openings::Opening;

    const RUNS: usize = 12;
    const MEMBER: NodeId = NodeId(2);

    /// In how many runs the member's trace has this word.
    fn count(opening: Opening, word: &str) -> usize {
        let vocabulary = dense::vocabulary(false);
        let plans = (1..).map(|seed| dense::draw(&vocabulary, seed));
        let plans = plans.filter(|plan| plan.cluster.nodes >= 3).take(RUNS);
        let has_word = |line: &str| {
            let mut words = line.split_whitespace();
            words.nth(1) == Some("n2") && words.any(|it| it.starts_with(word))
        };
        let traces = plans.map(|mut plan| {
            let rng = SimRng::new(plan.seed, "test");
            dense::begin_with_one_of(&vocabulary, &[opening], &mut plan, rng);
            let options = RunOptions::default().traced(Detail::Story);
            crate::runner(None).run_with(&plan, options).trace.unwrap()
        });
        traces.filter(|trace| trace.lines().any(has_word)).count()
    }

    #[test]
    fn each_ordeal_happens_to_its_member_more_often_than_by_chance() {
        let signs: [(Opening, &str); 4] = [
            (|it, _, at_ms| crash(it, MEMBER, at_ms), "incarnation=2"),
            (|it, _, at_ms| vote(it, MEMBER, at_ms), "term=2"),
            (|it, _, at_ms| truncation(it, MEMBER, at_ms), "truncate"),
            (|it, _, at_ms| full_disk(it, MEMBER, at_ms), "stalled"),
        ];
        let by_chance: Opening = |_, _, at_ms| at_ms;
        let counts =
            signs.map(|(ordeal, word)| (word, count(ordeal, word), count(by_chance, word)));
        let is_effective = |(_, with, without): &(_, usize, usize)| *with >= without + RUNS / 4;
        assert!(counts.iter().all(is_effective), "{counts:?}");
    }
}
