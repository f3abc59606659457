//! Socket options.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use libc::{SOL_IP, SOL_IPV6, SOL_SOCKET, SOL_TCP};
use rustix::io::{Errno, Result};

use super::address::{Address, LOOPBACK_V6};
use super::socket::{Link, Socket};
use super::{Credentials, DONE, IN, Reply, require, when};
use crate::memory::{Memory, SECOND_NS, time_words};

const BUFFER_BYTES: i32 = 212_992;
const NO_CREDENTIALS: Credentials = [0, u32::MAX, u32::MAX];

enum Values {
    Flag,
    Range(RangeInclusive<i32>),
    /// Linux doubles the value, and raises the result to this minimum.
    BufferSize {
        min: i32,
    },
    SegmentSize,
}

/// The default and the values of an option that is one `int`.
fn describe(level: i32, name: i32) -> Option<(i32, Values)> {
    Some(match (level, name) {
        (SOL_SOCKET, libc::SO_REUSEADDR | libc::SO_REUSEPORT | libc::SO_KEEPALIVE) => {
            (0, Values::Flag)
        }
        (SOL_TCP, libc::TCP_KEEPIDLE) => (7200, Values::Range(1..=32767)),
        (SOL_TCP, libc::TCP_KEEPINTVL) => (75, Values::Range(1..=32767)),
        (SOL_TCP, libc::TCP_KEEPCNT) => (9, Values::Range(1..=127)),
        (SOL_TCP, libc::TCP_SYNCNT) => (6, Values::Range(1..=127)),
        (SOL_TCP, libc::TCP_USER_TIMEOUT) => (0, Values::Range(0..=i32::MAX)),
        (SOL_SOCKET, libc::SO_SNDBUF) => (BUFFER_BYTES, Values::BufferSize { min: 4608 }),
        (SOL_SOCKET, libc::SO_RCVBUF) => (BUFFER_BYTES, Values::BufferSize { min: 2304 }),
        (SOL_IP, libc::IP_PKTINFO | libc::IP_RECVTOS | libc::IP_RECVTTL) => (0, Values::Flag),
        (SOL_IPV6, libc::IPV6_V6ONLY) => (0, Values::Flag),
        // The others change only the timing of packets, or concern what this network never has, such
        // as ICMP. They can be read back.
        (SOL_SOCKET, libc::SO_BROADCAST | libc::SO_OOBINLINE)
        | (SOL_TCP, libc::TCP_NODELAY | libc::TCP_CORK)
        | (SOL_IP, libc::IP_BIND_ADDRESS_NO_PORT | libc::IP_RECVERR) => (0, Values::Flag),
        (SOL_IPV6, libc::IPV6_RECVERR) => (0, Values::Flag),
        (SOL_IPV6, libc::IPV6_TCLASS) => (0, Values::Range(-1..=255)),
        (SOL_IPV6, libc::IPV6_MULTICAST_HOPS) => (1, Values::Range(-1..=255)),
        (SOL_IPV6, libc::IPV6_UNICAST_HOPS) => (64, Values::Range(-1..=255)),
        (SOL_TCP, libc::TCP_QUICKACK) => (1, Values::Flag),
        (SOL_SOCKET, libc::SO_PRIORITY)
        | (SOL_TCP, libc::TCP_DEFER_ACCEPT | libc::TCP_FASTOPEN | libc::TCP_NOTSENT_LOWAT)
        | (SOL_IP, libc::IP_TOS) => (0, Values::Range(i32::MIN..=i32::MAX)),
        (SOL_TCP, libc::TCP_MAXSEG) => (1460, Values::SegmentSize),
        (SOL_IP, libc::IP_TTL) => (64, Values::Range(1..=255)),
        _ => return None,
    })
}

fn unknown(level: i32, name: i32) -> Result<Reply> {
    // Libraries try these for speed, and do without.
    let is_probe = matches!(
        (level, name),
        (SOL_TCP, libc::TCP_INQ | libc::TCP_FASTOPEN_CONNECT)
            | (SOL_SOCKET, libc::SO_INCOMING_NAPI_ID)
            | (SOL_IPV6, libc::IPV6_MULTICAST_ALL)
    );
    require(!is_probe, Errno::NOPROTOOPT)?;
    super::refuse(
        &format!("socket option {name} of level {level}"),
        Errno::NOPROTOOPT,
    )
}

/// What an accepted socket inherits from its listener.
#[derive(Default, Clone)]
pub struct Options {
    pub is_ipv6: bool,
    numbers: BTreeMap<(i32, i32), i32>,
    timeouts_ns: BTreeMap<i32, u64>,
    linger: [i32; 2],
}

impl Options {
    fn number(&self, level: i32, name: i32) -> Option<i32> {
        let set = self.numbers.get(&(level, name)).copied();
        set.or_else(|| Some(describe(level, name)?.0))
    }

    pub fn has(&self, name: i32) -> bool {
        self.number(SOL_SOCKET, name) == Some(1)
    }

    pub fn has_ip(&self, name: i32) -> bool {
        self.number(SOL_IP, name) == Some(1)
    }

    /// Whether the socket is for the version of IP that the address has.
    pub fn speaks(&self, ip: Ipv4Addr) -> bool {
        if ip == LOOPBACK_V6 {
            self.is_ipv6
        } else {
            self.number(SOL_IPV6, libc::IPV6_V6ONLY) != Some(1)
        }
    }

