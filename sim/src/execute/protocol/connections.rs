//! Connections, for members that are `Member::ORDERED`. Each end receives `Opened`, a prefix of
//! what the other sent, and `Broken`. Whatever would lose a message breaks the connection instead.

use std::collections::{BTreeMap, VecDeque};

use afterimage_host::NodeId;

use super::mail::{DISCONNECTED, Mail};
use super::{ClusterWorld, Hooks, ProtocolEvent};
use crate::execute::world::{Fate, Link};
use crate::model::member::Connection;
use crate::rng::hash;

/// How often members without a connection try to get one.
const CONNECT_US: u64 = 20_000;
/// The longest time until an end learns of a break.
const NOTICE_US_MAX: u64 = 50_000;

#[derive(Default)]
pub(super) struct Connections<N> {
    streams: BTreeMap<Link, Stream<N>>,
}

/// What reaches one end of a connection.
pub(super) enum Arrival<N> {
    Mail {
        mail: Mail<N>,
        connection: u64,
    },
    /// Its connection has ended.
    LostMail(Mail<N>),
    Notice {
        change: Connection,
        connection: u64,
    },
    /// A notice for a process that has ended.
    Nothing,
}

/// One direction of the connections between two members. They are numbered from 1.
#[derive(Default)]
struct Stream<N> {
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

impl<N: Default> Connections<N> {
    /// Connects the members that are up and can reach each other.
    pub fn connect<H: Hooks<Note = N>>(&mut self, world: &mut ClusterWorld<H>) {
        let up = world.machines.iter().filter(|machine| machine.is_up());
        let up: Vec<NodeId> = up.map(|machine| machine.id).collect();
        for link @ (a, b) in up.iter().flat_map(|a| up.iter().map(|b| (*a, *b))) {
            if a == b
                || self.stream(link).is_open
                || world.net.is_cut(a, b)
                || world.net.is_cut(b, a)
            {
                continue;
            }
            let stream = self.stream(link);
            (stream.latest, stream.is_open) = (stream.latest + 1, true);
            let latency_us = world.net.latency_us_max(link);
            self.transmit(world, link, latency_us, Content::Notice(Connection::Opened));
        }
        world.queue_in(CONNECT_US, ProtocolEvent::Connect);
    }

    /// Breaks the connection if the message is lost. One that is held back delays those after it.
    pub fn fate<H: Hooks<Note = N>>(
        &mut self,
        world: &mut ClusterWorld<H>,
        link: Link,
        fate: Fate,
        is_lost: bool,
    ) -> Fate {
        let mut plain = Fate::default();
        if link.0 == link.1 {
            plain.delay_us = Some(super::calls::WAKE_US);
            return plain;
        }
        if !self.is_connected(link) {
            plain.dropped = Some(DISCONNECTED);
            return plain;
        }
        if is_lost || fate.dropped.is_some() {
            self.disconnect(world, link);
        }
        Fate {
            duplicate_us: None,
            ..fate
        }
    }

    /// Whether what the sender sends now goes into a connection that is open.
    fn is_connected(&mut self, link: Link) -> bool {
        let stream = self.stream(link);
        stream.is_open && stream.used == Some(stream.latest)
    }

    pub fn use_connection(&mut self, link: Link, connection: u64) {
        self.stream(link).used = Some(connection);
    }

    pub fn send_in_order<H: Hooks<Note = N>>(
        &mut self,
        world: &mut ClusterWorld<H>,
        delay_us: u64,
        mail: Mail<N>,
    ) {
        self.transmit(world, (mail.from, mail.to), delay_us, Content::Mail(mail));
    }

    pub fn disconnect<H: Hooks<Note = N>>(&mut self, world: &mut ClusterWorld<H>, (a, b): Link) {
        for link @ (from, to) in [(a, b), (b, a)] {
            let seed = world.plan.seed;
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
            self.transmit(world, link, notice_us, Content::Notice(Connection::Broken));
        }
    }

    /// Takes what is due on this link.
    pub fn receive<H: Hooks<Note = N>>(
        &mut self,
        world: &mut ClusterWorld<H>,
        link @ (from, to): Link,
    ) -> Arrival<N> {
        let stream = self.stream(link);
        let segment = stream.in_flight.pop_front().expect("one for each event");
        let connection = segment.connection;
        let is_cut_off = from != to && connection <= stream.cut_off;
        let receiver = world.machine(to);
        let is_gone = !receiver.is_up() || receiver.member.incarnation != segment.incarnation;
        match segment.content {
            Content::Mail(mail) if is_gone || is_cut_off => Arrival::LostMail(mail),
            Content::Mail(mail) => Arrival::Mail { mail, connection },
            Content::Notice(_) if is_gone => Arrival::Nothing,
            Content::Notice(change) => Arrival::Notice { change, connection },
        }
    }

    /// A message of this connection was not delivered, so no later one may be.
    pub fn cut_off<H: Hooks<Note = N>>(
        &mut self,
        world: &mut ClusterWorld<H>,
        link: Link,
        connection: u64,
    ) {
        let stream = self.stream(link);
        stream.cut_off = connection;
        if stream.latest == connection {
            self.disconnect(world, link);
        }
    }

    fn transmit<H: Hooks<Note = N>>(
        &mut self,
        world: &mut ClusterWorld<H>,
        link: Link,
        delay_us: u64,
        content: Content<N>,
    ) {
        let (due_us, incarnation) = (
            world.now_us + delay_us,
            world.machine(link.1).member.incarnation,
        );
        let stream = self.stream(link);
        stream.in_flight.push_back(Segment {
            connection: stream.latest,
            incarnation,
            content,
        });
        let due_us = due_us.max(stream.last_arrival_us);
        stream.last_arrival_us = due_us;
        world.queue_in(due_us - world.now_us, ProtocolEvent::Receive(link));
    }

    /// What is sent next need no longer wait for a message that was held.
    pub fn advance_last_arrival(&mut self, link: Link, sooner: impl Fn(u64) -> u64) {
        if let Some(stream) = self.streams.get_mut(&link) {
            stream.last_arrival_us = sooner(stream.last_arrival_us);
        }
    }

    fn stream(&mut self, link: Link) -> &mut Stream<N> {
        self.streams.entry(link).or_default()
    }
}

#[cfg(test)]
mod tests;
