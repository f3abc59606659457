//! Proves by reruns that real programs fail for what a power cut has lost, and which call lacks a sync.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::disk::{CrashReport, SyncTarget};
use afterimage_disk::explain::user_frame;
use afterimage_disk::recording::Frame;
use afterimage_sim::execute::Runner;
use afterimage_sim::explain::Fate;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::Finding;
use afterimage_sim::run::RunOptions;
use afterimage_sim::verdict::Verdict;
use afterimage_sim::walkthrough::{Story, Tone};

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
    let suspects = suspects(trace, &cuts).into_iter().filter(|_| !is_torn);
    let culprit = suspects.take(SUSPECTS_MAX).find(lacks_sync);
    let cause = match culprit {
        Some((call, frame)) => missing_sync(call, frame),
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
    culprit.map_or(Vec::new(), |(call, frame)| stack_lines(call, frame))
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

/// The calls whose effect one of these cuts has lost, each with its place in the program. Each place
/// comes once, and the latest comes first.
fn suspects<'a>(
    trace: &'a WholeTrace,
    cuts: &[(usize, &CrashReport)],
) -> Vec<(&'a UnsyncedCall, &'a Frame)> {
    let is_lost = |call: &&UnsyncedCall| {
        cuts.iter().any(|(at, _)| {
            (trace.events[*at].record.node, trace.moment(*at).0) == (Some(call.node), call.cut_us)
                && Fate::lost(trace.walkthrough.fates_at(*at)).any(|fate| fate.is_of(&call.op))
        })
    };
    let mut calls = Vec::from_iter(trace.programs.unsynced.iter().filter(is_lost));
    calls.sort_by_key(|call| Reverse(call.time_us));
    let mut places = BTreeSet::new();
    calls.retain(|call| places.insert(&call.place));
    let with_place = |call: &'a UnsyncedCall| Some((call, user_frame(&call.stack)?));
    calls.into_iter().filter_map(with_place).collect()
}

/// The programs choose the names of their files and functions, so those are made safe.
fn missing_sync(call: &UnsyncedCall, frame: &Frame) -> String {
    let target = match SyncTarget::of(&call.op) {
        Some(SyncTarget::Dir(_)) => "directory",
        _ => "file",
    };
    let later = (call.later_sync.as_ref()).map_or(String::new(), |sync| {
        format!(" As it is, `{}` syncs it only later.", sync.place)
    });
    safe_line(&format!(
        "Unsynced writes were lost: the plan passes if the {target} is synced after each {} that `{}` makes with this stack.{later}",
        call.op.kind, frame.place
    ))
}

fn stack_lines(call: &UnsyncedCall, frame: &Frame) -> Vec<String> {
    let (place, op) = (&frame.place, &call.op);
    let first = format!("  --> {place}: the {} of {}", op.kind, op.path);
    let callers = call.stack.iter().skip_while(|it| *it != frame).skip(1);
    let callers = callers.filter(|it| frame.library || !it.library);
    let callers = callers.map(|it| format!("      from {}", it.place));
    let lines = [first].into_iter().chain(callers.take(CALLERS_MAX));
    lines.map(|line| safe_line(&line)).collect()
}
