//! Starts and kills the health checks and the test commands, and passes their ends on.

use std::process::ExitStatus;

use afterimage_host::NodeId;

use super::ProgramRun;
use crate::check::service::Unserved;
use crate::run::composer::Order;
use crate::run::findings::of_test_command;
use crate::run::jobs::RunningJob;
use crate::run::machines::HEALTH_JOB;
use crate::run::recovery::Suspect;
use crate::run::startup::HealthOrder;
use crate::run::test_commands::CommandKind;

impl ProgramRun {
    /// Whether the machine runs its own program, which its jobs need.
    fn can_start_job(&self, machine: NodeId) -> bool {
        self.guests[machine].is_running() && self.operator.program_on(machine).is_none()
    }

    /// `index` is that among the machine's jobs. Returns the job's number.
    fn start_job(&mut self, machine: NodeId, index: usize, name: String) -> u64 {
        let guest = &mut self.guests[machine];
        let (number, started) = self.jobs.start(guest, index, name, self.world.now_us);
        self.unless_broken(machine, started);
        number
    }

    fn kill_job(&mut self, number: u64) {
        let guest = &mut self.guests[self.jobs.get(number).machine];
        guest.machine.kill_job(self.world.now_us, number);
        self.job_ended(number, None);
    }

    /// A job that was killed has no `status`.
    pub(super) fn job_ended(&mut self, number: u64, status: Option<ExitStatus>) {
        let Some(job) = self.jobs.end(number) else {
            return;
        };
        let is_healthy = self
            .startup
            .follow_job(number, &job, status, self.world.now_us);
        if is_healthy {
            self.trace_log(job.machine, "log", || "(healthy)".to_owned());
            self.mark_up(job.machine);
        }
        self.test_command_ended(number, job, status);
    }

    pub(super) fn review_health_checks(&mut self) {
        let can_start_job = |machine| self.can_start_job(machine);
        for order in self
            .startup
            .health_orders(&self.jobs, self.world.now_us, can_start_job)
        {
            match order {
                HealthOrder::Start(machine) => {
                    let job = self.start_job(machine, HEALTH_JOB, "health".to_owned());
                    self.startup.note_health_job(machine, job);
                }
                HealthOrder::Kill(job) => self.kill_job(job),
            }
        }
    }

    pub(super) fn review_test_commands(&mut self) {
        if self.composer.is_none() {
            return;
        }
        let now_us = self.world.now_us;
        let mut machines = self.guests.ids(|_| true);
        machines.retain(|id| self.can_start_job(*id));
        while let Some(composer) = &mut self.composer
            && let Some(order) = composer.next_order(now_us, &|id| machines.contains(&id))
        {
            match order {
                Order::Start(index) => {
                    let command = composer.commands[index].clone();
                    let text = || format!("{command} starts");
                    self.trace_log(command.machine, "command", text);
                    let job = self.start_job(command.machine, command.job, command.name);
                    (self.composer.iter_mut())
                        .for_each(|composer| composer.note_start(index, job, now_us));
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
                    self.give_up(&why, &[command.machine]);
                }
            }
        }
    }

    fn test_command_ended(&mut self, number: u64, job: RunningJob, status: Option<ExitStatus>) {
        let now_us = self.world.now_us;
        let Some(composer) = &mut self.composer else {
            return;
        };
        let Some(command) = composer.command_of(number).cloned() else {
            return;
        };
        composer.note_end(number, status.is_none(), now_us);
        let (machine, role) = (job.machine, self.guests[job.machine].role);
        composer.has_tested |=
            status.is_some() && (role.is_node() || self.guests[machine].has_exchanged_data());
        let Some(status) = status else {
            return self.trace_log(machine, "command", || format!("{command} is killed"));
        };
        if command.kind != CommandKind::First {
            self.assertions.can_fail = true;
            self.note_check(machine);
        }
        if status.success() {
            self.assertions.points.insert(command.rule_name(), true);
            self.trace_log(machine, "command", || format!("{command} has succeeded"));
            return self.begin_faults_if_ready();
        }
        let detail = format!("the test command {command} has failed on {role} ({status})");
        if command.kind == CommandKind::First {
            return self.refuse_setup(&format!("before any fault, {detail}"), &[machine]);
        }
        self.trace_log(machine, "failed", || format!("{command} ({status})"));
        let finding = of_test_command(&command, detail, job, role, now_us);
        self.findings.add(finding);
    }
}
