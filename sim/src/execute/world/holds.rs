//! Carries out the plan's `hold` steps. A held message is queued for the end of its step, plus its
//! usual latency, and is moved if the step ends sooner.

use afterimage_engine::NodeId;

use super::net::{Fate, Filter, Link};
use super::{SimEvent, World};
use crate::model::plan::{Handling, MessageKind, NET_HOLD};

impl World {
    /// Delays a message that is being sent, or its copy.
    #[inline]
    pub(super) fn hold(&mut self, link: Link, kind: &str, fate: &mut Fate) {
        let holds = self.net.holds().filter(|(_, it)| it.catches(link, kind));
        let (Some((step_id, hold)), Some(delay_us)) =
            (holds.max_by_key(|(_, it)| it.until_us), fate.delay_us)
        else {
            return;
        };
        let held_us = Some(delay_us + hold.until_us.saturating_sub(self.now_us));
        match hold.kind.1 {
            // A connection delivers each message once.
            Handling::HoldCopies if self.protocol().ordered => return,
            Handling::HoldCopies => fate.duplicate_us = held_us,
            _ => (fate.delay_us, fate.duplicate_us) = (held_us, None),
        }
        self.count_held(step_id);
    }

    /// For how long a step holds a copy of each kind of message on a link to this member.
    pub(super) fn copies_held_for(&self, to: NodeId) -> Option<u64> {
        let copies_all = MessageKind::ANY.handled(Handling::HoldCopies);
        let holds = self.net.holds().map(|(_, hold)| hold);
        let reaches = |hold: &Filter| hold.links.iter().any(|link| link.1 == to);
        let holds = holds.filter(|hold| hold.kind == copies_all && reaches(hold));
        holds
            .map(|it| it.until_us.saturating_sub(self.now_us))
            .max()
    }

    /// A step that follows `await .. until=sends:..` is to catch that message too. A connection's
    /// are left alone: its events do not say which message they bring.
    pub(super) fn hold_in_flight(&mut self, step_id: u32, hold: &Filter) {
        let (held_us, mut links) = (hold.until_us - self.now_us, Vec::new());
        self.queue.reschedule(|due_us, event| match event {
            SimEvent::Deliver(mail) if hold.catches((mail.from, mail.to), mail.kind()) => {
                links.push((mail.from, mail.to));
                due_us + held_us
            }
            _ => due_us,
        });
        for link in links {
            self.judge_send(link, held_us);
            self.count_held(step_id);
        }
    }

    /// Lets the messages go on that the steps with these ids hold.
    pub(super) fn release(&mut self, is_over: impl Fn(u32) -> bool) {
        let now_us = self.now_us;
        let holds = self.net.holds();
        let early = holds.filter(|(step_id, hold)| is_over(*step_id) && hold.until_us > now_us);
        let mut early = Vec::from_iter(early.map(|(_, hold)| hold.clone()));
        early.sort_by_key(|hold| std::cmp::Reverse(hold.until_us));
        for hold in early {
            let sooner = |due_us: u64| {
                due_us
                    .checked_sub(hold.until_us)
                    .map_or(due_us, |us| now_us + us)
            };
            self.queue.reschedule(|due_us, event| match event {
                SimEvent::Deliver(mail) if hold.catches((mail.from, mail.to), mail.kind()) => {
                    sooner(due_us)
                }
                SimEvent::Receive(link) if hold.links.contains(link) => sooner(due_us),
                _ => due_us,
            });
            for link in &hold.links {
                self.advance_last_arrival(*link, sooner);
            }
        }
    }

    fn count_held(&mut self, step_id: u32) {
        self.recorder.fault(NET_HOLD);
        self.recorder.credit_step(step_id);
    }
}
