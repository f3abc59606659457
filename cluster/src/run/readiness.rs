//! Waits for the cluster's first start, and then begins the faults.
//!
//! Programs with an SDK of Antithesis may send `setup_complete`, and rely on meeting no fault before it.
//! Only a run without faults shows whether they do. So a run that hears an SDK, and has begun its faults
//! without that event, is given up and repeated once the answer is known.

use std::process::ExitStatus;

use afterimage_engine::NodeId;
use afterimage_sim::__private::external::world;
use afterimage_sim::__private::{Plan, Runner};
use afterimage_sim::run::RunOptions;

use super::composer::Composer;
use super::recovery::Stage;
use super::{Machines, ProgramEvent, ProgramRun};
use crate::file::ClusterFile;
use crate::model::GuestRole;

/// The pause between two attempts of `[ready]`.
const READY_EVERY_US: u64 = 1_000_000;
/// A majority can serve before the other nodes have written their first files, so the sync of a
/// `synced_start` comes this much later.
const SYNC_AFTER_MS: u64 = 2000;

/// What a run does about `setup_complete`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SetupEvent {
    /// Whether the programs send it is unknown.
    Unknown,
    /// The run finds that out, and then ends.
    Sought,
    Awaited,
    NotSent,
}

pub(super) struct Readiness {
    /// An operation has succeeded, which for adapters is a write. Without a model, an assertion was
    /// evaluated.
    pub has_served: bool,
    /// `[ready]` has succeeded, or there is none.
    has_passed_ready: bool,
    setup_event: SetupEvent,
    has_heard_sdk: bool,
    pub is_setup_complete: bool,
    /// When the cluster became ready.
    pub ready_us: u64,
    /// The run was given up, because its faults may have come too early.
    pub needs_repeat: bool,
    /// `setup_complete` has come after the cluster was taken for ready.
    pub is_setup_late: bool,
}

impl Readiness {
    pub fn new(cluster: &ClusterFile, setup_event: SetupEvent) -> Self {
        Readiness {
            has_served: false,
            has_passed_ready: !cluster.machines.contains(&GuestRole::Ready),
            setup_event,
            has_heard_sdk: false,
            is_setup_complete: false,
            ready_us: 0,
            needs_repeat: false,
            is_setup_late: false,
        }
    }
}

impl Machines {
    /// Finds out whether the programs send `setup_complete` within their `start_limit`. All runs share the
    /// answer, so its plan depends on none of them.
    pub(super) fn setup_event(&self, runner: &Runner) -> SetupEvent {
        // A job that waited for another would look hung, so several may do this work at once.
        if let Some(known) = self.setup_event.get() {
            return *known;
        }
        let mut plan = Plan::default();
        plan.cluster.nodes = self.file.nodes();
        let clients = self.file.machines.iter().filter(|role| role.is_client());
        plan.workload.clients = clients.count() as u32;
        let options = RunOptions::default();
        let mut run = ProgramRun::new(self, &plan, &options, runner, SetupEvent::Sought);
        run.start();
        world::run(&mut run);
        let found = if run.readiness.is_setup_complete {
            SetupEvent::Awaited
        } else {
            SetupEvent::NotSent
        };
        *self.setup_event.get_or_init(|| found)
    }
}

impl ProgramRun {
    /// Whether nothing but their being up shows that the nodes are at work. Test commands start later
    /// than the faults, and an image need not have assertions. A client must show that it works.
    fn awaits_only_nodes(&self) -> bool {
        let commands = || self.cluster.commands.iter();
        let has_only_images = commands().any(|it| it.role.is_node() && it.image.is_some())
            && !commands().any(|it| it.role.is_client());
        self.cluster.model.is_none() && (self.composer.is_some() || has_only_images)
    }

    /// Whether the machines have got through their first start.
    fn has_started(&mut self) -> bool {
        if self.awaited_machine().is_some() {
            return false;
        }
        if self.awaits_only_nodes() {
            let nodes = self.required_nodes();
            if !nodes.iter().all(|node| self.is_up(*node)) {
                return false;
            }
            self.readiness.has_served = true;
            for node in nodes {
                self.mark_up(node);
            }
        }
        true
    }

