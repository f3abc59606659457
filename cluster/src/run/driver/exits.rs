//! Reacts to the end of a process, by the role of its machine.

use std::process::ExitStatus;

use afterimage_host::NodeId;
use afterimage_sim::execute::world::{self, Members};
use afterimage_sim::report::Finding;
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::verdict::RuleId;

use super::ProgramRun;
use crate::check::corruption::reported_corruption;
use crate::check::exits::{EARLY_CRASH, RESTART_POLICY, is_crash};
use crate::check::supervisor::SupervisedExit;
use crate::model::{Exemption, GapKind, GuestRole};
use crate::run::exits::{Exit, ExitOutcome, crash_finding};
use crate::run::findings::with_log;
use crate::run::guest::RESTART_US;
use crate::run::health::is_any_out_of_reach;
use crate::run::log_excerpt::is_panic;
use crate::run::readiness::READY_EVERY_US;
use crate::run::stage::Stage;
use crate::run::startup::SupportExit;
use crate::run::surroundings::{find_hardware, hardware};

impl ProgramRun {
    pub(super) fn guest_exited(&mut self, id: NodeId, status: ExitStatus) {
        match self.guests[id].role {
            _ if self.operator.program_on(id).is_some() => {
                self.end_attempt(id, (!status.success()).then(|| status.to_string()));
            }
            GuestRole::Node(_) => self.node_exited(id, status),
            GuestRole::Final => self.final_exited(id, status),
            GuestRole::Ready => self.ready_exited(id, status),
            GuestRole::Helper(_) | GuestRole::Setup(_) => self.support_exited(id, status),
            _ if self.is_adapter(id) => {
                let wait_us = self.adapters_mut().note_exit(id);
                self.replace_adapter(id, &status.to_string(), wait_us);
            }
            _ if self.is_script(id) => {
                self.kill_guest(id);
                let why =
                    format!("the script's process has ended ({status}) before the script returned");
                self.give_up(&why, &[id]);
            }
            role => {
                self.kill_guest(id);
                let why =
                    format!("{role} has ended ({status}), but it must retry and keep running");
                self.give_up(&why, &[id]);
            }
        }
    }

    /// Call this before the machine counts as stopped.
    fn supervised_exit(&self, id: NodeId, status: ExitStatus) -> SupervisedExit {
        let (world, guest) = (&self.world, &self.guests[id]);
        let ran_us = guest.ran_us(world.now_us);
        let deadline_us = match self.stage {
            Stage::Starting => Some(self.cluster.start_limit_ms * 1000),
            Stage::Recovering { since_us } => Some(since_us + self.recovery.limit_us()),
            _ => world.healed_us.map(|us| us + self.recovery.limit_us()),
        };
        let has_come_up = find_hardware(world, id).is_none_or(|node| node.is_up());
        let nodes = self.roster.required(world);
        let is_any_slow = (nodes.iter()).any(|node| hardware(world, *node).slow_factor() > 1);
        let has_fault =
            !world.is_healed() && (is_any_slow || is_any_out_of_reach(world, &self.guests, &nodes));
        let tells_of_bug = |line: &str| is_panic(line) || reported_corruption(line).is_some();
        SupervisedExit {
            is_success: status.success(),
            is_bug: is_crash(status) || guest.log.last_burst().any(tells_of_bug),
            ran_us,
            is_relapse: self.stage != Stage::Starting && has_come_up && !has_fault,
            steps_begun: world.schedule.begun,
            left_us: deadline_us.map(|us| us.saturating_sub(world.now_us)),
        }
    }

    fn node_exited(&mut self, node: NodeId, status: ExitStatus) {
        let is_expected = self.is_end_expected(node);
        let supervised = self.supervised_exit(node, status);
        let exit = Exit::check(
            &self.world,
            &mut self.guests[node],
            self.stage,
            status,
            is_expected,
            self.cluster.host_of(node).restart,
            &supervised,
        );
        self.roster.count_exit(node);
        world::end_process(self, node, exit.event());
        let guest = &mut self.guests[node];
        (self.findings).merge_into_exit(guest.role, self.world.now_us, exit.exemption());
        match exit.outcome {
            ExitOutcome::Excused {
                found,
                exemption,
                wait_us,
            } => {
                self.findings
                    .add(with_log(found, Some(exemption), &guest.log));
                let full_steps = guest.excuses.take_full_steps(hardware(&self.world, node));
                if !full_steps.is_empty() {
                    self.record(Some(node), TraceEvent::Fault { kind: "disk-full" });
                }
                for step_id in full_steps {
                    self.world.recorder.credit_step(step_id);
                }
                self.world.boot_in(node, wait_us);
            }
            ExitOutcome::Broken(violation) => self.violate_quoting(violation, &[node]),
            ExitOutcome::NeverWorked {
                why,
                is_first_start: true,
            } => self.refuse_setup(&why, &[node]),
            ExitOutcome::NeverWorked { why, .. } => self.give_up(&why, &[node]),
        }
    }

