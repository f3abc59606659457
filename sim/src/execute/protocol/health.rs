//! Tells the availability checker (`check/available`) what the cluster has to work with, and what
//! the faults do at each moment.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::health::Ailment;
use afterimage_host::NodeId;
use afterimage_host::knob::Knob;

use super::member_state::Machine;
use super::{Hooks, ProtocolEvent, ProtocolRun};
use crate::check::Observation;
use crate::check::available::{CHECKED, Condition, Resources};
use crate::execute::world::Members;
use crate::model::Plan;
use crate::model::plan::timeout_us;
use crate::model::trace::TraceEvent;

/// The approximate size of an entry in a message, without the padding of its value.
const ENTRY_BYTES: u64 = 128;

impl<H: Hooks> ProtocolRun<H> {
    /// From now on, a healthy majority must answer each call within `deadline_us`.
    pub fn check_availability(&mut self, deadline_us: u64) {
        let Plan {
            cluster,
            net,
            disk,
            workload,
            ..
        } = &self.world.plan;
        let timeout_us = timeout_us(&self.world.plan);
        let entry_bytes_max = ENTRY_BYTES + u64::from(workload.value_bytes_max);
        let entry_us = (entry_bytes_max * 1000)
            .checked_div(net.bandwidth)
            .unwrap_or(0);
        let mut round_trips_us = BTreeMap::new();
        for (a, b) in self.links() {
            let [there_us, back_us] =
                [(a, b), (b, a)].map(|link| self.world.net.latency_us_max(link));
            // An election takes a round trip and two syncs, and must fit into the timeout.
            if there_us + entry_us <= timeout_us / 4 && disk.sync_us_max <= timeout_us / 4 {
                round_trips_us.insert((a, b), there_us + back_us);
            }
        }
        let rates = [net.loss, net.duplicate, net.reorder, net.corrupt];
        let entry_bytes = ENTRY_BYTES + u64::from(workload.value_bytes_max) / 2;
        let inflight_max = u64::from(cluster.inflight_max);
        let piece_bytes = (cluster.append_bytes_max * inflight_max).max(cluster.chunk_bytes);
        let piece_limit = self.world.plan.node.limits.knobs[Knob::PieceBytes as usize];
        let resources = Resources {
            timeout_us,
            deadline_us,
            round_trips_us,
            bandwidth: net.bandwidth,
            // A message has at least one entry.
            pipeline_bytes: cluster.append_bytes_max.max(entry_bytes) * inflight_max,
            piece_bytes,
            limited_piece_bytes: piece_bytes
                .min(piece_limit.map_or(u64::MAX, u64::from))
                .max(cluster.chunk_bytes),
            largest_bytes: cluster.chunk_bytes.max(entry_bytes_max),
            entry_bytes,
            late_us: if net.reorder.is_never() {
                0
            } else {
                net.reorder_us_max
            },
            is_reliable: rates.iter().all(|rate| rate.is_never())
                && net.latency_us_min == net.latency_us_max,
            needs_leader: H::NEEDS_LEADER,
            shows_catch_up: H::SHOWS_CATCH_UP,
        };
        self.world.recorder.check_availability(resources);
        self.world
            .queue_in(timeout_us, ProtocolEvent::CheckAvailable);
    }

    fn links(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let ids = || self.world.machines.iter().map(|machine| machine.id);
        ids().flat_map(move |a| ids().filter(move |b| *b != a).map(move |b| (a, b)))
    }

    /// Once the faults have ended, `converge.rs` has a stricter goal.
    pub fn report_condition(&mut self, condition: Condition) {
        let seen = Observation::Condition(self.world.now_us, &condition);
        if !self.world.is_healed()
            && self.world.recorder.violation().is_none()
            && self.world.recorder.observe(seen)
        {
            // The explanation of a failure begins at a record.
            self.record(None, TraceEvent::Converged { within_us: None });
        }
    }

    /// Call this whenever a fault may have begun. An end that is reported late only delays the check.
    pub fn report_faults(&mut self) {
        if self.world.recorder.checkers().availability().is_none() {
            return;
        }
        let machines = self.world.machines.iter();
        let sick = machines.filter_map(|machine| Some((machine.id, self.sickness(machine)?)));
        let broken: BTreeSet<_> = self
            .links()
            .filter(|link| self.world.net.is_broken(*link))
            .collect();
        let sick = sick.collect();
        self.report_condition(Condition::Faults { sick, broken });
    }

    /// What keeps a machine from working or writing.
    fn sickness(&self, machine: &Machine) -> Option<Ailment> {
        if machine.paused_until_us > self.world.now_us {
            Some(Ailment::Paused)
        } else if !machine.full_steps.is_empty() && !self.hooks.has_enough_space(machine.id) {
            Some(Ailment::DiskFull)
        } else if machine.slow_factor() > 1 {
            Some(Ailment::DiskSlow)
        } else if H::is_in_repair(self, machine.id) {
            Some(Ailment::BeingRepaired)
        } else if !self.world.recorder.model().is_healthy(machine.id) {
            Some(Ailment::Damaged)
        } else {
            machine.disk.is_read_only().then_some(Ailment::DiskReadOnly)
        }
    }

    pub(super) fn check_available(&mut self) {
        if self.world.is_healed() {
            return;
        }
        self.report_faults();
        H::after_timeout(self);
        self.report_condition(Condition::Timeout);
        let Some(availability) = self.world.recorder.checkers().availability() else {
            unreachable!("the first check is queued together with the checker");
        };
        let (checked_ms, overdue) = (availability.checked_ms(), availability.overdue().cloned());
        self.world.recorder.raise(CHECKED, checked_ms);
        if let Some(overdue) = overdue.filter(|_| self.world.recorder.violation().is_none()) {
            let leader = self.leader().filter(|_| self.protocol.has_leader);
            for client in overdue.clients {
                self.clients.redirect(
                    &mut self.world,
                    client,
                    leader.unwrap_or(overdue.majority[0]),
                );
            }
        }
        self.world
            .queue_in(timeout_us(&self.world.plan), ProtocolEvent::CheckAvailable);
    }
}
