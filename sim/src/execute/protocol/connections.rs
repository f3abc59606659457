//! Connections, for members that are `Member::ORDERED`. Each end receives `Opened`, a prefix of
//! what the other sent, and `Broken`. Whatever would lose a message breaks the connection instead.

use std::collections::{BTreeMap, VecDeque};

use afterimage_host::NodeId;

use super::mail::Mail;
use super::process::Command;
use super::{Hooks, ProtocolEvent, ProtocolRun};
use crate::execute::world::{Link, Members};
use crate::model::member::{Claim, Connection, Output};
use crate::model::trace::TraceEvent;
use crate::rng::hash;

/// How often members without a connection try to get one.
const CONNECT_US: u64 = 20_000;
/// The longest time until an end learns of a break.
const NOTICE_US_MAX: u64 = 50_000;

pub(super) type Streams<N> = BTreeMap<Link, Stream<N>>;

/// One direction of the connections between two members. They are numbered from 1.
#[derive(Default)]
pub(super) struct Stream<N> {
    latest: u64,
    is_open: bool,
    /// The connection that the sender believes it has.
    used: Option<u64>,
    /// Nothing more arrives of the connections up to this one.
    cut_off: u64,
    /// What is on its way. An event only says that the first one is due: the world's queue reorders
    /// the events that a busy machine delays.
    in_flight: VecDeque<Segment<N>>,
    last_arrival_us: u64,
}

struct Segment<N> {
    connection: u64,
    /// That of the receiver. A later process gets nothing of this connection.
    incarnation: u64,
    content: Content<N>,
}

enum Content<N> {
    Mail(Mail<N>),
    Notice(Connection),
}

impl<H: Hooks> ProtocolRun<H> {
    /// Connects the members that are up and can reach each other.
    pub(super) fn connect(&mut self) {
        let up = self.world.machines.iter().filter(|machine| machine.is_up());
        let up: Vec<NodeId> = up.map(|machine| machine.id).collect();
        for link @ (a, b) in up.iter().flat_map(|a| up.iter().map(|b| (*a, *b))) {
            if a == b
                || self.stream(link).is_open
                || self.world.net.is_cut(a, b)
                || self.world.net.is_cut(b, a)
            {
                continue;
            }
            let stream = self.stream(link);
            (stream.latest, stream.is_open) = (stream.latest + 1, true);
            let latency_us = self.world.net.latency_us_max(link);
            self.transmit(link, latency_us, Content::Notice(Connection::Opened));
        }
        self.world.queue_in(CONNECT_US, ProtocolEvent::Connect);
    }

    /// Whether what the sender sends now goes into a connection that is open.
    pub(super) fn is_connected(&mut self, link: Link) -> bool {
        let stream = self.stream(link);
        stream.is_open && stream.used == Some(stream.latest)
    }

    pub(super) fn use_connection(&mut self, link: Link, connection: u64) {
        self.stream(link).used = Some(connection);
    }

    pub(super) fn send_in_order(&mut self, delay_us: u64, mail: Mail<H::Note>) {
        self.transmit((mail.from, mail.to), delay_us, Content::Mail(mail));
    }

    pub(super) fn disconnect(&mut self, (a, b): Link) {
        for link @ (from, to) in [(a, b), (b, a)] {
            let seed = self.world.plan.seed;
            let stream = self.stream(link);
            if !std::mem::take(&mut stream.is_open) {
                continue;
            }
            let draw = |nth| hash(&[seed, from.0, to.0, stream.latest, nth]);
            let notice_us = draw(0) % NOTICE_US_MAX;
            // A reset discards what is on its way, and an orderly close does not.
            if draw(1).is_multiple_of(2) {
                stream.cut_off = stream.latest;
            }
            self.transmit(link, notice_us, Content::Notice(Connection::Broken));
        }
    }

    pub(super) fn receive(&mut self, link @ (from, to): Link) {
        let stream = self.stream(link);
        let segment = stream.in_flight.pop_front().expect("one for each event");
        let connection = segment.connection;
        let is_cut_off = from != to && connection <= stream.cut_off;
        let receiver = self.world.machine(to);
        let is_gone = !receiver.is_up() || receiver.member.incarnation != segment.incarnation;
        match segment.content {
            Content::Mail(mail) if is_gone || is_cut_off => self.drop_disconnected(&mail),
            Content::Mail(mail) => {
                if !self.deliver(mail) {
                    self.stream(link).cut_off = connection;
                    if self.stream(link).latest == connection {
                        self.disconnect(link);
                    }
                }
            }
            Content::Notice(_) if is_gone => {}
            Content::Notice(change) => {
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

    fn transmit(&mut self, link: Link, delay_us: u64, content: Content<H::Note>) {
        let (due_us, incarnation) = (
            self.world.now_us + delay_us,
            self.world.machine(link.1).member.incarnation,
        );
        let stream = self.stream(link);
        stream.in_flight.push_back(Segment {
            connection: stream.latest,
            incarnation,
            content,
        });
        let due_us = due_us.max(stream.last_arrival_us);
        stream.last_arrival_us = due_us;
        self.world
            .queue_in(due_us - self.world.now_us, ProtocolEvent::Receive(link));
    }

    /// What is sent next need no longer wait for a message that was held.
    pub(super) fn advance_last_arrival(&mut self, link: Link, sooner: impl Fn(u64) -> u64) {
        if let Some(stream) = self.streams.get_mut(&link) {
            stream.last_arrival_us = sooner(stream.last_arrival_us);
        }
    }

    fn stream(&mut self, link: Link) -> &mut Stream<H::Note> {
        self.streams.entry(link).or_default()
    }
}

#[cfg(test)]
mod tests;
