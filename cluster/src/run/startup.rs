//! Starts each machine once those in its `after` are up, and runs the setup steps and the health checks.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitStatus;
use std::sync::Arc;

use afterimage_host::NodeId;

use super::guest::GuestState;
use super::guests::Guests;
use super::jobs::{Jobs, RunningJob};
use crate::check::service::Unserved;
use crate::check::supervisor::{SupervisedExit, Supervision};
use crate::file::ClusterFile;
use crate::model::{GuestRole, excerpt, id_at};

/// A machine without `health` that opens no port is up after this time.
const PORTLESS_START_US: u64 = 10_000_000;
/// The pause before a health check, and that before a setup step is tried again.
const RETRY_US: u64 = 1_000_000;
const HEALTH_TIMEOUT_US: u64 = 30_000_000;
const FAILURE_CHARS_MAX: usize = 200;

#[derive(Default)]
struct HealthCheck {
    job: Option<u64>,
    due_us: u64,
    /// The last line of its latest failure.
    complaint: Option<String>,
}

pub(super) struct Startup {
    cluster: Arc<ClusterFile>,
    /// The machines that wait for their first start.
    waiting: BTreeSet<NodeId>,
    /// The machines whose health check has yet to succeed, at the start or after the faults.
    unhealthy: BTreeMap<NodeId, HealthCheck>,
    /// The setup steps and the helpers that have exited with 0.
    succeeded: BTreeSet<NodeId>,
}

/// What the run must do for a health check.
pub(super) enum HealthOrder {
    /// On this machine. The run answers with [`Startup::note_health_job`].
    Start(NodeId),
    /// The number of a job that takes too long.
    Kill(u64),
}

/// What follows the exit of a setup step or a helper.
pub(super) enum SupportExit {
    Succeeded,
    Retry { wait_us: u64 },
    Lost,
}

impl Startup {
    pub fn new(cluster: &Arc<ClusterFile>) -> Self {
        Startup {
            cluster: cluster.clone(),
            waiting: BTreeSet::new(),
            unhealthy: BTreeMap::new(),
            succeeded: BTreeSet::new(),
        }
    }

    /// Returns whether the machine may start at once. If not, [`Self::take_unblocked`] has it later.
    pub fn plan_first_start(&mut self, id: NodeId) -> bool {
        let host = self.cluster.host_of(id);
        if host.health.is_some() {
            let check = HealthCheck {
                due_us: RETRY_US,
                ..HealthCheck::default()
            };
            self.unhealthy.insert(id, check);
        }
        if !host.after.is_empty() {
            self.waiting.insert(id);
        }
        host.after.is_empty()
    }

    pub fn is_up(&self, guest: &GuestState, now_us: u64) -> bool {
        match guest.started_us {
            _ if self.succeeded.contains(&guest.id) => true,
            Some(_) if self.cluster.host_of(guest.id).health.is_some() => {
                !self.unhealthy.contains_key(&guest.id)
            }
            Some(us) if !guest.role.is_setup() => {
                guest.machine.has_open_port() || now_us >= us + PORTLESS_START_US
            }
            _ => false,
        }
    }

    /// A machine for which the faults must still wait. It does not wait for another one.
    pub fn awaited_machine(&self, guests: &Guests, now_us: u64) -> Option<NodeId> {
        let needed = self.waiting.iter().flat_map(|id| self.needed_by(*id));
        let mut awaited = needed
            .chain(self.unhealthy.keys().copied())
            .chain(guests.ids(GuestRole::is_setup));
        let found =
            awaited.find(|id| !self.is_up(&guests[*id], now_us) && !self.waiting.contains(id));
        found.or(self.waiting.first().copied())
    }

    /// The machines in its `after`.
    fn needed_by(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        self.cluster.host_of(id).after.iter().copied().map(id_at)
    }

