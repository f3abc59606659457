//! Finds the sockets that would receive a connection or a datagram, in the tables of `/proc/net`.
//! A socket is given by its inode number.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::address::Protocol;
use super::sock_diag;
use crate::sys::interface_addresses;

const TABLES: &str = "/proc/thread-self/net";
/// The state of a listening socket in the table of TCP.
const LISTEN: &str = "0A";
/// The flags of a listening socket, and the type of a datagram socket, in the table of Unix sockets.
const ACCEPTS: &str = "00010000";
const DATAGRAM: &str = "0002";

pub struct Bound {
    pub address: SocketAddr,
    pub socket: u64,
}

/// `None` if the receiver is not on this machine, or can't be found out.
pub fn ip(to: SocketAddr, protocol: Protocol) -> Option<Vec<u64>> {
    let to = on_this_machine(to, || interface_addresses().unwrap_or_default())?;
    let all = match protocol {
        Protocol::Tcp => sock_diag::listeners(to.port()).or_else(|_| tables("tcp", protocol)),
        Protocol::Udp => tables("udp", protocol),
        Protocol::UnixStream | Protocol::Other => return None,
    };
    Some(closest(to, &all.ok()?))
}

/// The Unix sockets that take connections or datagrams, under a name that `matches`.
pub fn unix(matches: impl Fn(&str) -> bool) -> Vec<u64> {
    let table = fs::read(format!("{TABLES}/unix")).unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let all = table.lines().filter_map(unix_receiver);
    let matching = all.filter(|(name, _)| matches(name));
    matching.map(|(_, socket)| socket).collect()
}

/// The address as the kernel takes it, unless it leads to another machine.
fn on_this_machine(to: SocketAddr, interfaces: impl FnOnce() -> Vec<IpAddr>) -> Option<SocketAddr> {
    let ip = match to.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    (ip.is_loopback() || interfaces().contains(&ip)).then(|| SocketAddr::new(ip, to.port()))
}

/// The kernel prefers the exact address to a wildcard, and for IPv4 its own wildcard to IPv6's.
fn closest(to: SocketAddr, all: &[Bound]) -> Vec<u64> {
    let wildcard_v4 = to.is_ipv4().then_some(Ipv4Addr::UNSPECIFIED.into());
    let choices = [
        Some(to.ip()),
        wildcard_v4,
        Some(Ipv6Addr::UNSPECIFIED.into()),
    ];
    let mut choices = choices.into_iter().flatten().map(|ip| {
        let address = SocketAddr::new(ip, to.port());
        let there = all.iter().filter(|bound| bound.address == address);
        Vec::from_iter(there.map(|bound| bound.socket))
    });
    choices
        .find(|sockets| !sockets.is_empty())
        .unwrap_or_default()
}

fn tables(name: &str, protocol: Protocol) -> io::Result<Vec<Bound>> {
    let mut all = table(name, protocol)?;
    // This one is missing where IPv6 is turned off.
    all.extend(table(&format!("{name}6"), protocol).unwrap_or_default());
    Ok(all)
}

fn table(name: &str, protocol: Protocol) -> io::Result<Vec<Bound>> {
    let mut all = Vec::new();
    for line in BufReader::new(File::open(format!("{TABLES}/{name}"))?)
        .lines()
        .skip(1)
    {
        let line = line?;
        let [_, local, _, state, _, _, _, _, _, inode, ..] =
            Vec::from_iter(line.split_whitespace())[..]
        else {
            continue;
        };
        // The listening sockets come first, and a busy machine has very many others.
        if protocol == Protocol::Tcp && state != LISTEN {
            break;
        }
        if let (Some(address), Ok(socket)) = (parse_address(local), inode.parse()) {
            all.push(Bound { address, socket });
        }
    }
    Ok(all)
}

/// `0100007F:0050`: the address in words of 32 bits as they are in memory, and the port.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes: Vec<u8> = Vec::new();
    for start in (0..words.len()).step_by(8) {
        let word = u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let v4 = <[u8; 4]>::try_from(&*bytes).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&*bytes).map(IpAddr::from));
    let port = u16::from_str_radix(port, 16).ok()?;
    Some(SocketAddr::new(ip.ok()?.to_canonical(), port))
}

/// A line is `ADDRESS: REFERENCES PROTOCOL FLAGS TYPE STATE INODE NAME`. The name may have spaces.
fn unix_receiver(line: &str) -> Option<(&str, u64)> {
    let [_, _, _, flags, kind, _, rest] = Vec::from_iter(line.splitn(7, ' '))[..] else {
        return None;
    };
    let (inode, name) = rest.trim_start().split_once(' ')?;
    (flags == ACCEPTS || kind == DATAGRAM).then_some((name, inode.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn only_loopback_and_the_interfaces_are_on_this_machine() {
        let local = |to| on_this_machine(address(to), || vec![address("192.0.2.7:0").ip()]);
        for to in ["127.0.0.1:1", "127.3.2.1:1", "[::1]:1", "192.0.2.7:1"] {
            assert_eq!(local(to), Some(address(to)));
        }
        assert_eq!(local("0.0.0.0:1"), Some(address("127.0.0.1:1")));
        assert_eq!(local("[::]:1"), Some(address("[::1]:1")));
        for to in [
            "192.0.2.8:1",
            "192.0.2.255:1",
            "224.0.0.1:1",
            "[2001:db8::1]:1",
        ] {
            assert_eq!(local(to), None, "{to}");
        }
    }

    #[test]
    fn the_most_exact_address_receives() {
        let bound = [
            "127.0.0.2:1",
            "0.0.0.0:1",
            "[::]:1",
            "[::]:2",
            "[::]:2",
            "0.0.0.0:3",
        ];
        let bound = (0..).zip(bound.map(address));
        let all = Vec::from_iter(bound.map(|(socket, address)| Bound { address, socket }));
        let receivers = |to| closest(address(to), &all);
        assert_eq!(receivers("127.0.0.2:1"), [0]);
        assert_eq!(receivers("127.0.0.1:1"), [1]);
        assert_eq!(receivers("[::1]:1"), [2]);
        assert_eq!(receivers("127.0.0.1:2"), [3, 4]);
        assert!(receivers("[::1]:3").is_empty());
    }

    #[test]
    fn a_listener_is_found_with_and_without_sock_diag() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let to = server.local_addr().unwrap();
        let socket = rustix::fs::fstat(&server).unwrap().st_ino;
        assert_eq!(ip(to, Protocol::Tcp), Some(vec![socket]));
        assert_eq!(
            closest(to, &tables("tcp", Protocol::Tcp).unwrap()),
            [socket]
        );
    }

    #[test]
    fn an_accepted_unix_socket_is_no_receiver_although_it_has_the_name() {
        let line = |flags| format!("0000: 00000002 00000000 {flags} 0001 01   812 @a b");
        assert_eq!(unix_receiver(&line(ACCEPTS)), Some(("@a b", 812)));
        assert_eq!(unix_receiver(&line("00000000")), None);
    }
}
