//! Drops the thread switches that a failure does not need, and builds its report.

use super::scheduled::{Detail, ScheduledStore};
use crate::explore::own::Failure;
use crate::explore::own::launcher::Deed;
use crate::explore::own::replay::Replay;
use crate::explore::own::schedule::{Schedule, Switch};
use crate::explore::own::series::Series;
use crate::explore::own::under_test::StoreUnderTest;
use crate::lines::wrapped;

/// A replay key has a seed in place of more switches than these.
const KEY_SWITCHES_MAX: usize = 20;

const RACE: &str = "The same faults and crashes pass without the thread switches of the replay key, so \
    look for a race first. The trace marks those switches with `>>`.";
const STALL: &str = "The scheduler has stalled the threads until a timer fired, as a busy machine \
    can. Without stalls, this run passes. If the store need not survive them, lower `stall_max`.";
const LINGER: &str = "The workload had returned, and its threads were still running. To end them at once, set \
    `linger` to zero.";

pub(super) fn report(
    store: &ScheduledStore<'_>,
    under_test: &StoreUnderTest<'_>,
    found: Schedule,
    series: Series,
) -> Failure {
    let replay = |schedule| {
        Replay::of(
            &under_test.on(&store.following(schedule, Detail::Verdict)),
            &series,
        )
    };
    // Only the switches that were made are kept, because a key with any other is refused.
    let if_failing = |replay: Replay| {
        (replay.stages[0].run.launched.switches.clone()).filter(|_| replay.fails_only_at_the_end())
    };
    let first = replay(found.clone());
    under_test.effort.announce(&first);
    let limit = under_test.effort.limit_stage();
    let fails = |switches| if_failing(replay(Schedule::Switches(switches)));
    let without = (found != Schedule::PLAIN)
        .then(|| fails(Vec::new()))
        .flatten();
    let fewest =
        without.or_else(|| Some(shrink(if_failing(first)?, &fails, &|| limit.is_reached())));
    let schedule = fewest
        .filter(|it| it.len() <= KEY_SWITCHES_MAX)
        .map_or(found, Schedule::Switches);

    let shown = store.following(schedule.clone(), Detail::Stacks);
    let (mut failure, series, stages) = under_test.on(&shown).failure(series);
    if series == Series::default() {
        failure.what = format!("the workload failed before any crash: {}", failure.what);
    }

    let needs_stall = (stages.iter().flat_map(|it| &it.run.turns))
        .any(|it| matches!(it.deed, Deed::Stalls { .. }))
        && Replay::of(&under_test.on(&shown.without_stalls()), &series)
            .violation
            .is_none();
    let is_race =
        schedule != Schedule::PLAIN && Replay::of(under_test, &series).violation.is_none();
    let lingers = series.crashes.is_empty()
        && stages[0]
            .run
            .turns
            .iter()
            .any(|it| it.deed == Deed::Lingers);
    let notes = [
        lingers.then_some(LINGER),
        needs_stall.then_some(STALL),
        (is_race && !needs_stall).then_some(RACE),
    ];
    for note in notes.into_iter().flatten() {
        let text = wrapped("", "", note).join("\n") + "\n\n" + &failure.explanation;
        failure.explanation = text.trim_end().to_owned() + "\n";
    }
    failure
}

/// Drops ever smaller groups of switches, the last ones first.
fn shrink(
    mut switches: Vec<Switch>,
    fails: &dyn Fn(Vec<Switch>) -> Option<Vec<Switch>>,
    must_stop: &dyn Fn() -> bool,
) -> Vec<Switch> {
    let mut group = switches.len();
    while switches.len() > 1 && !must_stop() {
        group = group.div_ceil(2);
        let (mut end, before) = (switches.len(), switches.len());
        while end > 0 && !must_stop() {
            let start = end.saturating_sub(group);
            switches = fails([&switches[..start], &switches[end..]].concat()).unwrap_or(switches);
            end = start.min(switches.len());
        }
        if group == 1 && switches.len() == before {
            break;
        }
    }
    switches
}
