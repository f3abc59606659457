//! Drops the thread switches that a failure does not need, and builds its report.

use super::scheduled::{Detail, ScheduledStore};
use crate::explore::own::Failure;
use crate::explore::own::downtime::{self, Downtimes};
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
const LINGER: &str = "The closure had returned, and its threads were still running. To end them at once, set \
    `linger` to zero.";

pub(super) fn report(
    store: &ScheduledStore<'_>,
    under_test: &StoreUnderTest<'_>,
    downtimes: &Downtimes,
    found: Schedule,
    series: Series,
) -> Failure {
    let replay_on = |store: &ScheduledStore<'_>, schedule| {
        let store = store.following(schedule, Detail::Verdict);
        Replay::of(&under_test.for_chosen_failure().on(&store), &series)
    };
    let first = replay_on(store, found.clone());
    under_test.announce_replay(&first);
    // A key is shorter without a downtime.
    let usual = store.with_downtime(downtimes.usual());
    let needs_downtime = store.downtime_ns == usual.downtime_ns
        || !replay_on(&usual, found.clone()).fails_only_at_the_end();
    let store = if needs_downtime { store } else { &usual };
    // Only the switches that were made are kept, because a key with any other is refused.
    let if_failing = |replay: Replay| {
        (replay.stages[0].run.launched.switches.clone()).filter(|_| replay.fails_only_at_the_end())
    };
    let limit = under_test.effort.limit_stage();
    let fails = |switches| if_failing(replay_on(store, Schedule::Switches(switches)));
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

    let passes = |store: ScheduledStore<'_>| Replay::of(&under_test.on(&store), &series).passes();
    let has_switch = |it: &Stage| it.run.launched.switches != Some(Vec::new());
    // Other switches in an earlier recovery would move its crash.
    let is_recovery_race =
        matches!(&stages[..], [_, last] if has_switch(last)) && passes(shown.salted(None));
    let needs_stall = (stages.iter().flat_map(|it| &it.run.turns))
        .any(|it| matches!(it.deed, Deed::Stalls { .. } | Deed::IsHeldBack))
        && passes(shown.without_stalls());
    let is_race =
        schedule != Schedule::PLAIN && passes(store.following(Schedule::PLAIN, Detail::Verdict));
    let last_turns = stages.last().map_or(&[][..], |stage| &stage.run.turns);
    let lingers = last_turns.iter().any(|it| it.deed == Deed::Lingers);
    let reads_date = stages[1..].iter().any(|it| it.run.launched.has_read_date);
    let mut others = downtimes
        .all()
        .iter()
        .filter(|ns| reads_date && **ns != store.downtime_ns);
    let clock = others.find(|ns| passes(shown.with_downtime(**ns))).map(|ns| {
        format!(
            "The machine was down for {} before each restart. After a downtime of {}, the same faults \
             and crashes pass. If the store need not survive this one, set `downtime`.",
            downtime::in_words(store.downtime_ns),
            downtime::in_words(*ns)
        )
    });
    let notes = [
        lingers.then_some(LINGER),
        clock.as_deref(),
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
