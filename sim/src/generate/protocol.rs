//! Generates the plans for a user's protocol, with the kinds of faults that the user has chosen.

use super::bursts::protocol as bursts;
use super::generator::{FaultGenerator, Focus};
use super::kind::{self, Kind};
use super::{draw_plan, faults, ratio, rivals};
use crate::model::plan::Fault;
use crate::model::plan::words::HOUR_MS;
use crate::model::{Action, Plan, Step};
use crate::rng::{Ratio, SimRng};

/// The seeds that are multiples of this have the steps of `rivals.rs`.
const RIVALS_EVERY: u64 = 4;
/// Of so many seeds, one has bursts. It is even, because odd ones may get lasting faults at their end.
const BURSTS_EVERY: u64 = 8;
/// Lasting faults are drawn until all are of the chosen kinds, but there may be no such kind.
const LASTING_DRAWS_MAX: usize = 100;
/// By this time after the usual faults, the last of them has ended and the lasting ones have begun.
const SETTLE_MS: u64 = 6000;

impl Fault {
    /// `None` for damage to durable data, because not every protocol has checksums.
    pub fn of(action: &Action) -> Option<Fault> {
        Some(match action {
            Action::Filter { handling, .. } if handling.holds() => Fault::Messages,
            Action::Kill { .. } => Fault::Kill,
            Action::Partition { .. } | Action::Filter { .. } => Fault::Partition,
            Action::Crash { .. } => Fault::PowerCut,
            Action::Fail { trigger, .. } if trigger.fault.is_latent() => return None,
            Action::Fail { .. } | Action::Evict { .. } => Fault::IoError,
            Action::Full { .. } => Fault::FullDisk,
            Action::Slow { .. } => Fault::SlowDisk,
            Action::Pause { .. } => Fault::Pause,
            Action::Jump { .. } => Fault::ClockJump,
            _ => return None,
        })
    }

    /// The plainest series of such faults. Those of messages are rates, not steps.
    fn series(self) -> Option<Kind> {
        Some(match self {
            Fault::Kill => Kind::Kill,
            Fault::Partition => Kind::Partition,
            Fault::PowerCut => Kind::PowerLoss,
            Fault::Messages | Fault::Reset | Fault::Wipe | Fault::BitFlip => return None,
            Fault::IoError => Kind::FailedSync,
            Fault::FullDisk => Kind::Full,
            Fault::SlowDisk => Kind::Slow,
            Fault::Pause => Kind::Pause,
            Fault::ClockJump => Kind::Jump,
        })
    }
}

/// The plan of `seed`, without any faults but the `chosen` ones.
pub fn generate_with(
    protocol: &str,
    has_leader: bool,
    members: u32,
    seed: u64,
    chosen: &[Fault],
) -> Plan {
    let scenario = format!("{protocol}-{members}");
    let mut plan = draw_plan(&scenario, seed, members, &[], /* unbounded */ false);
    keep_chosen_rates(&mut plan, chosen);
    if seed % BURSTS_EVERY == 6 && bursts::fit(members, chosen) {
        bursts::draw(&mut plan, chosen);
    } else if !seed.is_multiple_of(RIVALS_EVERY) || !rivals::fit(members, has_leader, chosen) {
        draw_series(&mut plan, chosen);
    } else if has_leader {
        rivals::draw(&mut plan, chosen);
    } else {
        rivals::draw_leaderless(&mut plan, chosen);
    }
    plan
}

pub(super) fn keep_chosen_rates(plan: &mut Plan, chosen: &[Fault]) {
    let rates = [
        (Fault::Messages, &mut plan.net.loss),
        (Fault::Messages, &mut plan.net.duplicate),
        (Fault::Messages, &mut plan.net.reorder),
        (Fault::IoError, &mut plan.disk.short),
        (Fault::SlowDisk, &mut plan.disk.stall),
    ];
    for (fault, rate) in rates {
        if !chosen.contains(&fault) {
            *rate = Ratio::NEVER;
        }
    }
}

