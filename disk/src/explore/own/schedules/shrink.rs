//! Drops the thread switches that a failure does not need, and builds its report.

use super::scheduled::{Detail, ScheduledStore};
use crate::explore::own::Failure;
use crate::explore::own::launcher::Deed;
use crate::explore::own::replay::{Replay, Stage};
use crate::explore::own::schedule::{Schedule, Switch};
use crate::explore::own::series::Series;
use crate::explore::own::under_test::StoreUnderTest;
use crate::lines::wrapped;

/// A replay key has a seed in place of more switches than these.
const KEY_SWITCHES_MAX: usize = 20;

const RACE: &str = "The same faults and crashes pass without the thread switches of the replay key, so \
    look for a race first. The trace marks those switches with `>>`.";
const RECOVERY_RACE: &str = "The same faults and crashes pass if no thread is preempted after the restart, \
    so look for a race there first.";
const STALL: &str = "The scheduler has stalled a thread until a timer fired, as a busy machine \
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

    let passes = |store: ScheduledStore<'_>| {
        Replay::of(&under_test.on(&store), &series)
            .violation
            .is_none()
    };
    let has_switch = |it: &Stage| it.run.launched.switches != Some(Vec::new());
    // Other switches in an earlier recovery would move its crash.
    let is_recovery_race =
        matches!(&stages[..], [_, last] if has_switch(last)) && passes(shown.salted(None));
    let needs_stall = (stages.iter().flat_map(|it| &it.run.turns))
        .any(|it| matches!(it.deed, Deed::Stalls { .. }))
        && passes(shown.without_stalls());
    let is_race =
        schedule != Schedule::PLAIN && passes(store.following(Schedule::PLAIN, Detail::Verdict));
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
        (is_recovery_race && !needs_stall).then_some(RECOVERY_RACE),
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
