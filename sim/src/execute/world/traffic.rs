//! Counts and records what the network has done to a message.

use super::net::{Fate, Link};
use super::{Members, World};
use crate::model::trace::TraceEvent;
use crate::model::walkthrough::events::About;

pub fn record_drop(
    members: &mut impl Members,
    number: u64,
    link: Link,
    kind: &'static str,
    why: &'static str,
) {
    let (from, to) = link;
    let dropped = TraceEvent::Dropped {
        from,
        to,
        kind,
        why,
    };
    let recorder = &mut members.world_mut().recorder;
    recorder.annotate(About::Message(number));
    members.record(None, dropped);
}

impl<M: Members> World<M> {
    #[inline]
    pub fn count_random_faults(&mut self, fate: &Fate) {
        if fate.queued {
            self.recorder.fault("net-queue");
        }
        if fate.duplicate_us.is_some() {
            self.recorder.fault("net-duplicate");
        }
        if fate.reordered {
            self.recorder.fault("net-reorder");
        }
    }
}
