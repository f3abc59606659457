//! Decodes where a held call connects or sends to.

use std::ffi::OsStr;
use std::mem::offset_of;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use crate::{Call, Caller};

#[derive(Debug, PartialEq)]
pub enum Address {
    Ip(SocketAddr),
    /// A Unix socket, as the call names it.
    Path(PathBuf),
    /// A Unix socket in the abstract namespace, with `@` for each zero byte, as in `/proc/net/unix`.
    Abstract(String),
    Netlink,
    Other {
        family: u16,
    },
    /// The caller's memory can't be read.
    Hidden,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Protocol {
    Tcp,
    Udp,
    UnixStream,
    Other,
}

impl Protocol {
    pub fn of(caller: &Caller, socket: u64) -> Protocol {
        let mut name = [0_u8; 32];
        let socket = caller.descriptor(socket);
        let len = rustix::fs::getxattr(socket, "system.sockprotoname", &mut name[..]);
        match &name[..len.unwrap_or(0)] {
            b"TCP\0" | b"TCPv6\0" | b"MPTCP\0" | b"MPTCPv6\0" => Protocol::Tcp,
            b"UDP\0" | b"UDPv6\0" => Protocol::Udp,
            b"UNIX-STREAM\0" => Protocol::UnixStream,
            _ => Protocol::Other,
        }
    }

    pub fn is_stream(self) -> bool {
        matches!(self, Protocol::Tcp | Protocol::UnixStream)
    }
}

impl Address {
    /// `None` if there is no address, or the kernel is going to reject it.
    pub fn read(caller: &Caller, at: u64, len: u64) -> Option<Address> {
        let len = (len as u32 as usize).min(size_of::<libc::sockaddr_storage>());
        if at == 0 || len == 0 {
            return None;
        }
        let mut bytes = vec![0; len];
        match caller.read(at, &mut bytes) {
            Some(()) => Address::parse(&bytes),
            None => hidden(caller),
        }
    }

    fn parse(bytes: &[u8]) -> Option<Address> {
        let (family, rest) = bytes.split_first_chunk()?;
        let family = u16::from_ne_bytes(*family);
        let with_port = |ip: IpAddr| {
            let port = u16::from_be_bytes(*rest.first_chunk()?);
            Some(Address::Ip(SocketAddr::new(ip.to_canonical(), port)))
        };
        match i32::from(family) {
            libc::AF_INET => {
                let ip = bytes.get(offset_of!(libc::sockaddr_in, sin_addr)..)?;
                with_port(IpAddr::from(*ip.first_chunk::<4>()?))
            }
            libc::AF_INET6 => {
                let ip = bytes.get(offset_of!(libc::sockaddr_in6, sin6_addr)..)?;
                with_port(IpAddr::from(*ip.first_chunk::<16>()?))
            }
            libc::AF_UNIX if *rest.first()? == 0 => {
                let name = String::from_utf8_lossy(rest).replace('\0', "@");
                Some(Address::Abstract(name))
            }
            libc::AF_UNIX => {
                let path = rest.split(|byte| *byte == 0).next()?;
                Some(Address::Path(OsStr::from_bytes(path).into()))
            }
            libc::AF_NETLINK => Some(Address::Netlink),
            _ => Some(Address::Other { family }),
        }
    }
}

/// The addresses that a call names. Data for a connected socket has none.
pub fn destinations(caller: &Caller, call: Call) -> Vec<Address> {
    // A `struct msghdr` begins with the address and its length.
    let of_message = |at: u64| match caller.words(at, 2) {
        Some(words) => Address::read(caller, words[0], words[1]),
        None => hidden(caller),
    };
    match (call.number, call.args) {
        (libc::SYS_connect, [_, at, len, ..]) | (libc::SYS_sendto, [.., at, len]) => {
            Vec::from_iter(Address::read(caller, at, len))
        }
        (libc::SYS_sendmsg, [_, message, ..]) => Vec::from_iter(of_message(message)),
        (libc::SYS_sendmmsg, [_, messages, count, ..]) => {
            let indices = 0..u64::from((count as u32).min(libc::UIO_MAXIOV as u32));
            let offsets = indices.map(|index| index * size_of::<libc::mmsghdr>() as u64);
            let all = offsets.filter_map(|offset| of_message(messages.wrapping_add(offset)));
            let mut all = Vec::from_iter(all);
            all.dedup();
            all
        }
        _ => Vec::new(),
    }
}

/// Whether a send connects too, with TCP Fast Open. Otherwise a stream ignores the address.
pub fn opens_connection(call: Call) -> bool {
    let flags = match call.number {
        libc::SYS_sendmsg => call.args[2],
        _ => call.args[3],
    };
    flags as i32 & libc::MSG_FASTOPEN != 0
}

/// For memory that could not be read.
fn hidden(caller: &Caller) -> Option<Address> {
    caller.is_hidden.get().then_some(Address::Hidden)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(family: i32, rest: &[u8]) -> Option<Address> {
        Address::parse(&[&(family as u16).to_ne_bytes(), rest].concat())
    }

    #[test]
    fn each_family_is_decoded() {
        let ip = |text: &str| Some(Address::Ip(text.parse().unwrap()));
        assert_eq!(
            parse(libc::AF_INET, &[1, 2, 192, 0, 2, 7]),
            ip("192.0.2.7:258")
        );
        let v6 = |text: &str| {
            let octets = text.parse::<std::net::Ipv6Addr>().unwrap().octets();
            parse(
                libc::AF_INET6,
                &[&[0, 80, 0, 0, 0, 0], &octets[..]].concat(),
            )
        };
        assert_eq!(v6("2001:db8::1"), ip("[2001:db8::1]:80"));
        assert_eq!(v6("::ffff:192.0.2.7"), ip("192.0.2.7:80"));
        assert_eq!(
            parse(libc::AF_UNIX, b"a/b\0c"),
            Some(Address::Path("a/b".into()))
        );
        assert_eq!(
            parse(libc::AF_UNIX, b"\0a\0"),
            Some(Address::Abstract("@a@".into()))
        );
        assert_eq!(parse(libc::AF_NETLINK, &[0; 10]), Some(Address::Netlink));
        assert_eq!(
            parse(libc::AF_VSOCK, &[0; 14]),
            Some(Address::Other { family: 40 })
        );
        for family in [libc::AF_INET, libc::AF_INET6, libc::AF_UNIX] {
            assert_eq!(parse(family, &[]), None);
        }
    }
}
