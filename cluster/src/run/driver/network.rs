//! Carries TCP segments between the programs.

use std::sync::Arc;

use afterimage_guest::{Packet, PacketKind};
use afterimage_host::NodeId;
use afterimage_sim::execute::world::{self, Members};
use afterimage_sim::member::{Claim, Sent, Wire};
use afterimage_sim::plan::{Milestone, Naming};
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::walkthrough::About;

use super::ProgramRun;
use crate::model::{GuestRole, LineKind};
use crate::run::commits;
use crate::run::packets::{Delivery, Segment, side_of};
use crate::run::surroundings::ProgramEvent;

impl ProgramRun {
    /// A bare acknowledgement meets the same faults as any packet, but leaves no record.
    pub(super) fn send_packet(&mut self, from: NodeId, packet: Packet) {
        let Some(addressee) = self.guests.at_address(packet.to()) else {
            return; // No machine has this address.
        };
        let to = addressee.id;
        let receiver = addressee.role;
        let sender = self.guests[from].role;
        let now_us = self.world.now_us;
        let link = (from, to);
        let segment = Arc::new(Segment::new(
            packet,
            &self.guests[from],
            receiver,
            &self.cluster,
        ));
        let Segment {
            ref packet, kind, ..
        } = *segment;
        let is_ack = packet.kind() == PacketKind::Ack;
        if packet.kind() == PacketKind::Data && !packet.is_repeated() {
            self.mark_up(from);
        }
        if receiver.is_node() && matches!(packet.kind(), PacketKind::Connect | PacketKind::Data) {
            let lines = self.workload.history.lines;
            self.guests[from].client.contacts.ask(to, lines);
        }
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
                    |milestone| matches!(milestone, Milestone::Sends(awaited) if awaited.covers(Naming::Packets, kind)),
                );
                if kind.starts_with("reply") {
                    commits::follow_reply(&mut self.world, &self.cluster, from);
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

    pub(super) fn deliver_packet(&mut self, delivery: &Delivery) {
        let Delivery {
            link: (from, to),
            ref segment,
            number,
        } = *delivery;
        let (now_us, kind) = (self.world.now_us, segment.kind);
        let (sender, receiver) = (self.guests[from].role, self.guests[to].role);
        let side = |id| side_of(&self.world, &self.guests[id], self.adapters.as_ref());
        let sides = (side(from), side(to));
        let is_cut = self.world.net.is_cut(sides.0, sides.1);
        match (sender, receiver) {
            _ if segment.packet.kind() == PacketKind::Ack => {}
            _ if is_cut && !(sender.is_node() && receiver.is_node()) => {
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
                    self.leader_signs.traffic.note_delivery(from, to, len);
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
                    |milestone| matches!(milestone, Milestone::Receives(awaited) if awaited.covers(Naming::Packets, kind)),
                );
            }
            _ => {
                let lines = self.workload.history.lines;
                self.guests[to].client.heard_at_line = lines;
                if sender.is_node() && segment.packet.kind() == PacketKind::Data {
                    self.guests[to].client.contacts.hear(from, lines);
                }
            }
        }
        if !is_cut {
            self.guests[from].has_reached_another |= segment.packet.kind() == PacketKind::Data;
            self.guests[to].receive(now_us, &segment.packet, kind);
            self.schedule_guest(to);
        }
    }
}