    pub(super) fn begin_faults_if_ready(&mut self) {
        let has_started = self.stage == Stage::Starting && self.has_started();
        let readiness = &mut self.readiness;
        let is_set_up = match readiness.setup_event {
            SetupEvent::Unknown | SetupEvent::NotSent => true,
            SetupEvent::Awaited => readiness.is_setup_complete,
            SetupEvent::Sought => {
                self.world.is_finished |= readiness.is_setup_complete;
                false
            }
        };
        let mut is_ready = has_started && is_set_up && readiness.has_passed_ready;
        if let Some(composer) = self.composer.as_mut().filter(|_| is_ready) {
            composer.begin();
            is_ready = composer.is_prepared();
        }
        if is_ready && readiness.has_served {
            self.stage = Stage::Faults;
            readiness.ready_us = self.world.now_us;
            // No fault would have met those syncs in a volume either.
            for guest in &mut self.guests {
                guest.machine.forget_synced_dirs();
            }
            let is_synced = self.world.plan.external.synced_start;
            if is_synced {
                (self.world).queue_in(SYNC_AFTER_MS * 1000, ProgramEvent::SyncDisks);
            }
            let delay_ms = if is_synced { SYNC_AFTER_MS } else { 0 };
            self.world.begin_plan_in(delay_ms);
            if let Some(composer) = &mut self.composer {
                let plan_us = self.world.now_us + delay_ms * 1000;
                let first_ms = self.world.plan.steps.iter().map(|it| it.at_ms).min();
                composer.begin_faults(plan_us, plan_us + first_ms.unwrap_or(0) * 1000);
            }
        }
        let readiness = &mut self.readiness;
        let may_be_early = self.stage != Stage::Starting
            && readiness.has_heard_sdk
            && (readiness.is_setup_late || !readiness.is_setup_complete);
        if may_be_early && readiness.setup_event == SetupEvent::Unknown {
            readiness.needs_repeat = true;
            self.world.is_finished = true;
        }
    }

    /// A program has written a line of an SDK.
    pub(super) fn hear_sdk(&mut self, is_setup_event: bool) {
        let readiness = &mut self.readiness;
        readiness.has_heard_sdk = true;
        if is_setup_event && !readiness.is_setup_complete {
            readiness.is_setup_complete = true;
            readiness.is_setup_late = self.stage != Stage::Starting;
        }
        self.begin_faults_if_ready();
    }

    pub(super) fn ready_exited(&mut self, id: NodeId, status: ExitStatus) {
        self.kill_guest(id);
        if status.success() {
            self.readiness.has_passed_ready = true;
            self.begin_faults_if_ready();
        } else {
            self.guest(id).log.push(format!("({status})"));
            self.world.boot_in(id, READY_EVERY_US);
        }
    }

    /// The cluster has not become ready in time.
    pub(super) fn does_not_start(&mut self) {
        let limit = self.cluster.start_limit_ms;
        let command = self.composer.as_ref().and_then(Composer::unfinished);
        let command =
            command.map(|it| (it.machine, format!("the test command {it} has not ended")));
        if let Some((id, what)) =
            command.or(self.awaited_machine().map(|id| (id, self.lack_of(id))))
        {
            let complaint = self.complaint_of(id).map(|line| format!(": {line}"));
            let why = format!(
                "{what} within {limit} ms of the start{}",
                complaint.unwrap_or_default()
            );
            return self.give_up(why, &[id]);
        }
        let (what, asks): (_, fn(GuestRole) -> bool) = match &self.readiness {
            Readiness {
                has_served: true,
                has_passed_ready: true,
                ..
            } => ("no program has sent `setup_complete`", GuestRole::is_client),
            Readiness {
                has_served: true, ..
            } => ("[ready] has not succeeded", |role| role == GuestRole::Ready),
            _ if self.cluster.model.is_none() => (
                "the file has no `model`, and no assertion was evaluated",
                GuestRole::is_client,
            ),
            _ if self.adapters.is_some() => ("no write has succeeded", GuestRole::is_client),
            _ => ("no operation has succeeded", GuestRole::is_client),
        };
        let quoted = self.guest_ids(|role| role.is_node() || asks(role));
        self.give_up(format!("{what} within {limit} ms of the start"), &quoted);
    }
}
