//! Describes a shrunk run. A lost operation is called a cause only after a run that keeps it, and
//! no other loss of that power cut, has passed.

use afterimage_disk::recording::Stacks;

use super::log::{Event, Log, Loss, Site};
use super::plan::Plan;
use super::progress::Progress;
use super::report::{EVENTS_SHOWN, LostOperation, Shrunk};
use super::runner::Run;
use super::shrink::fails_alike;

/// How many lost operations are tried as the cause. Each takes a whole run.
const SUSPECTS_MAX: usize = 12;
/// How many lost operations of one power cut are shown, besides the causes.
const LOSSES_SHOWN: usize = 4;
/// How many rows are shown of one operation. A long torn write has hundreds.
const ROWS_SHOWN: usize = 4;

/// Runs `failed` again for its source lines. `None` if it then ends in another way.
pub(super) fn explain(
    failed: &Run,
    run: &dyn Fn(Log) -> Option<Run>,
    progress: &Progress,
) -> Option<Shrunk> {
    let mut log = Log::new(failed.log.plan.clone());
    log.stacks = Some(Stacks::default());
    let mut shown = run(log)?;
    if !fails_alike(&shown, failed) {
        return None;
    }
    let stacks = shown.log.stacks.take()?.frames();
    let place = |site: &Site| {
        let mut frames = site.iter().flat_map(|stack| &stacks[*stack as usize]);
        let own = frames.find(|frame| !frame.library)?;
        Some(own.place.clone())
    };

    let (log, mut lines, mut causes) = (&shown.log, Vec::new(), Vec::new());
    let unplanned = log.events.iter().filter(|event| !event.is_planned);
    let mut omitted = unplanned.count().saturating_sub(EVENTS_SHOWN);
    if omitted > 0 {
        lines.push(format!("(events that only the replay shows: {omitted})"));
    }
    let mut suspects = 0..SUSPECTS_MAX;
    for event in &log.events {
        if !event.is_planned && omitted > 0 {
            omitted -= 1;
            continue;
        }
        lines.push(with_place(&event.line, place(&event.site)));
        let (mut shown, mut hidden) = (0..LOSSES_SHOWN, 0);
        for loss in &event.losses {
            let is_cause = suspects.next().is_some()
                && !progress.is_out_of_time()
                && is_cause(log, event, loss, run);
            if !is_cause && shown.next().is_none() {
                hidden += 1;
                continue;
            }
            let mark = if is_cause { "=>" } else { "" };
            for row in loss.rows.iter().take(ROWS_SHOWN) {
                lines.push(with_place(&format!("{mark:>11} {row}"), place(&loss.site)));
            }
            if let more @ 1.. = loss.rows.len().saturating_sub(ROWS_SHOWN) {
                lines.push(format!("{:12}(and {more} more of this operation)", ""));
            }
            causes.extend(is_cause.then(|| LostOperation {
                lost: loss.rows.join("\n"),
                place: place(&loss.site),
            }));
        }
        if hidden > 0 {
            lines.push(format!("{:12}(further lost operations: {hidden})", ""));
        }
    }
    Some(Shrunk {
        faults: shown.faults(),
        faults_before: shown.faults(),
        is_minimal: false,
        message: shown.panic?,
        events: lines,
        causes,
    })
}

fn is_cause(log: &Log, cut: &Event, loss: &Loss, run: &dyn Fn(Log) -> Option<Run>) -> bool {
    if !log.taken.contains(&loss.choice) {
        return false;
    }
    let others = log.taken.iter().filter(|choice| **choice != loss.choice);
    let Some(kept) = run(Log::new(Plan::only(others))) else {
        return false;
    };
    // Keeping an operation also keeps those that it builds on, which may be the ones that matter.
    let mut others = cut.losses.iter().filter(|it| it.choice != loss.choice);
    kept.panic.is_none() && others.all(|other| kept.log.taken.contains(&other.choice))
}

fn with_place(line: &str, place: Option<String>) -> String {
    place.map_or_else(|| line.to_owned(), |place| format!("{line}  at {place}"))
}
