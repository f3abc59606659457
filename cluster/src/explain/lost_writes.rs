//! Proves by reruns that real programs fail for what a power cut has lost, and which call lacks a sync.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::disk::{CrashReport, SyncTarget};
use afterimage_disk::recording::user_frame;
use afterimage_disk::recording::{Origin, UNKNOWN_CALLER};
use afterimage_sim::execute::Runner;
use afterimage_sim::explain::Fate;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::Finding;
use afterimage_sim::run::RunOptions;
use afterimage_sim::verdict::Verdict;
use afterimage_sim::walkthrough::{Story, Tone};

use super::replies::reply_line;
use super::whole_trace::WholeTrace;
use crate::model::{CallPlace, UnsyncedCall};

/// Each suspect costs a run.
const SUSPECTS_MAX: usize = 3;
const CALLERS_MAX: usize = 6;
const UNTESTED: &str =
    "No cause was looked for. A replay tests whether the losses of a power cut are the cause.";

/// Runs the failed plan again.
pub struct Reruns<'a> {
    pub runner: &'a Runner,
    /// Gives the runner that adds a sync after each operation of a place.
    pub syncing: &'a dyn Fn(CallPlace) -> Runner,
}

/// Names the losses of the power cuts as the cause, if the failure goes away without them. Returns
/// lines for a terminal: the stack of the call that lacks a sync.
pub(super) fn blame(
    trace: &WholeTrace,
    violation: &Finding,
    plan: &Plan,
    reruns: Option<&Reruns>,
    story: &mut Story,
) -> Vec<String> {
    if !trace.has_suspect_cut(story, violation) {
        return Vec::new();
    }
    let Some(Reruns { runner, syncing }) = reruns else {
        story.reason = format!("{UNTESTED} {}", story.reason).trim_end().to_owned();
        return Vec::new();
    };
    let timings = runner.budgets().timings;
    let keeps_all = runner.options().keeping_all_writes();
    if !passes(runner, plan, keeps_all, 0..1) {
        return Vec::new();
    }
    let mut cuts = Vec::from_iter(trace.power_cuts());
    cuts.retain(|(at, cut)| {
        trace.has_lost_writes(*at, cut) && trace.moment(*at) < trace.moment(story.end)
    });
    let is_torn = cuts.iter().any(|(_, cut)| cut.kept > 0)
        && runner.run(&plan.with_nothing_kept()).verdict == Verdict::Pass;
    let lacks_sync = |(call, _): &(&UnsyncedCall, _)| {
        passes(
            &syncing(call.place.clone()),
            plan,
            runner.options(),
            0..timings,
        )
    };
    // If only a partial loss does harm, the mistake may be in the recovery.
    let lost = lost_calls(trace, &cuts);
    let suspects = suspects(&lost).into_iter().filter(|_| !is_torn);
    let culprit = suspects.take(SUSPECTS_MAX).find(lacks_sync);
    let cause = match culprit {
        Some((call, place)) => {
            let alike = lost.iter().copied().filter(|it| it.place == call.place);
            // The programs choose the names of their files and functions.
            safe_line(&(missing_sync(call, place) + &order_of_calls(trace, alike, place)))
        }
        None if !passes(runner, plan, keeps_all, 1..timings) => return Vec::new(),
        None if is_torn => {
            cuts.retain(|(_, cut)| cut.kept > 0);
            "Only a part of the unsynced writes survived: the plan passes if its power cuts keep all of them, or none.".to_owned()
        }
        None => {
            "Unsynced writes were lost: the plan passes if its power cuts keep them.".to_owned()
        }
    };
    // Of several power cuts, the reruns do not tell which is to blame.
    if let [(only, _)] = cuts[..]
        && let Some(note) = story.notes.iter_mut().find(|it| it.at == only)
    {
        note.tone = Tone::Mistake;
    }
    story.reason = format!("{cause} {}", story.reason).trim_end().to_owned();
    culprit.map_or(Vec::new(), |(call, place)| stack_lines(call, place))
}

