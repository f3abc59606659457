//! The connections in TIME-WAIT. They answer no packet, and only keep others from their port.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddrV4;

use super::options::Options;
use crate::memory::SECOND_NS;

const TIME_WAIT_NS: u64 = 60 * SECOND_NS;
/// Each of these lets a socket share the port, if the ended connection had it too.
const SHARING: [i32; 2] = [libc::SO_REUSEADDR, libc::SO_REUSEPORT];

pub struct TimeWait {
    pub local: SocketAddrV4,
    pub remote: SocketAddrV4,
    pub is_ipv6: bool,
    sharing: [bool; 2],
    until_ns: u64,
}

/// By local port, and then from the oldest to the newest.
#[derive(Default)]
pub struct TimeWaits(BTreeMap<u16, VecDeque<TimeWait>>);

impl TimeWaits {
    pub fn add(&mut self, [local, remote]: [SocketAddrV4; 2], options: &Options, now_ns: u64) {
        let waits = self.0.entry(local.port()).or_default();
        waits.drain(..waits.partition_point(|wait| wait.until_ns <= now_ns));
        waits.push_back(TimeWait {
            local,
            remote,
            is_ipv6: options.is_ipv6,
            sharing: SHARING.map(|name| options.has(name)),
            until_ns: now_ns + TIME_WAIT_NS,
        });
    }

    pub fn all(&self, now_ns: u64) -> impl Iterator<Item = &TimeWait> {
        let waits = self.0.values().flatten();
        waits.filter(move |wait| wait.until_ns > now_ns)
    }

    /// Whether a socket with these options can't be bound to the address.
    pub fn holds(&self, address: SocketAddrV4, options: &Options, now_ns: u64) -> bool {
        let mut waits = self.0.get(&address.port()).into_iter().flatten();
        waits.any(|wait| {
            let overlaps = address.ip().is_unspecified() && options.speaks(*wait.local.ip())
                || address == wait.local;
            let mut sharing = SHARING.into_iter().zip(wait.sharing);
            let shares = sharing.any(|(name, had_it)| had_it && options.has(name));
            wait.until_ns > now_ns && overlaps && !shares
        })
    }
}
