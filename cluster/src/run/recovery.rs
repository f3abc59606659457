//! Waits for the cluster to serve: at its start, and again after the faults.

use std::process::ExitStatus;

use afterimage_engine::NodeId;
use afterimage_sim::__private::external::world::Members;
use afterimage_sim::__private::{Action, Plan, Step};
use afterimage_sim::trace::TraceEvent;

use super::adapters::Adapters;
use super::composer::Composer;
use super::guests::RESTART_US;
use super::{ProgramRun, only_latency};
use crate::check::exits::stays_silent;
use crate::check::nodes::ReadDuty;
use crate::check::service::Unserved;
use crate::model::GuestRole;

/// A node has survived its start once it has run for this long, and has sent data.
const START_US: u64 = 1_000_000;
/// The same for a node that sends nothing, perhaps because nobody asks it.
const SILENT_START_US: u64 = 10_000_000;
/// The clients go on for at least this long after the faults. The last reads begin this long after them.
pub(super) const SETTLE_US: u64 = 500_000;
/// Once they are served, the clients have this long to read each key that they have written.
/// Without a model, they always get that time.
const READ_BACK_US: u64 = 4_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The cluster is not ready yet: see `readiness.rs`.
    Starting,
    Faults,
    Recovering {
        since_us: u64,
    },
    /// The clients are stopped, and `[final]` runs. Adapters make those reads themselves.
    LastReads {
        since_us: u64,
    },
    /// Only nodes that have just been restarted are waited for.
    Ending,
}

/// A program of the user's whose mistake would look like a cluster that does not serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspect {
    Client,
    Action,
}

impl Suspect {
    /// The plan without its faults, in which such a mistake shows too.
    pub fn control_plan(self, plan: &Plan) -> Plan {
        let is_kept = |step: &&Step| {
            self == Suspect::Action
                && matches!(step.action, Action::Act { .. } | Action::Await { .. })
        };
        Plan {
            steps: plan.steps.iter().filter(is_kept).cloned().collect(),
            net: only_latency(&plan.net),
            ..plan.clone()
        }
    }
}

impl ProgramRun {
    pub(super) fn await_service(&mut self) {
        let since_us = self.world.now_us;
        (self.stage, self.healed_line) = (Stage::Recovering { since_us }, Some(self.history.lines));
        self.adapters.iter_mut().for_each(Adapters::end_faults);
        (self.composer.iter_mut()).for_each(|it| it.end_faults(since_us));
        self.recheck_health();
    }

    pub(super) fn has_survived_start(&mut self, node: NodeId) -> bool {
        let needed_us = if self.world.machine(node).is_up() {
            START_US
        } else {
            SILENT_START_US
        };
        let started_us = self.guest(node).started_us;
        started_us.is_some_and(|us| self.world.now_us >= us + needed_us)
    }

    pub(super) fn review_stage(&mut self) {
        let (now_us, cluster) = (self.world.now_us, self.cluster.clone());
        let is_overdue = |since_us| now_us >= since_us + cluster.recovery_limit_ms * 1000;
        let have_started = self
            .starting_nodes()
            .into_iter()
            .all(|node| self.has_survived_start(node));
        let first_adapter = (self.adapters.as_ref()).and_then(|it| it.ids().next());
        let last_reader = self.guest_ids(|role| role == GuestRole::Final).pop();
        let last_reader = last_reader.or(first_adapter);
        // One operation may hang at a node that need not serve.
        let hang_us = (self.adapters.as_ref()).map_or(0, |it| it.last_read_timeout_us());
        let stage = self.stage;
        match stage {
            Stage::Starting if now_us >= cluster.start_limit_ms * 1000 => self.does_not_start(),
            Stage::Recovering { since_us } => {
                let silent = self
                    .required_nodes()
                    .into_iter()
                    .find(|id| !self.guest(*id).has_sent_data);
                let limit_us = cluster.recovery_limit_ms * 1000;
                self.review_waits(now_us);
                let unserved = (self.service.unserved())
                    .or_else(|| self.nodes.unserved(now_us, since_us, limit_us))
                    .or_else(|| self.unhealthy_node());
                match (unserved, silent) {
                    (Some(unserved), _) if is_overdue(since_us) => {
                        self.unserved = Some(unserved);
                        // The reason may be that data is lost, so the last reads get one attempt.
                        match last_reader {
                            Some(_) => self.end_workload(last_reader),
                            None => self.does_not_serve(),
                        }
                    }
                    (None, Some(node)) if is_overdue(since_us) => {
                        self.refuse_setup(
                            format!("n{node} does not start: it has never sent any data"),
                            &[node],
                        );
                    }
                    (None, None) if let Some((node, started_us)) = self.hanging_node() => {
                        if !is_overdue(since_us.max(started_us)) {
                            return;
                        }
                        self.record(None, TraceEvent::Converged { within_us: None });
                        self.violate_quoting(stays_silent(node), &[node]);
                    }
                    (None, None) => {
                        let served_us = *self.served_us.get_or_insert(now_us);
                        let has_unread_keys = !self.unread_keys.is_empty() && last_reader.is_none();
                        let awaits_reads = (has_unread_keys || cluster.model.is_none())
                            && now_us < served_us + READ_BACK_US;
                        let is_composed = self.composer.as_ref().is_none_or(Composer::is_done);
                        if have_started
                            && is_composed
                            && !awaits_reads
                            && now_us >= since_us + SETTLE_US
                        {
                            self.end_workload(last_reader);
                        }
                    }
                    _ => {}
                }
            }
            Stage::LastReads { since_us } if is_overdue(since_us + hang_us) => {
                let unserved = self.unanswered_read(last_reader.expect("it was started"));
                self.unserved.get_or_insert(unserved);
                self.does_not_serve();
            }
            Stage::LastReads { .. } => self.review_reads_of_adapters(),
            Stage::Ending if let Some(blocked) = self.actions.blocked.take() => {
                self.report_lack(blocked, Some(Suspect::Action));
            }
            Stage::Ending if have_started => {
                let within_us = self.world.healed_us.map(|us| now_us - us);
                self.record(None, TraceEvent::Converged { within_us });
                self.world.is_finished = true;
            }
            _ => {}
        }
    }