/// Any change can shift the timing so that a run misses a bug, so a proof needs several timings.
fn passes(runner: &Runner, plan: &Plan, options: RunOptions, mut timings: Range<u64>) -> bool {
    timings.all(|timing| {
        let seed = plan.seed.wrapping_add(timing);
        let plan = Plan {
            seed,
            ..plan.clone()
        };
        runner.run_with(&plan, options).verdict == Verdict::Pass
    })
}

/// The calls whose effect one of these cuts has lost. The latest comes first.
fn lost_calls<'a>(trace: &'a WholeTrace, cuts: &[(usize, &CrashReport)]) -> Vec<&'a UnsyncedCall> {
    let is_lost = |call: &&UnsyncedCall| {
        cuts.iter().any(|(at, _)| {
            (trace.events[*at].record.node, trace.moment(*at).0) == (Some(call.node), call.cut_us)
                && Fate::lost(trace.walkthrough.fates_at(*at)).any(|fate| fate.is_of(&call.op))
        })
    };
    let mut calls = Vec::from_iter(trace.programs.unsynced.iter().filter(is_lost));
    calls.sort_by_key(|call| Reverse(call.times_us.last().copied()));
    calls
}

/// The first call of each place in the program, with the name of that place.
fn suspects<'a>(lost: &[&'a UnsyncedCall]) -> Vec<(&'a UnsyncedCall, &'a str)> {
    let mut places = BTreeSet::new();
    let calls = lost.iter().filter(|call| places.insert(&call.place));
    let named = calls.filter_map(|call| {
        let frame = user_frame(&call.stack).map(|frame| &*frame.place);
        Some((*call, Origin(&call.stack).place().or(frame)?))
    });
    named.collect()
}

fn missing_sync(call: &UnsyncedCall, place: &str) -> String {
    let target = match SyncTarget::of(&call.op) {
        Some(SyncTarget::Dir(_)) => "directory",
        _ => "file",
    };
    let caller = match place {
        UNKNOWN_CALLER => place.to_owned(),
        _ => format!("`{place}`"),
    };
    format!(
        "Unsynced writes were lost: the plan passes if the {target} is synced after each {} that {caller} makes with this stack.",
        call.op.kind
    )
}

/// What the trace shows of a reply and of a sync after these calls, which are all of one place.
fn order_of_calls<'a>(
    trace: &WholeTrace,
    mut calls: impl Iterator<Item = &'a UnsyncedCall> + Clone,
    place: &str,
) -> String {
    // The calls of an unknown caller may come from several lines, each with a sync of its own.
    if place == UNKNOWN_CALLER {
        return String::new();
    }
    let replied = (calls.clone()).find_map(|call| Some((call, reply_line(trace, call)?)));
    let Some((call, reply)) = replied else {
        let sync = calls.find_map(|call| call.later_sync.as_ref());
        return sync.map_or(String::new(), |sync| {
            format!(" As it is, `{sync}` syncs it only later.")
        });
    };
    let sync = (call.later_sync.as_ref()).map_or("any sync".to_owned(), |sync| {
        format!("the sync at `{sync}`")
    });
    let (node, kind) = (call.node, call.op.kind);
    format!(" n{node} replied at `{reply}`, before {sync} of the {kind} at `{place}`.")
}

fn stack_lines(call: &UnsyncedCall, place: &str) -> Vec<String> {
    let first = format!("  --> {place}: the {} of {}", call.op.kind, call.op.path);
    let mut outer = call.stack.iter().skip_while(|it| it.place != place);
    let is_in_library = outer.next().is_some_and(|frame| frame.library);
    let callers = outer.filter(|it| is_in_library || !it.library);
    let callers = callers.map(|it| format!("      from {}", it.place));
    let lines = [first].into_iter().chain(callers.take(CALLERS_MAX));
    lines.map(|line| safe_line(&line)).collect()
}
