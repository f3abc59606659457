//! Waits for the cluster to serve again after the faults, and for the final reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_host::NodeId;
use afterimage_sim::plan::{Action, Plan, Step};

use super::adapters::{Adapters, LastReads};
use super::stage::SETTLE_US;
use super::surroundings::only_latency;
use crate::check::nodes::{NodeService, ReadDuty};
use crate::check::service::Unserved;
use crate::file::ClusterFile;
use crate::model::GuestRole;

/// Once they are served, the clients have this long to read each key that they have written.
/// Without a model, they always get that time.
const READ_BACK_US: u64 = 4_000_000;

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

/// How the cluster stands at one review after the faults.
pub(super) struct RecoverySigns {
    pub unserved: Option<Unserved>,
    /// A node that has never sent any data.
    pub silent: Option<NodeId>,
    /// A node that stays silent although it is still being asked, and when it was started.
    pub hanging: Option<(NodeId, u64)>,
    /// Keys from before the faults are unread, and there are no final reads.
    pub lacks_reads: bool,
    /// The nodes have survived their starts, and the test commands are done.
    pub is_settled: bool,
}

/// How the wait for service ends.
pub(super) enum RecoveryEnd {
    Served,
    /// [`Recovery::take_unserved`] says who was not served in time.
    Unserved,
    NeverStarted(NodeId),
    Hangs(NodeId),
}

/// How the final reads of adapters end.
pub(super) enum ReadsEnd {
    Complete,
    /// [`Recovery::take_unserved`] says who was not served in time.
    Unserved,
}

pub(super) struct Recovery {
    cluster: Arc<ClusterFile>,
    /// When all clients had been served again.
    served_us: Option<u64>,
    /// The nodes that must each answer the final reads of adapters.
    readers: BTreeMap<NodeId, ReadDuty>,
    /// Who was not served in time.
    unserved: Option<Unserved>,
    /// The run has ended because this has not succeeded.
    pub suspect: Option<Suspect>,
}

impl Recovery {
    pub fn new(cluster: &Arc<ClusterFile>) -> Self {
        Recovery {
            cluster: cluster.clone(),
            served_us: None,
            readers: BTreeMap::new(),
            unserved: None,
            suspect: None,
        }
    }

    pub fn limit_us(&self) -> u64 {
        self.cluster.recovery_limit_ms * 1000
    }

    pub fn has_failed(&self) -> bool {
        self.unserved.is_some()
    }

    pub fn take_unserved(&mut self) -> Unserved {
        self.unserved.take().expect("the recovery has failed")
    }

    /// The faults have ended at `since_us`. `None` means that the wait goes on.
    pub fn review(
        &mut self,
        signs: RecoverySigns,
        since_us: u64,
        now_us: u64,
    ) -> Option<RecoveryEnd> {
        let limit_us = self.limit_us();
        let is_overdue = |since_us: u64| now_us >= since_us + limit_us;
        match (signs.unserved, signs.silent, signs.hanging) {
            (Some(unserved), ..) => is_overdue(since_us).then(|| {
                self.unserved = Some(unserved);
                RecoveryEnd::Unserved
            }),
            (None, Some(node), _) => {
                is_overdue(since_us).then_some(RecoveryEnd::NeverStarted(node))
            }
            (None, None, Some((node, started_us))) => {
                is_overdue(since_us.max(started_us)).then_some(RecoveryEnd::Hangs(node))
            }
            (None, None, None) => {
                let served_us = *self.served_us.get_or_insert(now_us);
                let awaits_reads = (signs.lacks_reads || self.cluster.model.is_none())
                    && now_us < served_us + READ_BACK_US;
                let is_done = signs.is_settled && !awaits_reads && now_us >= since_us + SETTLE_US;
                is_done.then_some(RecoveryEnd::Served)
            }
        }
    }

    /// The pause before `[final]` starts. Only adapters can ask each node whether its copy is complete.
    pub fn pause_before_final_us(&self) -> u64 {
        SETTLE_US + self.cluster.lag_limit_ms.unwrap_or(0) * 1000
    }

    /// Chooses the nodes for the final reads of adapters, among those that are `required` to serve.
    pub fn plan_last_reads(
        &mut self,
        required: &[NodeId],
        damaged: Vec<u8>,
        nodes: &NodeService,
    ) -> LastReads {
        // A run that has failed already makes only one attempt.
        if !self.has_failed() {
            self.readers = nodes.readers();
            self.readers.retain(|node, _| required.contains(node));
        }
        let cluster = &self.cluster;
        let has_lagging_copy = |number: &u8| {
            cluster.lag_limit_ms.is_some()
                && !cluster.exempt_nodes.contains(&GuestRole::Node(*number))
        };
        let numbers = required.iter().map(|node| node.0 as u8);
        LastReads {
            copies: numbers.filter(has_lagging_copy).collect(),
            damaged,
            readers: self.readers.keys().map(|node| node.0 as u8).collect(),
        }
    }

    /// `None` means that the reads go on.
    pub fn review_reads(&self, adapters: &Adapters) -> Option<ReadsEnd> {
        let is_done = adapters.have_read_all();
        if self.has_failed() {
            (is_done || adapters.have_all_failed_to_read()).then_some(ReadsEnd::Unserved)
        } else {
            is_done.then_some(ReadsEnd::Complete)
        }
    }

    /// The final reads of `reader` have used up their time. An earlier lack of service stays the reason.
    pub fn fail_last_reads(&mut self, reader: NodeId, adapters: Option<&Adapters>) {
        let unserved = self.unanswered_read(reader, adapters);
        self.unserved.get_or_insert(unserved);
    }

    fn unanswered_read(&self, reader: NodeId, adapters: Option<&Adapters>) -> Unserved {
        let Some(node) = adapters.and_then(|adapters| adapters.owed_read()?.node) else {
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
}