    pub fn tcp(&self, name: i32) -> u64 {
        self.number(SOL_TCP, name).expect("the option is described") as u64
    }

    /// The size of a buffer, if the program has set it.
    pub fn buffer_bytes(&self, name: i32) -> Option<usize> {
        let bytes = self.numbers.get(&(SOL_SOCKET, name))?;
        Some(*bytes as usize)
    }

    pub fn timeout_ns(&self, direction: u32) -> Option<u64> {
        let name = if direction == IN {
            libc::SO_RCVTIMEO
        } else {
            libc::SO_SNDTIMEO
        };
        self.timeouts_ns.get(&name).copied()
    }

    pub fn resets_on_close(&self) -> bool {
        self.linger == [1, 0]
    }
}

impl Socket {
    pub fn set_option(&mut self, args: [u64; 6], memory: Memory) -> Result<Reply> {
        let ([_, level, name, _, len, _], at) = (args.map(|arg| arg as i32), args[3]);
        self.check_level(level)?;
        let has_port = matches!(self.link, Link::Tcp(_))
            || matches!(self.local, Address::Inet(local) if local.port() != 0);
        let options = &mut self.options;
        match (level, name) {
            (SOL_IPV6, libc::IPV6_V6ONLY) if has_port => return Err(Errno::INVAL),
            (SOL_SOCKET, libc::SO_LINGER) => {
                require(len >= 8, Errno::INVAL)?;
                let [is_on, seconds]: [i32; 2] = memory.get(at)?;
                options.linger = [(is_on != 0).into(), seconds];
            }
            (SOL_SOCKET, libc::SO_RCVTIMEO | libc::SO_SNDTIMEO) => {
                require(len >= 16, Errno::INVAL)?;
                let [seconds, us]: [u64; 2] = memory.get(at)?;
                require(us < 1_000_000, Errno::DOM)?;
                match seconds.saturating_mul(SECOND_NS).saturating_add(us * 1000) {
                    0 => options.timeouts_ns.remove(&name),
                    ns => options
                        .timeouts_ns
                        .insert(name, when(seconds.cast_signed() >= 0, ns)),
                };
            }
            _ => {
                let Some((_, values)) = describe(level, name) else {
                    return unknown(level, name);
                };
                require(len >= 4, Errno::INVAL)?;
                let value: i32 = memory.get(at)?;
                let value = match values {
                    Values::Flag => (value != 0).into(),
                    Values::Range(range) if range.contains(&value) => value,
                    Values::SegmentSize if matches!(value, 0 | 88..=32767) => value,
                    Values::Range(_) | Values::SegmentSize => return Err(Errno::INVAL),
                    Values::BufferSize { min } => {
                        let wanted = if value < 0 { BUFFER_BYTES } else { value };
                        (2 * wanted.min(BUFFER_BYTES)).max(min)
                    }
                };
                options.numbers.insert((level, name), value);
            }
        }
        DONE
    }

    pub fn get_option(&mut self, args: [u64; 6], memory: Memory) -> Result<Reply> {
        let [_, level, name, at, len_at, _] = args;
        let (level, name, family) = (level as i32, name as i32, self.family());
        let is_inet = matches!(self.local, Address::Inet(_));
        self.check_level(level)?;
        let room = usize::try_from(memory.get::<i32>(len_at)?).or(Err(Errno::INVAL))?;
        let int = |value: i32| value.to_ne_bytes().to_vec();
        let mut bytes = match (level, name) {
            (SOL_SOCKET, libc::SO_ERROR) => int(self.take_error().map_or(0, Errno::raw_os_error)),
            (SOL_SOCKET, libc::SO_PEERCRED) => {
                let credentials = match &self.link {
                    Link::Unix(end) => &end.peer_credentials,
                    Link::Listener(listener) if !is_inet => &listener.credentials,
                    _ => &NO_CREDENTIALS,
                };
                bytemuck::bytes_of(credentials).to_vec()
            }
            (SOL_SOCKET, libc::SO_PROTOCOL) if self.style == libc::SOCK_DGRAM => {
                int(when(is_inet, libc::SOL_UDP))
            }
            (SOL_SOCKET, libc::SO_TYPE) => int(self.style),
            (SOL_SOCKET, libc::SO_DOMAIN) => int(family),
            (SOL_SOCKET, libc::SO_PROTOCOL) => int(when(is_inet, SOL_TCP)),
            (SOL_SOCKET, libc::SO_ACCEPTCONN) => int(matches!(self.link, Link::Listener(_)).into()),
            (SOL_SOCKET, libc::SO_LINGER) => bytemuck::bytes_of(&self.options.linger).to_vec(),
            (SOL_SOCKET, libc::SO_RCVTIMEO | libc::SO_SNDTIMEO) => {
                let ns = self.options.timeouts_ns.get(&name).unwrap_or(&0);
                bytemuck::bytes_of(&time_words(*ns, 1000)).to_vec()
            }
            _ if let Some(value) = self.options.number(level, name) => int(value),
            _ => return unknown(level, name),
        };
        bytes.truncate(room);
        memory.write(at, &bytes)?;
        memory.put(len_at, bytes.len() as u32).and(DONE)
    }

    fn check_level(&self, level: i32) -> Result<()> {
        require(
            level == SOL_SOCKET || matches!(self.local, Address::Inet(_)),
            Errno::OPNOTSUPP,
        )?;
        require(level != SOL_IPV6 || self.options.is_ipv6, Errno::NOPROTOOPT)
    }
}
