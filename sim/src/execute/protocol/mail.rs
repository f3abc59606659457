//! Carries messages between members. `send` asks the network (`world/net.rs`) for a message's
//! *fate* (whether and when it arrives) and queues it. The event loop then calls `deliver`.

use afterimage_host::NodeId;

use super::connections::Arrival;
use super::process::Command;
use super::{Hooks, ProtocolEvent, ProtocolRun};
use crate::check::available::Condition;
use crate::execute::world::{self, Link, Members};
use crate::model::member::erased::AnyMessage;
use crate::model::member::{Claim, Connection, Input, Output, Sent};
use crate::model::plan::timeout_us;
use crate::model::run::Safeguard;
use crate::model::trace::TraceEvent;
use crate::model::walkthrough::events::About;

/// Why a message is lost that has no connection, or whose connection broke.
pub(super) const DISCONNECTED: &str = "disconnected";

/// A message on its way.
#[derive(Debug)]
pub struct Mail<N> {
    pub from: NodeId,
    pub to: NodeId,
    pub message: AnyMessage,
    /// Identifies the message in the trace. A duplicate has the same number.
    pub number: u64,
    /// The sender's incarnation: how often it had booted.
    from_incarnation: u64,
    /// The receiver's incarnation, as far as the sender knew it.
    to_incarnation: Option<u64>,
    /// See [`Hooks::Note`].
    note: N,
}

impl<N> Mail<N> {
    pub fn kind(&self) -> &'static str {
        self.message.kind()
    }
}

impl<H: Hooks> ProtocolRun<H> {
    pub fn send(&mut self, from: NodeId, to: NodeId, message: AnyMessage) {
        let kind = message.kind();
        let sent = Sent {
            from,
            to,
            message: message.clone(),
            claim: self.claim(from, to, &message),
        };
        let number = self.world.recorder.next_message_number();
        H::sends(self, from, &message);
        self.world.recorder.annotate(About::Message(number));
        self.record(Some(from), TraceEvent::Sent(sent));
        // Also drawn if the link is cut, so that a cut does not change the fates of later messages.
        let mut fate = self
            .world
            .net
            .send(self.world.now_us, (from, to), message.bytes());
        let is_cut = self.world.net.is_cut(from, to);
        let is_lost = is_cut || self.world.net.loses(from, to, kind);
        if self.protocol.ordered {
            fate = self
                .connections
                .fate(&mut self.world, (from, to), fate, is_lost);
        }
        if is_lost {
            let why = if is_cut { "partition" } else { "loss" };
            world::record_drop(self, number, (from, to), kind, why);
            return;
        }
        if let Some(why) = fate.dropped {
            world::record_drop(self, number, (from, to), kind, why);
        }
        // Random faults delay the members through no fault of theirs, unlike an overloaded link.
        let is_unlucky = fate.reordered
            || fate
                .dropped
                .is_some_and(|why| why != "queue" && why != DISCONNECTED);
        if is_unlucky && !kind.starts_with("heartbeat") {
            let us = fate.delay_us.unwrap_or(timeout_us(&self.world.plan));
            for node in [from, to] {
                self.report_condition(Condition::Waits { node, us });
            }
        }
        self.world.count_random_faults(&fate);
        // A connection delivers each message once.
        self.world
            .hold((from, to), kind, !self.protocol.ordered, &mut fate);
        let Some(delay) = fate.delay_us else {
            return; // dropped
        };
        let note = H::note_for(self, (from, to), delay);
        let sender = self.world.machine(from);
        let from_incarnation = sender.member.incarnation;
        let to_incarnation = sender.member.known_incarnations.get(&to).copied();
        for delay in [Some(delay), fate.duplicate_us].into_iter().flatten() {
            let mail = Mail {
                from,
                to,
                message: message.clone(),
                number,
                from_incarnation,
                to_incarnation,
                note,
            };
            if self.protocol.ordered {
                self.connections.send_in_order(&mut self.world, delay, mail);
            } else {
                self.world.queue_in(delay, ProtocolEvent::Deliver(mail));
            }
        }
    }

    /// Hands a member what is due on one of its connections.
    pub(super) fn receive(&mut self, link @ (from, to): Link) {
        match self.connections.receive(&mut self.world, link) {
            Arrival::Nothing => {}
            Arrival::LostMail(mail) => self.drop_disconnected(&mail),
            Arrival::Mail { mail, connection } => {
                if !self.deliver(mail) {
                    self.connections.cut_off(&mut self.world, link, connection);
                }
            }
            Arrival::Notice { change, connection } => {
                let kind = match change {
                    Connection::Opened => "(connected)",
                    Connection::Broken => "(disconnected)",
                };
                let claim = Claim::Nothing;
                self.record(Some(to), TraceEvent::Delivered { from, kind, claim });
                let mut outcome = self.call(to, Command::Connection(from, change));
                // Outputs of earlier calls may still wait for the disk, and must not get into it.
                let uses = Output::Uses {
                    to: from,
                    connection,
                };
                outcome.outputs.insert(0, uses);
                self.after_call(to, outcome, None);
            }
        }
    }

    fn drop_disconnected(&mut self, mail: &Mail<H::Note>) {
        world::record_drop(
            self,
            mail.number,
            (mail.from, mail.to),
            mail.message.kind(),
            DISCONNECTED,
        );
    }

    /// Returns whether the message arrived.
    pub(super) fn deliver(&mut self, mail: Mail<H::Note>) -> bool {
        let (from, to, message) = (mail.from, mail.to, mail.message);
        let kind = message.kind();
        let incarnation = self.world.machine(to).member.incarnation;
        // The receiver has restarted since the sender last heard from it. A campaign retries a
        // failure without such messages (`NoOldAnswers`), to see whether they are its cause.
        let is_stale = mail
            .to_incarnation
            .is_some_and(|known| known != incarnation);
        let why = if self.world.net.is_cut(from, to) {
            Some("partition")
        } else if !self.world.machine(to).is_up() {
            Some("down")
        } else if is_stale && self.world.options.safeguard == Some(Safeguard::NoOldAnswers) {
            Some("old")
        } else {
            None
        };
        if let Some(why) = why {
            world::record_drop(self, mail.number, (from, to), kind, why);
            return false;
        }
        self.world
            .machine(to)
            .member
            .known_incarnations
            .insert(from, mail.from_incarnation);
        let claim = self.claim(from, to, &message);
        let claim = H::delivers(self, (from, to), (mail.note, mail.number), &message, claim);
        self.world.recorder.annotate(About::Message(mail.number));
        self.record(Some(to), TraceEvent::Delivered { from, kind, claim });
        self.handle(to, Input::Message { from, message });
        true
    }

    /// What a message asserts about its sender, for the Raft checkers. They can verify that only if
    /// the sender exposes its log to them.
    fn claim(&self, from: NodeId, to: NodeId, message: &AnyMessage) -> Claim {
        if self.world.machines[from.0 as usize - 1].member.shows_log {
            message.claim(from, to)
        } else {
            Claim::Nothing
        }
    }
}