    fn final_exited(&mut self, id: NodeId, status: ExitStatus) {
        self.kill_guest(id);
        if self.recovery.has_failed() {
            return self.does_not_serve();
        }
        if status.success() && self.workload.has_read(id) {
            self.stage = Stage::Ending;
            return;
        }
        let lack = if status.success() {
            ", without a successful read"
        } else {
            ""
        };
        let guest = &mut self.guests[id];
        guest.log.push(format!("({status}{lack})"));
        self.world.boot_in(id, RESTART_US << guest.starts.min(4));
    }

    fn ready_exited(&mut self, id: NodeId, status: ExitStatus) {
        self.kill_guest(id);
        if status.success() {
            self.readiness.has_passed_ready = true;
            self.begin_faults_if_ready();
        } else {
            self.guests[id].log.push(format!("({status})"));
            self.world.boot_in(id, READY_EVERY_US);
        }
    }

    fn support_exited(&mut self, id: NodeId, status: ExitStatus) {
        let supervised = self.supervised_exit(id, status);
        self.kill_guest(id);
        let role = self.guests[id].role;
        let mut commands = self.composer.iter().flat_map(|composer| &composer.commands);
        if commands.any(|command| command.machine == id) {
            let why =
                format!("the helper {role} has ended ({status}), so its test commands can't run");
            return self.give_up(&why, &[id]);
        }
        match self
            .startup
            .support_exited(&mut self.guests[id], &supervised)
        {
            SupportExit::Succeeded => self.trace_log(id, "log", || "(has succeeded)".to_owned()),
            SupportExit::Retry { wait_us } => {
                if !role.is_setup() {
                    let detail = format!("the helper {role} has exited by itself ({status})");
                    let found = Finding::of_node(id, RuleId::NodeStaysUp, detail);
                    let log = &self.guests[id].log;
                    (self.findings).add(with_log(found, Some(RESTART_POLICY), log));
                }
                self.guests[id].log.push(format!("({status})"));
                self.world.boot_in(id, wait_us);
            }
            SupportExit::Lost => {
                self.give_up(&format!("the helper {role} has ended ({status})"), &[id]);
            }
        }
    }

    /// A process has died of this signal, and the node may go on. `how` names both.
    pub(super) fn process_crashed(&mut self, node: NodeId, signal: i32, how: &str) {
        if !self.runs_server(node) {
            return;
        }
        let is_expected = self.is_end_expected(node);
        let guest = &self.guests[node];
        let circumstances = (guest.excuses).circumstances(hardware(&self.world, node), is_expected);
        let mut exemption = circumstances.of_crash(signal);
        if exemption.is_none() && self.stage == Stage::Starting {
            exemption = Some(EARLY_CRASH);
            self.gaps.open(GapKind::EarlyCrash.of(guest.role));
        }
        self.add_crash(node, how, exemption);
    }

    /// Nothing excuses corrupt memory, and a program may go on after its report, or exit with any status.
    pub(super) fn check_for_corruption(&mut self, node: NodeId, line: &str) {
        if let Some(words) = reported_corruption(line).filter(|_| self.runs_server(node)) {
            self.add_crash(node, &format!("its memory is corrupt: {words}"), None);
        }
    }

    fn add_crash(&mut self, node: NodeId, how: &str, exemption: Option<Exemption>) {
        self.trace_log(node, "crashed", || how.to_owned());
        let finding = crash_finding(&self.guests[node], how, exemption, self.world.now_us);
        self.findings.add(finding);
    }

    fn runs_server(&self, id: NodeId) -> bool {
        self.guests[id].role.is_node() && self.operator.program_on(id).is_none()
    }

    /// A process of the node has ended. Returns whether an action or damage allows that.
    fn is_end_expected(&mut self, node: NodeId) -> bool {
        self.operator.excuses_exit(node) || self.roster.may_refuse(node)
    }
}
