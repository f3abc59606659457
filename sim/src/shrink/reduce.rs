//! Lets the strategies take turns until none of them finds a smaller plan.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use super::size::Size;
use super::{StopReason, details, fates, log, members, settings, steps, time};
use crate::execute::Strategies;
use crate::model::plan::NodeSetup;
use crate::model::{Plan, RunReport};

/// The result of running candidates one after the other.
#[derive(Debug)]
pub enum Tried {
    /// The candidate at this index is the first that still fails.
    Failed { at: usize, report: Box<RunReport> },
    /// No candidate fails.
    Passed,
    /// The user stopped the search.
    Stopped,
}

/// The smallest plan found for a failure.
#[derive(Debug)]
pub struct Shrunk {
    /// The run of the smallest plan. `report.resolved` is that plan, with all choices filled in.
    pub report: RunReport,
    /// The number of candidates that were run.
    pub tried: u64,
    pub end: StopReason,
}

/// Shrinks the plan of a failed run, with at most `budget` candidates.
///
/// `run` must run the candidates in the given order, up to the first that fails in the same way. It
/// may run several in parallel, as long as it returns what a sequential run would.
pub fn shrink(
    failed: RunReport,
    strategies: Strategies,
    budget: u64,
    run: &mut dyn FnMut(&[Plan]) -> Tried,
) -> Shrunk {
    let mut search = Search {
        report: failed,
        rejected: BTreeSet::new(),
        tried: 0,
        budget,
        run,
    };
    let end = search
        .shrink(strategies)
        .break_value()
        .unwrap_or(StopReason::Minimum);
    Shrunk {
        report: search.report,
        tried: search.tried,
        end,
    }
}

/// A way to make plans smaller: the candidates that follow from a failed run.
///
/// When a candidate replaces the plan, the list is made again, and the search continues at the same
/// index: the candidates before that have just been tried.
#[derive(Clone, Copy)]
enum Way {
    Each(fn(&RunReport) -> Vec<Plan>),
    /// The second argument is the number of steps to leave out at once: first all, then half of
    /// them, down to one.
    Chunks(fn(&RunReport, usize) -> Vec<Plan>),
}

/// The ways, starting with those that remove the most.
const WAYS: &[Way] = &[
    Way::Each(time::without_unreached_steps),
    Way::Each(members::fewer),
    Way::Chunks(steps::fewer),
    Way::Each(log::shorter),
    Way::Chunks(steps::fewer_with_any_segment),
    Way::Each(settings::default_settings),
    Way::Each(settings::fewer_clients),
    Way::Each(log::lower),
    Way::Each(details::lower),
    Way::Each(fates::fewer_kept),
    Way::Each(time::sooner),
    Way::Each(time::shorter),
];

/// Tried only when `WAYS` find nothing more: there are many candidates, and few of them fail.
const LAST_WAYS: &[Way] = &[Way::Each(steps::ranges_and_pairs)];

/// They follow a subject's own ways.
const COARSE_WAYS: &[Way] = &[
    Way::Chunks(steps::fewer),
    Way::Each(settings::default_settings),
];

/// Each further batch of candidates is twice as long, so that many jobs have work too.
const FIRST_BATCH_LEN: usize = 8;

struct Search<'a> {
    /// The smallest failure so far.
    report: RunReport,
    /// The texts of candidates that passed or turned out no smaller, so that none is run twice.
    rejected: BTreeSet<String>,
    tried: u64,
    budget: u64,
    run: &'a mut dyn FnMut(&[Plan]) -> Tried,
}