/// In every other seed, a minority gets faults that never end, after the usual ones. The run then
/// goes on for long enough that the deadline can pass.
pub(crate) fn add_lasting_faults(plan: &mut Plan, chosen: &[Fault], deadline_ms: u64) {
    if plan.seed.is_multiple_of(2) {
        return;
    }
    let rng = SimRng::new(plan.seed, "plan/lasting");
    let mut generator = FaultGenerator::new(rng, &plan.cluster, Focus::None);
    let at_ms = plan.cluster.duration_ms;
    let is_chosen =
        |(_, action): &(u64, Action)| Fault::of(action).is_some_and(|of| chosen.contains(&of));
    for _ in 0..LASTING_DRAWS_MAX {
        generator.lasting_faults(at_ms);
        if generator.planned.iter().all(is_chosen) {
            break;
        }
        generator.planned.clear();
    }
    plan.cluster.duration_ms = (at_ms + SETTLE_MS + 3 * deadline_ms).min(HOUR_MS);
    let last_id = plan.steps.iter().map(|step| step.id).max().unwrap_or(0);
    for step in faults::numbered(generator.planned, plan.cluster.duration_ms) {
        let id = last_id + step.id;
        plan.steps.push(Step { id, ..step });
    }
}

fn draw_series(plan: &mut Plan, chosen: &[Fault]) {
    let (seed, members) = (plan.seed, plan.cluster.nodes);
    let mut kinds = kind::kinds(seed, members, &[]);
    for (fault, kind) in [(Fault::Pause, Kind::Pause), (Fault::ClockJump, Kind::Jump)] {
        if chosen.contains(&fault) && kind.own_stream(seed).chance(ratio(1, 2)) {
            kinds.push(kind);
        }
    }
    let draw = |kinds: &[Kind], gap| {
        let mut steps = faults::draw(seed, &plan.cluster, kinds, gap, Focus::None);
        steps.retain(|step| Fault::of(&step.action).is_some_and(|of| chosen.contains(&of)));
        steps
    };
    plan.steps = draw(&kinds, ratio(1, 1));

    // A vacuous seed tests nothing. So a seed without a fault that is sure to have an effect
    // gets many of the kind that is the most likely to, which is the first in `Fault::DEFAULT`.
    let is_sure = |step: &Step| match step.action {
        Action::Kill { .. } => true,
        Action::Crash { nth, during, .. } => nth == 0 && during.is_none(),
        _ => false,
    };
    let mut fitting = Fault::DEFAULT
        .iter()
        .filter(|fault| chosen.contains(fault) && fault.fits(members));
    if !plan.steps.iter().any(is_sure)
        && let Some(likeliest) = fitting.next()
    {
        match likeliest.series() {
            Some(kind) => {
                kinds.retain(|other| *other != kind);
                kinds.push(kind);
                let is_kill = kind == Kind::Kill;
                plan.steps = draw(&kinds, ratio(1, if is_kill { 1 } else { 4 }));
            }
            None if plan.net.loss.is_never() => plan.net.loss = ratio(1, 50),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_seed_in_eight_has_bursts_of_the_chosen_faults() {
        let (mut kinds, mut with_bursts) = (std::collections::BTreeSet::new(), 0);
        let chosen = [Fault::Partition, Fault::Kill, Fault::Messages];
        for seed in 0..240 {
            let plan = generate_with("own", true, 3, seed, &chosen);
            if plan
                .steps
                .last()
                .is_some_and(|it| it.action == Action::Heal)
            {
                assert_eq!(plan.to_string().parse().as_ref(), Ok(&plan));
                assert!(plan.steps.is_sorted_by_key(|step| step.at_ms));
                kinds.extend(plan.steps.iter().map(|step| step.action.name()));
                with_bursts += 1;
            }
        }
        assert_eq!(with_bursts, 30);
        let expected = ["await", "heal", "hold", "kill", "lose", "mend", "partition"];
        assert_eq!(kinds, expected.into());
    }

    #[test]
    fn a_plan_has_the_chosen_faults_and_no_others() {
        let cases: [(&[Fault], &[&str]); 6] = [
            (
                &[Fault::Kill, Fault::Partition],
                &["kill", "lose", "partition"],
            ),
            (
                &[Fault::PowerCut, Fault::Partition],
                &["crash", "lose", "partition"],
            ),
            (
                &[Fault::Messages],
                &["net-duplicate", "net-loss", "net-reorder"],
            ),
            (&[Fault::IoError], &["disk-short", "fail"]),
            (
                &[Fault::FullDisk, Fault::SlowDisk],
                &["disk-stall", "full", "slow"],
            ),
            (&[Fault::Pause, Fault::ClockJump], &["jump", "pause"]),
        ];
        for (chosen, expected) in cases {
            let mut seen = std::collections::BTreeSet::new();
            for seed in 1..=30 {
                let plan = generate_with("own", true, 3, seed, chosen);
                assert_eq!(plan.to_string().parse().as_ref(), Ok(&plan));
                let kinds = plan.kinds(&Default::default());
                assert!(!kinds.is_empty(), "{plan}");
                seen.extend(kinds.into_keys());
            }
            assert_eq!(Vec::from_iter(seen), expected);
        }
    }
}
