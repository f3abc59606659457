//! Asks the kernel for the listening TCP sockets: see `sock_diag(7)`. `/proc/net/tcp` has the same,
//! but each read of it walks the hash table of all connections, which takes milliseconds.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};

use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

use super::receivers::Bound;

const BY_FAMILY: u16 = 20;
const LISTENING: u32 = 1 << 10;
/// `struct nlmsghdr`, and a `struct inet_diag_req_v2` after it.
const HEADER_LEN: usize = 16;
const REQUEST_LEN: usize = HEADER_LEN + 56;
/// The kernel sends no more at once.
const ANSWER_LEN_MAX: usize = 32 << 10;

// Offsets in `struct nlmsghdr`.
const KIND: usize = 4;
// Offsets in `struct inet_diag_msg`.
const ADDRESS: usize = 8;
const INODE: usize = 68;

/// The sockets of both families that listen on this port. Fails if the kernel lacks the module.
pub fn listeners(port: u16) -> io::Result<Vec<Bound>> {
    let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::SOCK_DIAG));
    let kernel = socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    let mut kernel = File::from(kernel);
    let mut all = Vec::new();
    let mut answer = vec![0_u8; ANSWER_LEN_MAX];
    for family in [libc::AF_INET, libc::AF_INET6] {
        kernel.write_all(&request(family, port))?;
        loop {
            let len = kernel.read(&mut answer)?;
            let is_done = parse(&answer[..len], port, &mut all);
            if is_done.ok_or_else(|| io::Error::from(io::ErrorKind::Unsupported))? {
                break;
            }
        }
    }
    Ok(all)
}

fn request(family: i32, port: u16) -> Vec<u8> {
    let flags = (libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16;
    let mut request: Vec<u8> = Vec::with_capacity(REQUEST_LEN);
    request.extend((REQUEST_LEN as u32).to_ne_bytes());
    request.extend(BY_FAMILY.to_ne_bytes());
    request.extend(flags.to_ne_bytes());
    request.resize(HEADER_LEN, 0);
    request.extend([family as u8, libc::IPPROTO_TCP as u8, 0, 0]);
    request.extend(LISTENING.to_ne_bytes());
    request.extend(port.to_be_bytes());
    request.resize(REQUEST_LEN, 0);
    request
}

/// Adds the sockets in these messages, and returns whether they were the last. `None` for an error.
fn parse(mut messages: &[u8], port: u16, all: &mut Vec<Bound>) -> Option<bool> {
    while !messages.is_empty() {
        let len = u32::from_ne_bytes(field(messages, 0)?) as usize;
        let kind = u16::from_ne_bytes(field(messages, KIND)?);
        let body = messages.get(HEADER_LEN..len)?;
        if kind != BY_FAMILY {
            let error = i32::from_ne_bytes(field(body, 0)?);
            return (i32::from(kind) == libc::NLMSG_DONE && error == 0).then_some(true);
        }
        let ip = match i32::from(*body.first()?) {
            libc::AF_INET => IpAddr::from(field::<4>(body, ADDRESS)?),
            _ => IpAddr::from(field::<16>(body, ADDRESS)?),
        };
        all.push(Bound {
            address: SocketAddr::new(ip.to_canonical(), port),
            socket: u64::from(u32::from_ne_bytes(field(body, INODE)?)),
        });
        messages = messages.get(len.next_multiple_of(4)..)?;
    }
    Some(false)
}

fn field<const LEN: usize>(bytes: &[u8], at: usize) -> Option<[u8; LEN]> {
    bytes.get(at..)?.first_chunk::<LEN>().copied()
}
