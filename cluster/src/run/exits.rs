//! Turns the end of a node's process into a finding, and starts the node again if that is excused.

use std::mem;
use std::process::ExitStatus;

use afterimage_engine::NodeId;
use afterimage_sim::__private::external::world::{self, Members};
use afterimage_sim::__private::{Finding, RuleId};
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use super::guests::RESTART_US;
use super::recovery::Stage;
use crate::check::corruption::reported_corruption;
use crate::check::exits::{Circumstances, EARLY_CRASH, ExitVerdict, NodeExit};
use crate::model::{Exemption, GapKind, LineKind, ProgramFinding};

/// If a node exits this soon after the crash of one of its processes, the two are one failure.
const CRASH_TO_EXIT_US: u64 = 1_000_000;

impl ProgramRun {
    fn circumstances(&mut self, node: NodeId) -> Circumstances {
        Circumstances {
            excuse: self.guest(node).excuse,
            is_full: !self.world.machine(node).full_steps.is_empty(),
            is_read_only: self.world.machine(node).disk.is_read_only(),
            is_expected: self.is_exit_expected(node),
        }
    }

    /// A finding with what the node's log says about the end of a process.
    pub(super) fn with_log(
        &mut self,
        node: NodeId,
        found: Finding,
        exemption: Option<Exemption>,
    ) -> ProgramFinding {
        let log = &self.guest(node).log;
        let mut finding = ProgramFinding::new(found, exemption);
        finding.last_words = log.last_words();
        if exemption.is_none() {
            (finding.quoted, finding.node_logs) = (log.last_lines(), log.texts().collect());
        }
        finding
    }

    /// A server may replace its crashed workers without end, so a run keeps one finding of each kind.
    pub(super) fn add_finding(&mut self, finding: ProgramFinding) {
        let is_same =
            |it: &ProgramFinding| (&it.found, it.exemption) == (&finding.found, finding.exemption);
        if !self.findings.iter().any(is_same) {
            self.findings.push(finding);
        }
    }

    /// A process has died of this signal, and the node may go on. `how` names both.
    pub(super) fn process_crashed(&mut self, node: NodeId, signal: i32, how: &str) {
        if !self.runs_server(node) {
            return;
        }
        let mut exemption = self.circumstances(node).of_crash(signal);
        if exemption.is_none() && self.stage == Stage::Starting {
            exemption = Some(EARLY_CRASH);
            let gap = GapKind::EarlyCrash.of(self.guest(node).role);
            self.gaps.open(gap);
        }
        self.add_crash(node, how, exemption);
    }

    /// Nothing excuses corrupt memory, and a program may go on after its report, or exit with any status.
    pub(super) fn check_for_corruption(&mut self, node: NodeId, line: &str) {
        if let Some(words) = reported_corruption(line).filter(|_| self.runs_server(node)) {
            self.add_crash(node, &format!("its memory is corrupt: {words}"), None);
        }
    }

    fn runs_server(&mut self, id: NodeId) -> bool {
        self.guest(id).role.is_node() && self.actions.program_on(id).is_none()
    }

    fn add_crash(&mut self, node: NodeId, how: &str, exemption: Option<Exemption>) {
        self.trace_program(node, LineKind::Log, "crashed", || how.to_owned());
        let detail = format!("a process of n{node} has crashed ({how})");
        let found = Finding::of_node(node, RuleId::NodeStaysUp, detail);
        let mut finding = self.with_log(node, found, exemption);
        finding.crash = Some((self.guest(node).role, self.world.now_us));
        self.add_finding(finding);
    }

    /// A full disk that makes a program exit has had an effect, even if no write has failed.
    fn credit_full_disk(&mut self, node: NodeId) {
        let mut steps = mem::take(&mut self.guest(node).full_steps);
        steps.extend(&self.world.machine(node).full_steps);
        if !steps.is_empty() {
            self.record(Some(node), TraceEvent::Fault { kind: "disk-full" });
        }
        for id in steps {
            self.world.recorder.credit_step(id);
        }
    }

    pub(super) fn node_exited(&mut self, node: NodeId, status: ExitStatus) {
        let (starts, role) = (self.guest(node).starts, self.guest(node).role);
        let exit = NodeExit {
            node,
            status,
            circumstances: self.circumstances(node),
            has_ever_worked: self.stage != Stage::Starting && self.guest(node).has_sent_data,
            is_restarting: starts > 1 && !self.has_survived_start(node),
        };
        self.count_exit(node);
        let verdict = exit.check();
        let died = TraceEvent::Died {
            error: status.to_string().into(),
            excused: matches!(verdict, ExitVerdict::Excused(..)),
            corrupt: false,
        };
        world::end_process(self, node, died);
        // The exit tells of a recent crash too. Only an excused one may not take the place of a failure.
        let since_us = self.world.now_us.saturating_sub(CRASH_TO_EXIT_US);
        let exemption = match verdict {
            ExitVerdict::Excused(_, exemption) => Some(exemption),
            _ => None,
        };
        self.findings.retain(|it| {
            let is_recent = (it.crash).is_some_and(|(of, at_us)| of == role && at_us >= since_us);
            !is_recent || exemption.is_some_and(|_| it.exemption != exemption)
        });
        match verdict {
            ExitVerdict::Excused(found, exemption) => {
                let finding = self.with_log(node, found, Some(exemption));
                self.add_finding(finding);
                self.credit_full_disk(node);
                self.world.boot_in(node, RESTART_US * starts.min(5));
            }
            ExitVerdict::Broken(violation) => self.violate_quoting(violation, &[node]),
            ExitVerdict::NeverWorked => {
                let hint = if status.success() {
                    "; it must stay in the foreground"
                } else {
                    ""
                };
                let why = format!("n{node} does not start ({status}){hint}");
                if starts == 1 {
                    self.refuse_setup(why, &[node]);
                } else {
                    self.give_up(why, &[node]);
                }
            }
        }
    }
}
