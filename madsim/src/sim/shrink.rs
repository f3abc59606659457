//! Leaves out faults of a failing seed for as long as it fails in the same way: first faults, steps
//! and the losses of whole power cuts, then single lost operations.

use super::log::Log;
use super::plan::{Choice, Plan};
use super::progress::Progress;
use super::runner::Run;

pub(super) struct Shrinker<'a> {
    pub run: &'a dyn Fn(Log) -> Option<Run>,
    pub runs_left: u32,
    /// The smallest run that fails.
    pub best: Run,
    pub progress: Progress,
}

impl Shrinker<'_> {
    /// Returns whether it came to an end before the runs or the time were used up.
    pub fn shrink(&mut self) -> bool {
        // Many faults must not use up the runs that find the lost operation.
        let reserved = self.runs_left / 4;
        self.runs_left -= reserved;
        let is_minimal = self.leave_out();
        self.runs_left += reserved;

        let log = &self.best.log;
        let is_fault = |choice: &&Choice| matches!(choice, Choice::Fault(_));
        if log.taken.iter().all(|choice| is_fault(&choice)) {
            return is_minimal || self.leave_out();
        }
        let losses = log.events.iter().flat_map(|event| &event.losses);
        let faults = log.taken.iter().filter(is_fault);
        self.attempt(Plan::only(faults.chain(losses.map(|loss| &loss.choice))));
        self.leave_out()
    }

    /// Removes ever shorter ranges, until no single choice can go.
    fn leave_out(&mut self) -> bool {
        let mut len = self.best.log.taken.len().max(1);
        loop {
            let before = self.best.log.taken.len();
            // From the end: that leaves the run up to there as it is.
            let mut end = before;
            while end > 0 {
                if self.runs_left == 0 || self.progress.is_out_of_time() {
                    return false;
                }
                let (taken, start) = (&self.best.log.taken, end.saturating_sub(len));
                self.attempt(Plan::only(taken[..start].iter().chain(&taken[end..])));
                end = start.min(self.best.log.taken.len());
            }
            if len == 1 && self.best.log.taken.len() >= before {
                return true;
            }
            len = len.min(self.best.log.taken.len()).div_ceil(2).max(1);
        }
    }

    fn attempt(&mut self, plan: Plan) {
        self.runs_left = self.runs_left.saturating_sub(1);
        self.progress.before_run(self.best.faults());
        if let Some(run) = (self.run)(Log::new(plan))
            && fails_alike(&run, &self.best)
        {
            self.best = run;
        }
    }
}

pub(super) fn fails_alike(a: &Run, b: &Run) -> bool {
    a.panic.as_deref().map(identity) == b.panic.as_deref().map(identity)
}

/// What identifies a panic even after an edit has moved it.
pub(super) fn words(panic: &str) -> &str {
    identity(panic).1
}

/// A panic's location, and its words before the first number or list. The location alone would
/// confuse all errors that reach one `unwrap`.
fn identity(panic: &str) -> (&str, &str) {
    let located = panic.strip_prefix("panicked at ");
    let (location, message) = located
        .and_then(|it| it.split_once(": "))
        .unwrap_or(("", panic));
    let mut words = message.split(|c: char| c.is_ascii_digit() || c == '[');
    (location, words.next().unwrap_or_default())
}
