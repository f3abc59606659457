//! Keeps the findings that have not ended a run, and knows whether any finding can be trusted.

use afterimage_sim::plan::interned;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use super::guests::Guests;
use super::jobs::RunningJob;
use super::log::LogTail;
use super::test_commands::TestCommand;
use crate::check::majority::MajorityWrites;
use crate::model::{Exemption, GuestRole, ProgramFinding};

/// If a node exits this soon after the crash of one of its processes, the two are one failure.
const CRASH_TO_EXIT_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Findings {
    listed: Vec<ProgramFinding>,
    is_distrusted: bool,
}

impl Findings {
    /// A server may replace its crashed workers without end, so a run keeps one finding of each kind.
    pub fn add(&mut self, finding: ProgramFinding) {
        let is_same = |other: &ProgramFinding| {
            other.found == finding.found && other.exemption == finding.exemption
        };
        if !self.listed.iter().any(is_same) {
            self.listed.push(finding);
        }
    }

    /// A node's exit tells of its recent crashes too. An excused exit stands only for the crashes that
    /// have the same `exemption`.
    pub fn merge_into_exit(&mut self, node: GuestRole, now_us: u64, exemption: Option<Exemption>) {
        let since_us = now_us.saturating_sub(CRASH_TO_EXIT_US);
        self.listed.retain(|finding| {
            let is_recent =
                (finding.crash).is_some_and(|(of, at_us)| of == node && at_us >= since_us);
            let exit_covers_it = exemption.is_none() || finding.exemption == exemption;
            let is_replaced = is_recent && exit_covers_it;
            !is_replaced
        });
    }

    /// The simulation or the history has gone wrong, so a violation would prove nothing.
    pub fn distrust(&mut self) {
        self.is_distrusted = true;
    }

    pub fn are_trustworthy(&self) -> bool {
        !self.is_distrusted
    }

    /// All but the finding of the history. The `violation` has ended the run, and comes first.
    pub fn take_all(
        &mut self,
        violation: Option<&Finding>,
        guests: &Guests,
        majority: Option<&MajorityWrites>,
    ) -> Vec<ProgramFinding> {
        if self.is_distrusted {
            return Vec::new();
        }
        let is_proven = violation.is_some_and(|found| found.rule == RuleId::MajorityWrites);
        let outage = (majority.filter(|_| !is_proven)).and_then(MajorityWrites::unproven_outage);
        let last = violation.map(|found| of_violation(found.clone(), guests));
        let all = last.into_iter().chain(self.listed.drain(..));
        all.chain(outage).collect()
    }
}

/// A finding with what the node's log says about the end of a process.
pub(super) fn with_log(
    found: Finding,
    exemption: Option<Exemption>,
    log: &LogTail,
) -> ProgramFinding {
    let mut finding = ProgramFinding::new(found, exemption);
    finding.last_words = log.last_words();
    if exemption.is_none() {
        finding.quoted = log.last_lines();
        finding.node_logs = log.texts().collect();
    }
    finding
}

/// The command has just failed, as a `job` on the machine with this `role`.
pub(super) fn of_test_command(
    command: &TestCommand,
    detail: String,
    job: RunningJob,
    role: GuestRole,
    now_us: u64,
) -> ProgramFinding {
    let rule = RuleId::Own(interned(&command.rule_name()));
    let mut finding = ProgramFinding::new(Finding::new(rule, detail), None);
    finding.last_words.extend(job.last_lines.back().cloned());
    finding.quoted = job.last_lines.into();
    finding.crash = Some((role, now_us));
    finding
}

fn of_violation(found: Finding, guests: &Guests) -> ProgramFinding {
    let rule = found.rule;
    if let (RuleId::NodeRestarts | RuleId::NodeStaysUp, Some(node)) = (rule, found.about.node) {
        return with_log(found, None, &guests[node].log);
    }
    let mut finding = ProgramFinding::new(found, None);
    if matches!(rule, RuleId::ServesAgain | RuleId::MajorityWrites) {
        let nodes = guests.iter().filter(|guest| guest.role.is_node());
        finding.node_logs = nodes.flat_map(|node| node.log.texts()).collect();
    }
    finding
}
