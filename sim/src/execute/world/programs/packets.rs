//! Carries TCP segments between the programs, and gives each a kind at which a plan can aim.

use std::any::Any;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use afterimage_engine::NodeId;

use crate::execute::world::machine::ProcessState;
use crate::execute::world::mail::Mail;
use crate::execute::world::{SimEvent, World};
use crate::model::member::{Claim, Sent, Wire};
use crate::model::plan::{Milestone, Naming};
use crate::model::programs::{GuestPacket, GuestRole, SegmentKind};
use crate::model::trace::{Contents, TraceEvent};
use crate::model::walkthrough::events::About;
use crate::model::walkthrough::programs::LineKind;

const HEADER_BYTES: u64 = 40;
const SHOWN_BYTES: usize = 48;

#[derive(Debug)]
struct Segment {
    packet: Box<dyn GuestPacket>,
    kind: &'static str,
}

impl Wire for Segment {
    fn kind(&self) -> &'static str {
        self.kind
    }

    fn bytes(&self) -> u64 {
        HEADER_BYTES + self.packet.payload().len() as u64
    }

    fn digest(&self, mut digest: &mut dyn Hasher) {
        (self.kind, self.packet.payload()).hash(&mut digest);
    }

    fn show(&self, f: &mut dyn fmt::Write) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let payload = self.packet.payload();
        if payload.is_empty() {
            return f.write_str(self.kind);
        }
        // With `#`, a payload could be a command for a CI.
        let shown = |&byte: &u8| {
            if (b' '..=b'~').contains(&byte) && byte != b'#' {
                byte.into()
            } else {
                '.'
            }
        };
        let text: String = payload.iter().take(SHOWN_BYTES).map(shown).collect();
        write!(f, "{} {} B: {text}", self.kind, payload.len())
    }
}

impl World {
    /// The machine has shown that its program works.
    pub(super) fn mark_up(&mut self, id: NodeId) {
        if self.guest(id).role.is_node() && self.machine(id).state == ProcessState::Booting {
            self.guest(id).has_sent_data = true;
            self.machine(id).state = ProcessState::Up;
            self.record(Some(id), TraceEvent::Up(Contents::default()));
        }
    }

