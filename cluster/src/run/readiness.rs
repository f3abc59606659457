//! Waits for the cluster's first start, and then begins the faults.
//!
//! Programs with an SDK of Antithesis may send `setup_complete`, and rely on meeting no fault before it.
//! Only a run without faults shows whether they do. So a run that hears an SDK, and has begun its faults
//! without that event, is given up and repeated once the answer is known.

use std::sync::Arc;

use afterimage_host::NodeId;

use super::composer::Composer;
use super::guests::Guests;
use super::stage::Stage;
use super::startup::Startup;
use super::surroundings::{ProgramEvent, ProgramWorld};
use crate::file::ClusterFile;
use crate::model::GuestRole;

/// The pause between two attempts of `[ready]`.
pub(super) const READY_EVERY_US: u64 = 1_000_000;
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
    cluster: Arc<ClusterFile>,
    /// An operation has succeeded, which for adapters is a write. Without a model, an assertion was
    /// evaluated.
    pub has_served: bool,
    /// `[ready]` has succeeded, or there is none.
    pub has_passed_ready: bool,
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
    pub fn new(cluster: &Arc<ClusterFile>, setup_event: SetupEvent) -> Self {
        Readiness {
            cluster: cluster.clone(),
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

    /// Whether nothing but their being up shows that the nodes are at work. Test commands and a script
    /// start with the faults, and an image need not have assertions. Any other client must show that it works.
    pub fn awaits_only_nodes(&self, has_test_commands: bool) -> bool {
        let commands = || self.cluster.commands.iter();
        let has_only_images = commands()
            .any(|command| command.role.is_node() && command.image.is_some())
            && !commands().any(|command| command.role.is_client());
        self.cluster.model.is_none()
            && (has_test_commands || has_only_images || self.cluster.has_script)
    }

    /// A program has written a line of an SDK.
    pub fn hear_sdk(&mut self, is_setup_event: bool, stage: Stage) {
        self.has_heard_sdk = true;
        if is_setup_event && !self.is_setup_complete {
            self.is_setup_complete = true;
            self.is_setup_late = stage != Stage::Starting;
        }
    }

    /// All machines have got through their first start. Lets the `first_` command run once the cluster is
    /// set up, and returns whether the faults may begin.
    pub fn admit_faults(&self, composer: Option<&mut Composer>) -> bool {
        let is_set_up = match self.setup_event {
            SetupEvent::Unknown | SetupEvent::NotSent => true,
            SetupEvent::Awaited => self.is_setup_complete,
            SetupEvent::Sought => false,
        };
        if !is_set_up || !self.has_passed_ready {
            return false;
        }
        let is_prepared = composer.is_none_or(|composer| {
            composer.begin();
            composer.is_prepared()
        });
        is_prepared && self.has_served
    }

    /// Begins the plan's time.
    pub fn begin_faults(&mut self, world: &mut ProgramWorld, composer: Option<&mut Composer>) {
        self.ready_us = world.now_us;
        let is_synced = world.plan.external.synced_start;
        if is_synced {
            world.queue_in(SYNC_AFTER_MS * 1000, ProgramEvent::SyncDisks);
        }
        let delay_ms = if is_synced { SYNC_AFTER_MS } else { 0 };
        world.begin_plan_in(delay_ms);
        if let Some(composer) = composer {
            let plan_us = world.now_us + delay_ms * 1000;
            let first_ms = world.plan.steps.iter().map(|step| step.at_ms).min();
            composer.begin_faults(plan_us, plan_us + first_ms.unwrap_or(0) * 1000);
        }
    }

    /// Returns whether the run is over: it has found the event that it sought, or it must be repeated.
    pub fn review_setup_event(&mut self, stage: Stage) -> bool {
        match self.setup_event {
            SetupEvent::Sought => self.is_setup_complete,
            SetupEvent::Unknown => {
                let may_be_early = stage != Stage::Starting
                    && self.has_heard_sdk
                    && (self.is_setup_late || !self.is_setup_complete);
                self.needs_repeat |= may_be_early;
                may_be_early
            }
            SetupEvent::Awaited | SetupEvent::NotSent => false,
        }
    }

    /// Why the cluster has not become ready in time, and the machines whose logs may show more.
    pub fn why_unready(
        &self,
        guests: &Guests,
        startup: &Startup,
        composer: Option<&Composer>,
        now_us: u64,
    ) -> (String, Vec<NodeId>) {
        let limit = self.cluster.start_limit_ms;
        let command = (composer.and_then(Composer::unfinished)).map(|command| {
            (
                command.machine,
                format!("the test command {command} has not ended"),
            )
        });
        let machine =
            (startup.awaited_machine(guests, now_us)).map(|id| (id, startup.lack_of(&guests[id])));
        if let Some((id, what)) = command.or(machine) {
            let complaint = startup.complaint_of(id).map(|line| format!(": {line}"));
            let complaint = complaint.unwrap_or_default();
            let guest = &guests[id];
            let has_waited = guest.starts == 1 && !self.cluster.host_of(id).after.is_empty();
            let delay = (guest.started_us.filter(|_| has_waited)).map(|us| {
                format!(
                    ", of which {} spent {} ms on its `after`",
                    guest.role,
                    us / 1000
                )
            });
            let delay = delay.unwrap_or_default();
            return (
                format!(
                    "`start_limit` is over{delay}: {what} within {limit} ms of the start{complaint}"
                ),
                vec![id],
            );
        }
        let (what, asks): (_, fn(GuestRole) -> bool) =
            match (self.has_served, self.has_passed_ready) {
                (true, true) => ("no program has sent `setup_complete`", GuestRole::is_client),
                (true, false) => ("[ready] has not succeeded", |role| role == GuestRole::Ready),
                _ if self.cluster.model.is_none() => (
                    "the file has no `model`, and no assertion was evaluated",
                    GuestRole::is_client,
                ),
                _ if self.cluster.adapters.is_some() => {
                    ("no write has succeeded", GuestRole::is_client)
                }
                _ => ("no operation has succeeded", GuestRole::is_client),
            };
        let quoted = guests.ids(|role| role.is_node() || asks(role));
        (
            format!("{what} within {limit} ms of the start (`start_limit`)"),
            quoted,
        )
    }
}
