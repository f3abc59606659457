//! Carries out the plan's `hold` steps. A held message is queued for the end of its step, plus its
//! usual latency, and is moved if the step ends sooner.

use afterimage_host::NodeId;

use super::net::{Fate, Filter, Link};
use super::{Members, World};
use crate::model::plan::{Handling, MessageKind, NET_HOLD};

/// A step that follows `await .. until=sends:..` is to catch that message too. A connection's
/// are left alone: its events do not say which message they bring.
pub(super) fn hold_in_flight<M: Members>(members: &mut M, step_id: u32, hold: &Filter) {
    let world = members.world_mut();
    let (held_us, mut links) = (hold.until_us - world.now_us, Vec::new());
    world
        .queue
        .reschedule(|due_us, event| match event.message::<M>() {
            Some((link, kind)) if hold.catches(link, kind) => {
                links.push(link);
                due_us + held_us
            }
            _ => due_us,
        });
    for link in links {
        members.note_held(link, held_us);
        members.world_mut().count_held(step_id);
    }
}

/// Lets the messages go on that the steps with these ids hold.
pub(super) fn release<M: Members>(members: &mut M, is_over: impl Fn(u32) -> bool) {
    let now_us = members.world().now_us;
    let holds = members.world().net.holds();
    let early = holds.filter(|(step_id, hold)| is_over(*step_id) && hold.until_us > now_us);
    let mut early = Vec::from_iter(early.map(|(_, hold)| hold.clone()));
    early.sort_by_key(|hold| std::cmp::Reverse(hold.until_us));
    for hold in early {
        let sooner = |due_us: u64| {
            due_us
                .checked_sub(hold.until_us)
                .map_or(due_us, |us| now_us + us)
        };
        let queue = &mut members.world_mut().queue;
        queue.reschedule(|due_us, event| match event.message::<M>() {
            Some((link, kind)) if hold.catches(link, kind) => sooner(due_us),
            _ => due_us,
        });
        members.release_held(&hold, &sooner);
    }
}

impl<M: Members> World<M> {
    /// Delays a message that is being sent, or its copy. Only a link that `may_duplicate` has copies.
    #[inline]
    pub fn hold(&mut self, link: Link, kind: &str, may_duplicate: bool, fate: &mut Fate) {
        let holds = self.net.holds().filter(|(_, it)| it.catches(link, kind));
        let (Some((step_id, hold)), Some(delay_us)) =
            (holds.max_by_key(|(_, it)| it.until_us), fate.delay_us)
        else {
            return;
        };
        let held_us = Some(delay_us + hold.until_us.saturating_sub(self.now_us));
        match hold.handling {
            Handling::HoldCopies if !may_duplicate => return,
            Handling::HoldCopies => fate.duplicate_us = held_us,
            _ => (fate.delay_us, fate.duplicate_us) = (held_us, None),
        }
        self.count_held(step_id);
    }

    /// For how much longer the result of a member's read is held, if it is.
    pub fn hold_read(&mut self, node: NodeId) -> Option<u64> {
        let holds = self
            .net
            .holds()
            .filter(|(_, hold)| hold.holds_reads_of(node));
        let (step_id, hold) = holds.max_by_key(|(_, hold)| hold.until_us)?;
        let held_us = hold
            .until_us
            .checked_sub(self.now_us)
            .filter(|us| *us > 0)?;
        self.count_held(step_id);
        Some(held_us)
    }

    fn count_held(&mut self, step_id: u32) {
        self.recorder.fault(NET_HOLD);
        self.recorder.credit_step(step_id);
    }

    /// For how long a step holds a copy of each kind of message on a link to this member.
    pub(crate) fn copies_held_for(&self, to: NodeId) -> Option<u64> {
        let copies_all = (MessageKind::ANY, Handling::HoldCopies);
        let holds = self.net.holds().map(|(_, hold)| hold);
        let reaches = |hold: &Filter| hold.links.iter().any(|link| link.1 == to);
        let holds = holds.filter(|hold| (hold.kind, hold.handling) == copies_all && reaches(hold));
        holds
            .map(|it| it.until_us.saturating_sub(self.now_us))
            .max()
    }
}