    fn kind_of(&mut self, packet: &dyn GuestPacket, (from, to): (NodeId, NodeId)) -> &'static str {
        match packet.kind() {
            SegmentKind::Connect => "connect",
            SegmentKind::Close => "close",
            SegmentKind::Reset => "reset",
            SegmentKind::Ack => "ack",
            SegmentKind::Data if !self.guest(from).role.is_node() => "request",
            SegmentKind::Data => {
                let is_unsynced = self.guest(from).syncs.has_unsynced();
                match (self.guest(to).role.is_node(), is_unsynced) {
                    (true, false) => "data",
                    (true, true) => "data-unsynced",
                    (false, false) => "reply",
                    (false, true) => "reply-unsynced",
                }
            }
        }
    }

    /// A bare acknowledgement meets the same faults as any packet, but leaves no record.
    pub(super) fn send_packet(&mut self, from: NodeId, packet: Box<dyn GuestPacket>) {
        let mut guests = self.programs().guests.iter();
        let Some((to, receiver)) = guests
            .find(|it| it.role.address() == packet.to())
            .map(|it| (it.id, it.role))
        else {
            return; // No machine has this address.
        };
        let (now_us, link, is_ack) = (self.now_us, (from, to), packet.kind() == SegmentKind::Ack);
        let sender = self.guest(from).role;
        let kind = self.kind_of(&*packet, link);
        if packet.kind() == SegmentKind::Data && !packet.is_repeated() {
            self.mark_up(from);
        }
        if receiver.is_node() && matches!(packet.kind(), SegmentKind::Connect | SegmentKind::Data) {
            let lines = self.programs().history.lines;
            self.guest(from).client.contacts.ask(to, lines);
        }
        let segment = Arc::new(Segment { packet, kind });
        let number = self.recorder.next_message_number();
        let fate = if sender.is_node() && receiver.is_node() {
            let mut fate = self.net.send(now_us, link, segment.bytes());
            if self.net.is_cut(from, to) {
                fate.dropped = Some("partition");
            } else if self.net.loses(from, to, kind) {
                fate.dropped = Some("loss");
            }
            if !is_ack {
                self.recorder.annotate(About::Message(number));
                let sent = Sent {
                    from,
                    to,
                    message: segment.clone(),
                    claim: Claim::Nothing,
                };
                self.record(Some(from), TraceEvent::Sent(sent));
            }
            match fate.dropped {
                Some(_) if is_ack => return,
                Some(why) => return self.record_drop(number, link, kind, why),
                None => self.count_random_faults(&fate),
            }
            self.hold(link, kind, &mut fate);
            fate
        } else {
            if sender.is_node() && !receiver.is_observer() && !is_ack {
                self.trace_program(from, LineKind::Packet, "send", || {
                    format!("{receiver} {segment}")
                });
                self.reach_milestone(
                    Some(from),
                    |it| matches!(it, Milestone::Sends(it) if it.covers(Naming::Packets, kind)),
                );
                if kind.starts_with("reply") {
                    self.guess_commit(from);
                }
            }
            self.programs()
                .client_net
                .send(now_us, link, segment.bytes())
        };
        for delay_us in [fate.delay_us, fate.duplicate_us].into_iter().flatten() {
            self.queue_in(
                delay_us,
                SimEvent::Deliver(Mail::plain(link, segment.clone(), number)),
            );
        }
    }

    /// A machine takes packets also while its program is paused or dead.
    pub(super) fn deliver_packet(&mut self, mail: &Mail) {
        let segment: &Segment = (&*mail.message as &dyn Any)
            .downcast_ref()
            .expect("programs send segments");
        let (now_us, from, to, kind) = (self.now_us, mail.from, mail.to, segment.kind);
        let (sender, receiver) = (self.guest(from).role, self.guest(to).role);
        let sides = (self.programs().side_of(from), self.programs().side_of(to));
        let is_cut = self.net.is_cut(sides.0, sides.1);
        match (sender, receiver) {
            _ if segment.packet.kind() == SegmentKind::Ack => {}
            _ if is_cut && sides != (from, to) => {
                self.record(None, TraceEvent::Fault { kind: "partition" });
                self.trace_program(from, LineKind::Packet, "drop", || {
                    format!("{receiver} {segment}")
                });
            }
            _ if is_cut => self.record_drop(mail.number, (from, to), kind, "partition"),
            (GuestRole::Node(_), GuestRole::Node(_)) if self.machine(to).is_down() => {
                self.record_drop(mail.number, (from, to), kind, "down");
            }
            (GuestRole::Node(_), GuestRole::Node(_)) => {
                if let len @ 1.. = segment.packet.payload().len() {
                    self.programs().traffic.note_delivery(from, to, len);
                }
                self.recorder.annotate(About::Message(mail.number));
                self.record(
                    Some(to),
                    TraceEvent::Delivered {
                        from,
                        kind,
                        claim: Claim::Nothing,
                    },
                );
            }
            _ if sender.is_observer() => {}
            (_, GuestRole::Node(_)) if self.machine(to).is_down() => {}
            (_, GuestRole::Node(_)) => {
                self.trace_program(to, LineKind::Packet, "receive", || {
                    format!("{sender} {segment}")
                });
                self.reach_milestone(
                    Some(to),
                    |it| matches!(it, Milestone::Receives(it) if it.covers(Naming::Packets, kind)),
                );
            }
            _ => {
                let lines = self.programs().history.lines;
                self.guest(to).client.heard_at_line = lines;
                if sender.is_node() && segment.packet.kind() == SegmentKind::Data {
                    self.guest(to).client.contacts.hear(from, lines);
                }
            }
        }
        if !is_cut {
            if segment.packet.kind() == SegmentKind::Connect {
                self.guest(to).asked_us = Some(now_us);
            }
            self.guest(to).syncs.has_received |= segment.packet.kind() == SegmentKind::Data;
            self.guest(to).machine.receive(now_us, &*segment.packet);
            self.schedule_guest(to);
        }
    }
}
