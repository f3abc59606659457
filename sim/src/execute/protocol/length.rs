//! Tells a long run from an endless one, and ends a run that would take too much memory.

use super::clients::Clients;
use super::{ClusterWorld, Hooks};
use crate::execute::watchdog;
use crate::model::Action;
use crate::model::report::Refusal;

/// A run with this many events in one stretch of simulated time must be in an endless loop.
const EVENTS_MAX: u64 = 20_000_000;
const STRETCH_US: u64 = 10_000_000;
/// The watchdog is told whenever this much simulated time has passed.
const PROGRESS_US: u64 = 100_000;
const EVENTS_PER_REVIEW: u64 = 1024;

#[derive(Default)]
pub(super) struct Length {
    stretch: u64,
    events_in_stretch: u64,
}

impl Length {
    /// Counts an event. Returns whether the run may go on.
    #[inline]
    pub fn count_event<H: Hooks>(
        &mut self,
        world: &mut ClusterWorld<H>,
        clients: &Clients,
    ) -> bool {
        self.events_in_stretch += 1;
        !self.events_in_stretch.is_multiple_of(EVENTS_PER_REVIEW)
            || self.review_length(world, clients)
    }

    fn review_length<H: Hooks>(&mut self, world: &mut ClusterWorld<H>, clients: &Clients) -> bool {
        let stretch = world.now_us / STRETCH_US;
        if stretch != self.stretch {
            *self = Length {
                stretch,
                events_in_stretch: 0,
            };
        } else if self.events_in_stretch > EVENTS_MAX {
            world
                .recorder
                .fail(None, format!("no end after {EVENTS_MAX} events"));
            return false;
        }
        watchdog::report_progress(world.now_us / PROGRESS_US);
        world.recorder.trim_trace();
        let operations = clients.operations();
        let disk_bytes = world
            .machines
            .iter()
            .map(|it| it.disk.allocated_bytes())
            .sum();
        let heals = world
            .plan
            .steps
            .iter()
            .filter(|step| step.action == Action::Heal);
        let end_ms = heals
            .map(|step| step.at_ms)
            .fold(world.plan.cluster.duration_ms, u64::min);
        world.refusal = world
            .memory
            .check(operations, disk_bytes, world.now_us, end_ms * 1000)
            .err()
            .map(Refusal::TooLarge);
        world.refusal.is_none()
    }
}
