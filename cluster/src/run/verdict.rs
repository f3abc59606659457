//! Makes the outcome of a run of programs.

use std::collections::BTreeMap;

use afterimage_sim::__private::{Outcome, Refusal, RuleId};
use afterimage_sim::verdict::Verdict;

use super::ProgramRun;
use super::adapters::Adapters;
use crate::check::history::check;
use crate::check::majority::MajorityWrites;
use crate::model::{
    Conflict, Focus, GapKind, LogFocus, ProgramFacts, ProgramFinding, ProgramTrace, excerpt,
};

const PATH_CHARS_MAX: usize = 200;

impl ProgramRun {
    /// Such a run is meant to show that the system works at all, so it can pass.
    fn is_calm(&self) -> bool {
        self.world.plan.steps.is_empty() && self.world.plan.kinds(&BTreeMap::new()).is_empty()
    }

    /// The finding that has ended the run.
    fn last_finding(&mut self) -> Option<ProgramFinding> {
        let found = self.world.recorder.violation()?.clone();
        let (rule, node) = (found.rule, found.about.node);
        if let (RuleId::NodeRestarts | RuleId::NodeStaysUp, Some(node)) = (rule, node) {
            return Some(self.with_log(node, found, None));
        }
        let mut finding = ProgramFinding::new(found, None);
        if matches!(rule, RuleId::ServesAgain | RuleId::MajorityWrites) {
            let nodes = self.guests.iter().filter(|it| it.role.is_node());
            finding.node_logs = nodes.flat_map(|it| it.log.texts()).collect();
        }
        Some(finding)
    }

    /// All but the finding of the history.
    fn take_findings(&mut self) -> Vec<ProgramFinding> {
        let last = self.last_finding();
        let is_proven = (last.as_ref()).is_some_and(|it| it.found.rule == RuleId::MajorityWrites);
        let majority = self.majority.as_ref().filter(|_| !is_proven);
        let outage = majority.and_then(MajorityWrites::unproven_outage);
        let all = last
            .into_iter()
            .chain(self.findings.drain(..))
            .chain(outage);
        all.filter(|_| self.is_trustworthy).collect()
    }

    pub(super) fn report(mut self, focus: Option<&Focus>) -> (Outcome, ProgramFacts) {
        let cores = self.write_cores();
        let files = self.stop_guests();
        let gaps = self.final_gaps();
        let is_calm = self.is_calm();
        let mut findings = self.take_findings();
        self.forbid_pass_of_wrong_history();
        let mut facts = ProgramFacts {
            has_written: self.has_written,
            gaps,
            files,
            cores,
            oldest_losses: self.oldest_losses,
            wrong_clock: (self.world.machines.iter())
                .map(|machine| (machine.id, machine.clock_ahead_ms))
                .filter(|(_, ahead_ms)| *ahead_ms != 0 && self.world.is_healed())
                .max_by_key(|(_, ahead_ms)| ahead_ms.abs()),
            assertions: self.assertions.points,
            adapters: self.adapters.iter().flat_map(Adapters::ids).count() as u32,
            served: (self.nodes.successes())
                .map(|(id, count)| (format!("n{id}"), count))
                .collect(),
            ..ProgramFacts::default()
        };
        for guest in &self.guests {
            self.world.recorder.add_to_digest(&guest.machine.digest());
            facts.refused_calls.extend(guest.log.refused_calls.clone());
            let dirs = guest
                .machine
                .written_dirs()
                .iter()
                .filter(|_| guest.role.is_node());
            (facts.written_outside)
                .extend(dirs.map(|dir| excerpt(&dir.to_string_lossy(), PATH_CHARS_MAX)));
        }
        facts.history = self.world.options.history.then_some(self.history.text);
        let mut conflict = None;
        // The beginning of a history may lack the reads that find its elements.
        if self.is_trustworthy && !self.is_halted {
            let copies_may_lag = self.cluster.lag_limit_ms.is_some();
            match check(
                self.history.operations,
                self.history.lines,
                &self.answerers,
                copies_may_lag,
            ) {
                // A wrong answer came before whatever has ended the run.
                Ok(Some((finding, ends))) => {
                    conflict = Some((finding.found.rule, ends));
                    findings.insert(0, finding);
                }
                Err(why) if self.world.refusal.is_none() => {
                    self.world.refusal = Some(Refusal::Untestable {
                        why,
                        log: Vec::new(),
                        is_setup: false,
                    });
                }
                Ok(None) | Err(_) => {}
            }
        }
        findings.sort_by_key(|it| {
            let distance = focus.map(|focus| focus.distance(it.found.rule, &it.found.detail));
            (it.exemption.is_some(), distance)
        });
        let first = findings.first().filter(|it| it.exemption.is_none());
        let violation = first.map(|it| it.found.clone());
        if let Some(first) = first.filter(|_| self.world.recorder.has_walkthrough()) {
            point_at(&mut self.trace, first, conflict);
            self.trace.unsynced = self.sites.into_named(&self.guests);
        }
        (facts.trace, facts.findings) = (self.trace, findings);
        let mut outcome =
            self.world
                .recorder
                .into_report(self.world.plan, self.world.fs_ops, self.world.now_us);
        let refusal = self.world.refusal.filter(|_| violation.is_none());
        outcome.verdict = match &violation {
            Some(found) => Verdict::Fail(found.rule.invariant()),
            None if refusal.is_some() => Verdict::Vacuous,
            None if is_calm => {
                facts.gaps.open(GapKind::NoFaults);
                Verdict::Pass
            }
            None => outcome.verdict,
        };
        // These describe the engine.
        outcome.sometimes.clear();
        outcome.watermarks.clear();
        (outcome.violation, outcome.refusal) = (violation, refusal);
        (outcome, facts)
    }
}

/// The trace is about what has ended the run, unless the verdict is a wrong answer or an earlier crash.
fn point_at(
    trace: &mut ProgramTrace,
    verdict: &ProgramFinding,
    conflict: Option<(RuleId, Conflict)>,
) {
    if let Some((_, ends)) = conflict.filter(|(rule, _)| *rule == verdict.found.rule) {
        (trace.conflict, trace.quoted, trace.focus) = (ends, Vec::new(), None);
    } else if let Some((role, time_us)) = verdict.crash {
        let lines = verdict.quoted.iter();
        trace.quoted = lines.map(|line| format!("{role} | {line}")).collect();
        trace.focus = Some(LogFocus::Crash { role, time_us });
    }
}
