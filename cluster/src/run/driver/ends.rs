//! Ends a run before its time: with a violation, or without a verdict.

use afterimage_disk::disk::OpRecord;
use afterimage_guest::GuestError;
use afterimage_host::NodeId;
use afterimage_sim::execute::report_progress;
use afterimage_sim::execute::world::Members;
use afterimage_sim::report::{Finding, Refusal};
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use crate::check::service::Unserved;
use crate::model::{GuestRole, excerpt};
use crate::run::quotes::{quote, quote_for_violation};
use crate::run::recovery::Suspect;

const ERROR_CHARS_MAX: usize = 1200;

impl ProgramRun {
    /// Ends the run without a verdict, and quotes the logs of these machines. If no fault can be the
    /// reason, other seeds would end in the same way.
    pub(super) fn give_up(&mut self, why: &str, machines: &[NodeId]) {
        let refusal = Refusal::Untestable {
            why: self.cluster.variables.mask(why),
            log: quote(&self.guests, machines),
            is_setup: self.world.schedule.begun == 0,
        };
        self.world.refusal.get_or_insert(refusal);
    }

    /// Like [`Self::give_up`], for a mistake that no fault excuses.
    pub(super) fn refuse_setup(&mut self, why: &str, machines: &[NodeId]) {
        let why = self.cluster.variables.mask(why);
        let refusal = Refusal::of_setup(why, quote(&self.guests, machines));
        self.world.refusal.get_or_insert(refusal);
    }

    /// What was found so far is dropped, because no repetition would end at the same point.
    fn interrupt(&mut self) {
        self.world.refusal = Some(Refusal::Interrupted);
        self.findings.distrust();
    }

    /// Gives the run up if the simulation of this machine has failed.
    pub(super) fn unless_broken<T>(
        &mut self,
        id: NodeId,
        result: Result<T, GuestError>,
    ) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        if matches!(error, GuestError::Interrupted) {
            self.interrupt();
        }
        self.findings.distrust();
        let why = format!("{} can't be simulated: {error}", self.guests[id].role);
        self.give_up(&excerpt(&why, ERROR_CHARS_MAX), &[id]);
        None
    }

    /// The machine has just run, and has printed so many lines and made these file operations.
    pub(super) fn review_limits(&mut self, id: NodeId, lines: u64, ops: &[OpRecord]) {
        let now_us = self.world.now_us;
        if let Err(why) = self.limits.check_calls(&mut self.guests[id], lines, now_us) {
            self.give_up(&why, &[id]);
        }
        (self.world.recorder).trim_trace_with(|bytes_max| self.trace.trim(bytes_max));
        report_progress(now_us);
        let is_memory_due = self.limits.count_operations(ops);
        if (self.limits.is_interrupted)() {
            self.interrupt();
        } else if is_memory_due {
            self.review_memory();
        }
    }

    pub(super) fn review_memory(&mut self) {
        let history = &self.workload.history;
        if let Err(why) = self.limits.check_memory(&self.world, &self.guests, history) {
            self.give_up(&why, &[]);
        }
    }

    /// Ends the run. The finding of the whole history takes the place of this refusal.
    pub(super) fn forbid_pass_of_wrong_history(&mut self) {
        if self.history_watch.is_wrong() {
            let why = "the beginning of the history is wrong, but the check of the whole did not show that";
            self.give_up(why, &[]);
        }
    }

    /// The latest record shows the violation, and its explanation quotes the logs of these machines.
    /// The violation is about the first of them.
    pub(super) fn violate_quoting(&mut self, violation: Finding, machines: &[NodeId]) {
        if self.world.recorder.has_walkthrough() {
            (self.trace.quoted, self.trace.focus) =
                quote_for_violation(&self.guests, violation.rule, machines, |id| {
                    self.is_adapter(id)
                });
        }
        self.world.recorder.overrule(violation);
    }

    /// Reports the lack of service that the recovery has noted.
    pub(super) fn does_not_serve(&mut self) {
        let unserved = self.recovery.take_unserved();
        // A node has served before, so no mistake of a client explains that it has stopped.
        let is_node = self.guests[unserved.machine].role.is_node();
        self.report_lack(unserved, (!is_node).then_some(Suspect::Client));
    }

    pub(super) fn report_lack(&mut self, unserved: Unserved, suspect: Option<Suspect>) {
        self.record(None, TraceEvent::Converged { within_us: None });
        let limit = self.cluster.recovery_limit_ms;
        self.recovery.suspect = suspect;
        let (mut quoted, is_failure) = match suspect {
            None => (self.guests.ids(GuestRole::is_client), true),
            Some(Suspect::Client) => (self.world.ids(), self.world.recorder.has_faults()),
            Some(suspect) => (
                self.world.ids(),
                suspect.control_plan(&self.world.plan) != self.world.plan,
            ),
        };
        quoted.retain(|id| *id != unserved.machine);
        quoted.insert(0, unserved.machine);
        if is_failure {
            self.violate_quoting(unserved.violation(limit), &quoted);
        } else {
            self.refuse_setup(
                &format!(
                    "even without faults, {} in the last {limit} ms",
                    unserved.what
                ),
                &quoted,
            );
        }
    }
}
