//! Moves a run through its stages, and watches the service on the way.

use afterimage_host::NodeId;
use afterimage_sim::execute::world::Members;
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use crate::check::exits::stays_silent;
use crate::model::GuestRole;
use crate::run::adapters::Adapters;
use crate::run::composer::Composer;
use crate::run::early_end::HistoryAlarm;
use crate::run::health::note_faults;
use crate::run::recovery::{ReadsEnd, RecoveryEnd, RecoverySigns, Suspect};
use crate::run::stage::{SETTLE_US, Stage};
use crate::run::surroundings::hardware;

impl ProgramRun {
    pub(super) fn review_startup(&mut self) {
        for id in self.startup.take_unblocked(&self.guests, self.world.now_us) {
            self.world.boot_in(id, 0);
        }
        self.review_health_checks();
        if self.stage == Stage::Starting {
            self.begin_faults_if_ready();
        }
    }

    pub(super) fn begin_faults_if_ready(&mut self) {
        if self.stage == Stage::Starting
            && self.confirm_first_starts()
            && self.readiness.admit_faults(self.composer.as_mut())
        {
            self.stage = Stage::Faults;
            // No fault would have met those syncs in a volume either.
            for guest in self.guests.iter_mut() {
                guest.machine.forget_synced_dirs();
            }
            self.readiness
                .begin_faults(&mut self.world, self.composer.as_mut());
        }
        self.world.is_finished |= self.readiness.review_setup_event(self.stage);
    }

    /// Returns whether the machines have got through their first start.
    fn confirm_first_starts(&mut self) -> bool {
        let now_us = self.world.now_us;
        if self.startup.awaited_machine(&self.guests, now_us).is_some() {
            return false;
        }
        if self.readiness.awaits_only_nodes(self.composer.is_some()) {
            let nodes = self.roster.required(&self.world);
            if !(nodes.iter()).all(|node| self.startup.is_up(&self.guests[*node], now_us)) {
                return false;
            }
            self.readiness.has_served = true;
            for node in nodes {
                self.mark_up(node);
            }
        }
        true
    }

    pub(super) fn review_majority(&mut self) {
        let Some(check) = self
            .majority
            .as_mut()
            .filter(|_| self.stage == Stage::Faults)
        else {
            return;
        };
        let healthy = note_faults(
            check,
            &self.world,
            &self.guests,
            &self.roster,
            &self.operator,
        );
        let history_lines = self.workload.history.lines;
        if let Some((violation, nodes)) = check.review(self.world.now_us, history_lines, healthy) {
            let nodes = Vec::from_iter(nodes.iter().copied());
            self.record(None, TraceEvent::Converged { within_us: None });
            self.violate_quoting(violation, &nodes);
        }
    }

    pub(super) fn review_early_end(&mut self) {
        let history = &self.workload.history;
        match self
            .history_watch
            .review(history, self.stage, self.world.now_us)
        {
            Some(HistoryAlarm::Wrong) if !self.world.is_healed() => self.end_faults(),
            Some(HistoryAlarm::NoRecovery) => self.forbid_pass_of_wrong_history(),
            Some(HistoryAlarm::Wrong) | None => {}
        }
        if self.progress_watch.review(&self.world) {
            self.end_faults();
        }
    }

    /// The faults have ended, and the operator is idle.
    pub(super) fn await_service(&mut self) {
        let since_us = self.world.now_us;
        self.stage = Stage::Recovering { since_us };
        self.workload.end_faults();
        self.adapters.iter_mut().for_each(Adapters::end_faults);
        if let Some(composer) = &mut self.composer {
            composer.end_faults(since_us);
        }
        let required = self.roster.required(&self.world);
        for node in self.world.ids() {
            if required.contains(&node) {
                self.startup.recheck_health(&self.guests[node]);
            } else {
                self.workload.nodes.exempt(node);
            }
        }
    }