    /// What the final reads of `reader` lack.
    fn unanswered_read(&self, reader: NodeId) -> Unserved {
        let adapters = self.adapters.as_ref();
        let Some(node) = adapters.and_then(|it| it.owed_read()?.node) else {
            let what = adapters.map_or("[final] has", |_| "the final reads have");
            return Unserved {
                machine: reader,
                what: format!("{what} not succeeded"),
            };
        };
        let node = NodeId(node.into());
        let is_proven = self.readers.get(&node) == Some(&ReadDuty::Proven);
        Unserved {
            machine: if is_proven { node } else { reader },
            what: format!("a final read through n{node} has not succeeded"),
        }
    }

    fn review_reads_of_adapters(&mut self) {
        let Some(adapters) = &self.adapters else {
            return;
        };
        match (&self.unserved, adapters.have_read_all()) {
            (None, true) => self.stage = Stage::Ending,
            (Some(_), is_done) if is_done || adapters.have_all_failed_to_read() => {
                self.does_not_serve();
            }
            _ => {}
        }
    }

    /// A node that stays silent although it is still being asked, and when it was started.
    fn hanging_node(&mut self) -> Option<(NodeId, u64)> {
        self.required_nodes().into_iter().find_map(|node| {
            let is_silent = !self.world.machine(node).is_up() && self.has_survived_start(node);
            let is_asked = self.guest(node).asked_us? + SILENT_START_US / 2 > self.world.now_us;
            (is_silent && is_asked).then_some((node, self.guest(node).started_us?))
        })
    }

    fn does_not_serve(&mut self) {
        let unserved = self.unserved.take().expect("the caller has set it");
        // A node has served before, so no mistake of a client explains that it has stopped.
        let is_node = self.guest(unserved.machine).role.is_node();
        self.report_lack(unserved, (!is_node).then_some(Suspect::Client));
    }

    pub(super) fn report_lack(&mut self, unserved: Unserved, suspect: Option<Suspect>) {
        self.record(None, TraceEvent::Converged { within_us: None });
        let limit = self.cluster.recovery_limit_ms;
        self.suspect = suspect;
        let (mut quoted, is_failure) = match suspect {
            None => (self.guest_ids(GuestRole::is_client), true),
            Some(Suspect::Client) => (self.world.ids(), self.world.recorder.has_faults()),
            Some(it) => (
                self.world.ids(),
                it.control_plan(&self.world.plan) != self.world.plan,
            ),
        };
        quoted.retain(|id| *id != unserved.machine);
        quoted.insert(0, unserved.machine);
        if is_failure {
            self.violate_quoting(unserved.violation(limit), &quoted);
        } else {
            self.refuse_setup(
                format!(
                    "even without faults, {} in the last {limit} ms",
                    unserved.what
                ),
                &quoted,
            );
        }
    }

    fn end_workload(&mut self, last_reader: Option<NodeId>) {
        self.stage = Stage::Ending;
        let Some(id) = last_reader else { return };
        let lag_limit_ms = self.cluster.lag_limit_ms;
        let mut wait_us = SETTLE_US;
        if self.adapters.is_none() {
            // Only adapters can ask each node whether its copy is complete.
            wait_us += lag_limit_ms.unwrap_or(0) * 1000;
        }
        self.stage = Stage::LastReads {
            since_us: self.world.now_us + wait_us,
        };
        let copies = lag_limit_ms.map_or(Vec::new(), |_| self.nodes_with_copies());
        let damaged = self.damaged_nodes();
        // A run that has failed already makes only one attempt.
        if self.unserved.is_none() {
            let required = self.required_nodes();
            self.readers = self.nodes.readers();
            self.readers.retain(|node, _| required.contains(node));
        }
        if let Some(adapters) = &mut self.adapters {
            let readers = Vec::from_iter(self.readers.keys().map(|node| node.0 as u8));
            return adapters.begin_last_reads(&copies, &damaged, &readers);
        }
        for client in self.guest_ids(GuestRole::is_client) {
            self.kill_guest(client);
        }
        self.world.boot_in(id, wait_us);
    }

    /// The numbers of the nodes that must each answer a final read.
    fn nodes_with_copies(&self) -> Vec<u8> {
        let numbers = self.required_nodes().into_iter().map(|id| id.0 as u8);
        let is_exempt =
            |number: &u8| (self.cluster.exempt_nodes).contains(&GuestRole::Node(*number));
        numbers.filter(|number| !is_exempt(number)).collect()
    }

    pub(super) fn final_exited(&mut self, id: NodeId, status: ExitStatus) {
        self.kill_guest(id);
        if self.unserved.is_some() {
            return self.does_not_serve();
        }
        let has_read = self.cluster.model.is_none() || self.service.has_read(id);
        let guest = self.guest(id);
        if status.success() && has_read {
            self.stage = Stage::Ending;
        } else {
            let lack = if status.success() {
                ", without a successful read"
            } else {
                ""
            };
            guest.log.push(format!("({status}{lack})"));
            let wait_us = RESTART_US << guest.starts.min(4);
            self.world.boot_in(id, wait_us);
        }
    }
}