impl Search<'_> {
    /// Goes on until no way finds a smaller plan. Here and below, `Break` ends the search early.
    fn shrink(&mut self, strategies: Strategies) -> ControlFlow<StopReason> {
        match strategies {
            Strategies::All => while self.follow_all(WAYS)? || self.follow_all(LAST_WAYS)? {},
            Strategies::Coarse(own) => {
                let own = own.iter().map(|way| Way::Each(*way));
                let ways = Vec::from_iter(own.chain(COARSE_WAYS.iter().copied()));
                while self.follow_all(&ways)? {}
            }
        }
        ControlFlow::Continue(())
    }

    /// Follows each of these ways as far as possible. Returns whether the plan became smaller.
    fn follow_all(&mut self, ways: &[Way]) -> ControlFlow<StopReason, bool> {
        let mut smaller = false;
        for way in ways {
            smaller |= self.follow(way)?;
        }
        ControlFlow::Continue(smaller)
    }

    fn follow(&mut self, way: &Way) -> ControlFlow<StopReason, bool> {
        match way {
            Way::Each(candidates) => self.sweep(candidates),
            Way::Chunks(candidates) => {
                let mut smaller = false;
                let mut chunk = self.report.resolved.steps.len();
                while chunk > 0 {
                    smaller |= self.sweep(|failed| candidates(failed, chunk))?;
                    chunk /= 2;
                }
                ControlFlow::Continue(smaller)
            }
        }
    }

    /// Goes through the candidates once, and takes each that still fails.
    fn sweep(
        &mut self,
        candidates: impl Fn(&RunReport) -> Vec<Plan>,
    ) -> ControlFlow<StopReason, bool> {
        let (mut from, mut smaller) = (0, false);
        while let Some(index) = self.replace_plan(&candidates(&self.report), from)? {
            (from, smaller) = (index, true);
        }
        ControlFlow::Continue(smaller)
    }

    /// Replaces the plan by the first candidate, from this index on, that still fails and is
    /// smaller. Returns the candidate's index.
    fn replace_plan(
        &mut self,
        candidates: &[Plan],
        from: usize,
    ) -> ControlFlow<StopReason, Option<usize>> {
        // An early candidate often fails, and the texts of the later ones cost more than their runs.
        let (mut start, mut batch_len) = (from, FIRST_BATCH_LEN);
        while start < candidates.len() {
            let end = candidates.len().min(start + batch_len);
            if let Some(index) = self.try_batch(&candidates[start..end])? {
                return ControlFlow::Continue(Some(start + index));
            }
            (start, batch_len) = (end, 2 * batch_len);
        }
        ControlFlow::Continue(None)
    }

    /// The same for all of these candidates.
    fn try_batch(&mut self, candidates: &[Plan]) -> ControlFlow<StopReason, Option<usize>> {
        let size = Size::of(&self.report.resolved);
        // Candidates that are worth a run, with their texts and their indexes in `candidates`.
        let (mut texts, mut plans, mut indexes) = (Vec::new(), Vec::new(), Vec::new());
        let mut seen = BTreeSet::new();
        for (index, plan) in candidates.iter().enumerate() {
            if Size::of(plan) >= size {
                continue;
            }
            // All candidates have the same nodes, and a caller's nodes need not have a text.
            let node = NodeSetup::default();
            let text = Plan {
                node,
                ..plan.clone()
            }
            .to_string();
            if !self.rejected.contains(&text) && seen.insert(text.clone()) && is_valid(&text) {
                texts.push(text);
                plans.push(plan.clone());
                indexes.push(index);
            }
        }
        let mut next = 0;
        while next < plans.len() {
            let budget_left = usize::try_from(self.budget - self.tried).unwrap_or(usize::MAX);
            if budget_left == 0 {
                return ControlFlow::Break(StopReason::Budget);
            }
            let end = plans.len().min(next.saturating_add(budget_left));
            match (self.run)(&plans[next..end]) {
                Tried::Stopped => return ControlFlow::Break(StopReason::Stopped),
                Tried::Passed => {
                    self.tried += (end - next) as u64;
                    self.rejected.extend(texts[next..end].iter().cloned());
                    next = end;
                }
                Tried::Failed { at, report } => {
                    self.tried += at as u64 + 1;
                    self.rejected.extend(texts[next..next + at].iter().cloned());
                    next += at;
                    // The run has written its choices into the plan, so it may have grown.
                    if Size::of(&report.resolved) < size {
                        self.report = *report;
                        return ControlFlow::Continue(Some(indexes[next]));
                    }
                    self.rejected.insert(texts[next].clone());
                    next += 1;
                }
            }
        }
        ControlFlow::Continue(None)
    }
}

/// Whether the text can be read again. Not every `Plan` has a valid text: for example, the text
/// limits the size of each number.
fn is_valid(text: &str) -> bool {
    text.parse()
        .is_ok_and(|plan: Plan| plan.to_string() == text)
}
