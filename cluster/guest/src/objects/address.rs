//! Socket addresses in a program's memory.
//!
//! The network has only IPv4. As in a container, a socket of IPv6 reaches `::1` and the mapped addresses
//! of IPv4, so each of its addresses is kept in the form of IPv4.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

use rustix::io::{Errno, Result};

use super::require;
use crate::memory::Memory;

pub const UNBOUND: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0);
/// Stands for `::1`. It is no address of IPv4.
pub const LOOPBACK_V6: Ipv4Addr = Ipv4Addr::new(0, 0, 0, 1);
/// Stands for the addresses of IPv6 that no machine has.
const UNREACHABLE_V6: Ipv4Addr = Ipv4Addr::new(0, 0, 0, 2);
/// A `sockaddr_in6` may lack its last field.
const V6_BYTES_MIN: usize = 24;

#[derive(Clone, PartialEq)]
pub enum Address {
    Inet(SocketAddrV4),
    /// Empty without a name. A path ends with a zero byte, and an abstract name begins with one.
    Unix(Vec<u8>),
    /// The kernel and all programs have the port 0.
    Netlink,
}

/// Which end of a socket an address names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    Local,
    Remote,
}

pub fn is_loopback(ip: Ipv4Addr) -> bool {
    ip.is_loopback() || ip == LOOPBACK_V6
}

/// The address as a socket of IPv6 shows it.
pub fn as_v6(ip: Ipv4Addr) -> Ipv6Addr {
    match ip {
        Ipv4Addr::UNSPECIFIED => Ipv6Addr::UNSPECIFIED,
        LOOPBACK_V6 => Ipv6Addr::LOCALHOST,
        _ => ip.to_ipv6_mapped(),
    }
}

fn from_v6(ip: Ipv6Addr, end: End) -> Ipv4Addr {
    match ip {
        Ipv6Addr::UNSPECIFIED if end == End::Local => Ipv4Addr::UNSPECIFIED,
        Ipv6Addr::UNSPECIFIED | Ipv6Addr::LOCALHOST => LOOPBACK_V6,
        _ => ip.to_ipv4_mapped().unwrap_or(UNREACHABLE_V6),
    }
}

impl Address {
    pub fn read(memory: Memory, family: i32, end: End, at: u64, len: u32) -> Result<Address> {
        let mut storage = [0; size_of::<libc::sockaddr_storage>()];
        let bytes = storage.get_mut(..len as usize).ok_or(Errno::INVAL)?;
        memory.read(at, bytes)?;
        let has = |family: i32| bytes.starts_with(&(family as u16).to_ne_bytes());
        let with_port = |ip| SocketAddrV4::new(ip, u16::from_be_bytes([bytes[2], bytes[3]]));
        match family {
            libc::AF_NETLINK => Ok(Address::Netlink),
            libc::AF_INET6 if end == End::Local || !has(libc::AF_INET) => {
                require(bytes.len() >= V6_BYTES_MIN, Errno::INVAL)?;
                require(has(family), Errno::AFNOSUPPORT)?;
                let octets: [u8; 16] = bytemuck::pod_read_unaligned(&bytes[8..V6_BYTES_MIN]);
                Ok(Address::Inet(with_port(from_v6(octets.into(), end))))
            }
            libc::AF_INET | libc::AF_INET6 => {
                require(bytes.len() >= size_of::<libc::sockaddr_in>(), Errno::INVAL)?;
                require(has(libc::AF_INET), Errno::AFNOSUPPORT)?;
                let ip = Ipv4Addr::new(bytes[4], bytes[5], bytes[6], bytes[7]);
                Ok(Address::Inet(with_port(ip)))
            }
            _ => {
                let fits = bytes.len() <= size_of::<libc::sockaddr_un>();
                require(has(family) && fits, Errno::INVAL)?;
                Ok(Address::Unix(match &bytes[2..] {
                    name @ ([] | [0, ..]) => name.to_vec(),
                    path => path
                        .iter()
                        .copied()
                        .take_while(|byte| *byte != 0)
                        .chain([0])
                        .collect(),
                }))
            }
        }
    }

    /// Writes as much as fits into the length at `len_at`, and then the full length.
    pub fn write(&self, memory: Memory, family: i32, at: u64, len_at: u64) -> Result<()> {
        let rest = match self {
            Address::Inet(it) if family == libc::AF_INET6 => {
                let (port, ip) = (it.port().to_be_bytes(), as_v6(*it.ip()).octets());
                [&port[..], &[0; 4], &ip, &[0; 4]].concat()
            }
            Address::Inet(it) => {
                [&it.port().to_be_bytes()[..], &it.ip().octets(), &[0; 8]].concat()
            }
            Address::Unix(name) => name.clone(),
            Address::Netlink => vec![0; 10],
        };
        let bytes = [&(family as u16).to_ne_bytes()[..], &rest].concat();
        let room = usize::try_from(memory.get::<i32>(len_at)?).or(Err(Errno::INVAL))?;
        memory.write(at, &bytes[..room.min(bytes.len())])?;
        memory.put(len_at, bytes.len() as u32)
    }
}