    pub(super) fn review_stage(&mut self) {
        let now_us = self.world.now_us;
        match self.stage {
            Stage::Starting if now_us >= self.cluster.start_limit_ms * 1000 => {
                let composer = self.composer.as_ref();
                let (why, quoted) =
                    (self.readiness).why_unready(&self.guests, &self.startup, composer, now_us);
                self.give_up(&why, &quoted);
            }
            Stage::Recovering { since_us } => self.review_recovery(since_us),
            Stage::LastReads { since_us } => self.review_last_reads(since_us),
            Stage::Ending if let Some(blocked) = self.operator.take_blocked() => {
                self.report_lack(blocked, Some(Suspect::Action));
            }
            Stage::Ending if self.roster.have_started(&self.world, &self.guests) => {
                let within_us = self.world.healed_us.map(|us| now_us - us);
                self.record(None, TraceEvent::Converged { within_us });
                self.world.is_finished = true;
            }
            Stage::Starting | Stage::Faults | Stage::Ending => {}
        }
    }

    /// The machine that makes the final reads.
    fn last_reader(&self) -> Option<NodeId> {
        let first_adapter = self.adapters.iter().flat_map(Adapters::ids).next();
        self.guests.with_role(GuestRole::Final).or(first_adapter)
    }

    fn review_recovery(&mut self, since_us: u64) {
        let now_us = self.world.now_us;
        let limit_us = self.recovery.limit_us();
        let last_reader = self.last_reader();
        let required = self.roster.required(&self.world);
        let nodes = || required.iter().map(|node| &self.guests[*node]);
        let hanging = nodes().find(|node| node.hangs(hardware(&self.world, node.id), now_us));
        let signs = RecoverySigns {
            unserved: (self
                .workload
                .review_service(&self.guests, now_us, since_us, limit_us))
            .or_else(|| self.startup.unhealthy_node(&self.guests))
            .or_else(|| self.script.as_ref()?.unfinished()),
            silent: nodes().find(|node| !node.has_sent_data).map(|node| node.id),
            hanging: hanging.and_then(|node| Some((node.id, node.started_us?))),
            lacks_reads: self.workload.has_unread_keys() && last_reader.is_none(),
            is_settled: self.roster.have_started(&self.world, &self.guests)
                && self.composer.as_ref().is_none_or(Composer::is_done),
        };
        match (self.recovery.review(signs, since_us, now_us), last_reader) {
            // The reason for a lack of service may be that data is lost, so the last reads get one attempt.
            (Some(RecoveryEnd::Served | RecoveryEnd::Unserved), Some(reader)) => {
                self.begin_last_reads(reader);
            }
            (Some(RecoveryEnd::Served), None) => self.stage = Stage::Ending,
            (Some(RecoveryEnd::Unserved), None) => self.does_not_serve(),
            (Some(RecoveryEnd::NeverStarted(node)), _) => {
                let why = format!("n{node} does not start: it has never sent any data");
                self.refuse_setup(&why, &[node]);
            }
            (Some(RecoveryEnd::Hangs(node)), _) => {
                self.record(None, TraceEvent::Converged { within_us: None });
                self.violate_quoting(stays_silent(node), &[node]);
            }
            (None, _) => {}
        }
    }

    fn begin_last_reads(&mut self, reader: NodeId) {
        let wait_us = match self.adapters {
            Some(_) => SETTLE_US,
            None => self.recovery.pause_before_final_us(),
        };
        self.stage = Stage::LastReads {
            since_us: self.world.now_us + wait_us,
        };
        if let Some(adapters) = &mut self.adapters {
            let required = self.roster.required(&self.world);
            let reads = (self.recovery).plan_last_reads(
                &required,
                self.roster.damaged(),
                &self.workload.nodes,
            );
            return adapters.begin_last_reads(&reads);
        }
        for client in self.guests.ids(GuestRole::is_client) {
            self.kill_guest(client);
        }
        self.world.boot_in(reader, wait_us);
    }

    fn review_last_reads(&mut self, since_us: u64) {
        let adapters = self.adapters.as_ref();
        // One operation may hang at a node that need not serve.
        let hang_us = adapters.map_or(0, Adapters::last_read_timeout_us);
        if self.world.now_us >= since_us + hang_us + self.recovery.limit_us() {
            let reader = self.last_reader().expect("it was started");
            self.recovery.fail_last_reads(reader, adapters);
            return self.does_not_serve();
        }
        match adapters.and_then(|adapters| self.recovery.review_reads(adapters)) {
            Some(ReadsEnd::Complete) => self.stage = Stage::Ending,
            Some(ReadsEnd::Unserved) => self.does_not_serve(),
            None => {}
        }
    }
}