    /// What a machine that is not up lacks.
    pub fn lack_of(&self, guest: &GuestState) -> String {
        let role = guest.role;
        match self.unhealthy.get(&guest.id) {
            Some(_) => format!("the `health` of {role} has not succeeded"),
            None if role.is_setup() => format!("the step {role} has not succeeded"),
            None => format!("{role} is not up"),
        }
    }

    /// The machines that may now start for the first time.
    pub fn take_unblocked(&mut self, guests: &Guests, now_us: u64) -> Vec<NodeId> {
        let is_up = |id: NodeId| self.is_up(&guests[id], now_us);
        let waiting = self.waiting.iter().copied();
        let unblocked = Vec::from_iter(waiting.filter(|id| self.needed_by(*id).all(is_up)));
        self.waiting.retain(|id| !unblocked.contains(id));
        unblocked
    }

    pub fn health_orders(
        &self,
        jobs: &Jobs,
        now_us: u64,
        can_start_job: impl Fn(NodeId) -> bool,
    ) -> Vec<HealthOrder> {
        let order = |(id, check): (&NodeId, &HealthCheck)| match check.job {
            Some(job) if now_us >= jobs.get(job).started_us + HEALTH_TIMEOUT_US => {
                Some(HealthOrder::Kill(job))
            }
            None if now_us >= check.due_us && can_start_job(*id) => Some(HealthOrder::Start(*id)),
            _ => None,
        };
        self.unhealthy.iter().filter_map(order).collect()
    }

    pub fn note_health_job(&mut self, id: NodeId, job: u64) {
        self.unhealthy.entry(id).or_default().job = Some(job);
    }

    /// Any job has ended. Returns whether that makes its machine healthy.
    pub fn follow_job(
        &mut self,
        number: u64,
        job: &RunningJob,
        status: Option<ExitStatus>,
        now_us: u64,
    ) -> bool {
        let check = self.unhealthy.get_mut(&job.machine);
        let Some(check) = check.filter(|check| check.job == Some(number)) else {
            return false;
        };
        let is_healthy = status.is_some_and(|status| status.success());
        if is_healthy {
            self.unhealthy.remove(&job.machine);
        } else {
            *check = HealthCheck {
                job: None,
                due_us: now_us + RETRY_US,
                complaint: (job.last_lines.back()).map(|line| excerpt(line, FAILURE_CHARS_MAX)),
            };
        }
        is_healthy
    }

    /// The last words of the machine's health check, if that is failing.
    pub fn complaint_of(&self, id: NodeId) -> Option<&str> {
        self.unhealthy.get(&id)?.complaint.as_deref()
    }

    /// The faults have ended, and this node must serve, so it must be healthy again.
    pub fn recheck_health(&mut self, node: &GuestState) {
        let cluster = &self.cluster;
        let is_exempt = cluster.exempt_nodes.contains(&node.role) && !cluster.is_helper(node.id);
        if cluster.host_of(node.id).health.is_some() && !is_exempt {
            self.unhealthy.insert(node.id, HealthCheck::default());
        }
    }

    pub fn unhealthy_node(&self, guests: &Guests) -> Option<Unserved> {
        let machine = *self.unhealthy.keys().next()?;
        let what = self.lack_of(&guests[machine]);
        Some(Unserved { machine, what })
    }

    /// A setup step is tried until it succeeds. A helper may end once its work is done.
    pub fn support_exited(&mut self, guest: &mut GuestState, exit: &SupervisedExit) -> SupportExit {
        let policy = self.cluster.host_of(guest.id).restart;
        if let Supervision::Restart { wait_us } = guest.supervisor.follow_exit(policy, exit) {
            SupportExit::Retry { wait_us }
        } else if exit.is_success {
            self.succeeded.insert(guest.id);
            self.unhealthy.remove(&guest.id);
            SupportExit::Succeeded
        } else if guest.role.is_setup() {
            SupportExit::Retry { wait_us: RETRY_US }
        } else {
            SupportExit::Lost
        }
    }
}
