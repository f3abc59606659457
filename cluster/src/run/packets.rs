//! Carries TCP segments between the programs, and gives each a kind at which a plan can aim.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use afterimage_engine::NodeId;
use afterimage_guest::__private::{Packet, PacketKind};
use afterimage_sim::__private::external::covers_packet;
use afterimage_sim::__private::external::world::{self, Link, Members, ProcessState};
use afterimage_sim::member::{Claim, Sent, Wire};
use afterimage_sim::plan::Milestone;
use afterimage_sim::trace::{Contents, TraceEvent};
use afterimage_sim::walkthrough::About;

use super::{ProgramEvent, ProgramRun};
use crate::model::{GuestRole, LineKind};

const HEADER_BYTES: u64 = 40;
const SHOWN_BYTES: usize = 48;

#[derive(Debug)]
struct Segment {
    packet: Packet,
    kind: &'static str,
    /// The payload's beginning without the values of variables, if the file has any.
    masked: Option<Vec<u8>>,
}

/// A segment on its way.
pub(super) struct Delivery {
    pub link: Link,
    segment: Arc<Segment>,
    /// Identifies the segment in the trace. A duplicate has the same number.
    number: u64,
}

impl Delivery {
    pub fn kind(&self) -> &'static str {
        self.segment.kind
    }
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
        let bytes = self.masked.as_deref().unwrap_or(payload);
        let text: String = bytes.iter().take(SHOWN_BYTES).map(shown).collect();
        write!(f, "{} {} B: {text}", self.kind, payload.len())
    }
}

impl ProgramRun {
    /// The machine has shown that its program works.
    pub(super) fn mark_up(&mut self, id: NodeId) {
        if self.guest(id).role.is_node() && self.world.machine(id).state == ProcessState::Booting {
            self.guest(id).has_sent_data = true;
            self.world.machine(id).state = ProcessState::Up;
            self.record(Some(id), TraceEvent::Up(Contents::default()));
        }
    }

    fn kind_of(&mut self, packet: &Packet, (from, to): (NodeId, NodeId)) -> &'static str {
        match packet.kind() {
            PacketKind::Connect => "connect",
            PacketKind::Close => "close",
            PacketKind::Reset => "reset",
            PacketKind::Ack => "ack",
            PacketKind::Data if !self.guest(from).role.is_node() => "request",
            PacketKind::Data => {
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
    pub(super) fn send_packet(&mut self, from: NodeId, packet: Packet) {
        let mut guests = self.guests.iter();
        let Some((to, receiver)) = guests
            .find(|it| it.role.address() == packet.to())
            .map(|it| (it.id, it.role))
        else {
            return; // No machine has this address.
        };
        let (now_us, link, is_ack) = (
            self.world.now_us,
            (from, to),
            packet.kind() == PacketKind::Ack,
        );
        let sender = self.guest(from).role;
        let kind = self.kind_of(&packet, link);
        if packet.kind() == PacketKind::Data && !packet.is_repeated() {
            self.mark_up(from);
        }
        if receiver.is_node() && matches!(packet.kind(), PacketKind::Connect | PacketKind::Data) {
            let lines = self.history.lines;
            self.guest(from).client.contacts.ask(to, lines);
        }
        let masked = self
            .cluster
            .variables
            .mask_packet(packet.payload(), SHOWN_BYTES);
        let segment = Arc::new(Segment {
            packet,
            kind,
            masked,
        });
        let number = self.world.recorder.next_message_number();
        let fate = if sender.is_node() && receiver.is_node() {
            let mut fate = self.world.net.send(now_us, link, segment.bytes());
            if self.world.net.is_cut(from, to) {
                fate.dropped = Some("partition");
            } else if self.world.net.loses(from, to, kind) {
                fate.dropped = Some("loss");
            }
            if !is_ack {
                self.world.recorder.annotate(About::Message(number));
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
                Some(why) => return world::record_drop(self, number, link, kind, why),
                None => self.world.count_random_faults(&fate),
            }
            self.world
                .hold(link, kind, /* may_duplicate */ true, &mut fate);
            fate
        } else {
            if sender.is_node() && !receiver.is_observer() && !is_ack {
                self.trace_program(from, LineKind::Packet, "send", || {
                    format!("{receiver} {segment}")
                });
                self.world.reach_milestone(
                    Some(from),
                    |it| matches!(it, Milestone::Sends(it) if covers_packet(it, kind)),
                );
                if kind.starts_with("reply") {
                    self.guess_commit(from);
                }
            }
            self.client_net.send(now_us, link, segment.bytes())
        };
        for delay_us in [fate.delay_us, fate.duplicate_us].into_iter().flatten() {
            self.world.queue_in(
                delay_us,
                ProgramEvent::Deliver(Delivery {
                    link,
                    segment: segment.clone(),
                    number,
                }),
            );
        }
    }

    /// A machine takes packets also while its program is paused or dead.
    pub(super) fn deliver_packet(&mut self, delivery: &Delivery) {
        let Delivery {
            link: (from, to),
            ref segment,
            number,
        } = *delivery;
        let (now_us, kind) = (self.world.now_us, segment.kind);
        let (sender, receiver) = (self.guest(from).role, self.guest(to).role);
        let sides = (self.side_of(from), self.side_of(to));
        let is_cut = self.world.net.is_cut(sides.0, sides.1);
        match (sender, receiver) {
            _ if segment.packet.kind() == PacketKind::Ack => {}
            _ if is_cut && sides != (from, to) => {
                self.record(None, TraceEvent::Fault { kind: "partition" });
                for step in Vec::from_iter(self.world.net.cutting_steps(sides)) {
                    self.world.recorder.credit_step(step);
                }
                self.trace_program(from, LineKind::Packet, "drop", || {
                    format!("{receiver} {segment}")
                });
            }
            _ if is_cut => world::record_drop(self, number, (from, to), kind, "partition"),
            (GuestRole::Node(_), GuestRole::Node(_)) if self.world.machine(to).is_down() => {
                world::record_drop(self, number, (from, to), kind, "down");
            }
            (GuestRole::Node(_), GuestRole::Node(_)) => {
                if let len @ 1.. = segment.packet.payload().len() {
                    self.traffic.note_delivery(from, to, len);
                }
                self.world.recorder.annotate(About::Message(number));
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
            (_, GuestRole::Node(_)) if self.world.machine(to).is_down() => {}
            (_, GuestRole::Node(_)) => {
                self.trace_program(to, LineKind::Packet, "receive", || {
                    format!("{sender} {segment}")
                });
                self.world.reach_milestone(
                    Some(to),
                    |it| matches!(it, Milestone::Receives(it) if covers_packet(it, kind)),
                );
            }
            _ => {
                let lines = self.history.lines;
                self.guest(to).client.heard_at_line = lines;
                if sender.is_node() && segment.packet.kind() == PacketKind::Data {
                    self.guest(to).client.contacts.hear(from, lines);
                }
            }
        }
        if !is_cut {
            if segment.packet.kind() == PacketKind::Connect {
                let guest = self.guest(to);
                guest.asked_us = Some(now_us);
                guest.is_server |= guest.machine.has_open_port();
            }
            if segment.packet.kind() == PacketKind::Data {
                self.guest(from).has_reached_another = true;
                self.guest(to).last_data_us = Some(now_us);
                self.guest(to).client.has_new_data = true;
            }
            self.guest(to).syncs.has_received |= segment.packet.kind() == PacketKind::Data;
            self.begin_work(to, kind);
            self.guest(to)
                .machine
                .receive(now_us, segment.packet.clone());
            self.schedule_guest(to);
        }
    }
}
