//! Carries out the composer's orders, and checks how each test command ends.

use std::process::ExitStatus;

use afterimage_sim::__private::external::interned;
use afterimage_sim::__private::{Finding, RuleId};

use super::ProgramRun;
use super::composer::Order;
use super::jobs::RunningJob;
use super::recovery::Suspect;
use super::test_commands::{CommandKind, TestCommand};
use crate::check::service::Unserved;
use crate::model::{LineKind, ProgramFinding};

/// The name of the rule for a command, and of the point that the command reaches when it succeeds.
pub(super) fn rule_name(command: &TestCommand) -> String {
    format!("{command} exits with 0")
}

impl ProgramRun {
    pub(super) fn review_test_commands(&mut self) {
        if self.composer.is_none() {
            return;
        }
        let now_us = self.world.now_us;
        let mut machines = self.guest_ids(|_| true);
        machines.retain(|id| self.can_start_job(*id));
        while let Some(composer) = &mut self.composer
            && let Some(order) = composer.next_order(now_us, &|id| machines.contains(&id))
        {
            match order {
                Order::Start(index) => {
                    let command = composer.commands[index].clone();
                    let text = || format!("{command} starts");
                    self.trace_program(command.machine, LineKind::Log, "command", text);
                    let job = self.start_job(command.machine, command.job, command.name);
                    (self.composer.iter_mut()).for_each(|it| it.note_start(index, job, now_us));
                }
                Order::Kill(job) => self.kill_job(job),
                Order::Overdue(index) => {
                    let command = &composer.commands[index];
                    let unserved = Unserved {
                        machine: command.machine,
                        what: format!("the test command {command} has not ended"),
                    };
                    self.report_lack(unserved, Some(Suspect::Client));
                }
                Order::Stranded(index) => {
                    let command = composer.commands[index].clone();
                    let why = format!("the machine of the test command {command} stays down");
                    self.give_up(why, &[command.machine]);
                }
            }
        }
    }

    pub(super) fn test_command_ended(
        &mut self,
        number: u64,
        job: RunningJob,
        status: Option<ExitStatus>,
    ) {
        let now_us = self.world.now_us;
        let Some(composer) = &mut self.composer else {
            return;
        };
        let Some(command) = composer.command_of(number).cloned() else {
            return;
        };
        composer.note_end(number, status.is_none(), now_us);
        let (machine, role) = (job.machine, self.guest(job.machine).role);
        let Some(status) = status else {
            return self.trace_program(machine, LineKind::Log, "command", || {
                format!("{command} is killed")
            });
        };
        if command.kind != CommandKind::First {
            self.assertions.can_fail = true;
            self.note_check(machine);
        }
        self.has_tested_by_command |= role.is_node() || self.guest(machine).has_exchanged_data();
        if status.success() {
            self.assertions.points.insert(rule_name(&command), true);
            self.trace_program(machine, LineKind::Log, "command", || {
                format!("{command} has succeeded")
            });
            return self.begin_faults_if_ready();
        }
        let detail = format!("the test command {command} has failed on {role} ({status})");
        if command.kind == CommandKind::First {
            return self.refuse_setup(format!("before any fault, {detail}"), &[machine]);
        }
        self.trace_program(machine, LineKind::Log, "failed", || {
            format!("{command} ({status})")
        });
        let rule = RuleId::Own(interned(&rule_name(&command)));
        let mut finding = ProgramFinding::new(Finding::new(rule, detail), None);
        finding.last_words.extend(job.last_lines.back().cloned());
        finding.quoted = job.last_lines.into();
        finding.crash = Some((role, now_us));
        self.add_finding(finding);
    }
}
