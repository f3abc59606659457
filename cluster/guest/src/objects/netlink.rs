//! Lists the machine's two network interfaces, `lo` and `eth0`, and their addresses, but no routes.

use std::net::Ipv4Addr;

use libc::*;
use rustix::io::{Errno, Result};

/// The messages that answer a request. The error for one that is not simulated is `EOPNOTSUPP`.
pub fn answer(request: &[u8], own: Ipv4Addr) -> Result<Vec<Vec<u8>>> {
    let header = request.get(..size_of::<nlmsghdr>()).ok_or(Errno::INVAL)?;
    let [_, kind, sequence, _]: [u32; 4] = bytemuck::pod_read_unaligned(header);
    let is_dump = (kind >> 16) as c_int & NLM_F_DUMP != 0;
    let pair = |low: u16, high: u16| u32::from(low) | u32::from(high) << 16;
    let mut messages = Vec::new();
    let mut add = |kind: u16, body: &[u32]| {
        let len = (header.len() + size_of_val(body)) as u32;
        let words = [&[len, pair(kind, NLM_F_MULTI as u16), sequence, 0], body].concat();
        messages.push(bytemuck::cast_slice(&words).to_vec());
    };
    #[rustfmt::skip]
 let interfaces = [
        (1, b"lo\0\0", 3, Ipv4Addr::LOCALHOST, 8, RT_SCOPE_HOST, ARPHRD_LOOPBACK, IFF_LOOPBACK),
        (2, b"eth0", 5, own, 16, RT_SCOPE_UNIVERSE, ARPHRD_ETHER, 0),
    ];
    for (index, name, name_len, ip, prefix, scope, hardware, flags) in interfaces {
        let [name, ip, form] =
            [*name, ip.octets(), [AF_INET as u8, prefix, 0, scope]].map(u32::from_ne_bytes);
        let mac = if flags == 0 {
            [2 | ip << 16, ip >> 16]
        } else {
            [0; 2]
        };
        // An `ifinfomsg` or an `ifaddrmsg`, and then attributes: a length, a type and a value.
        #[rustfmt::skip]
  let link = [
            pair(0, hardware), index, (flags | IFF_UP | IFF_RUNNING) as u32, 0,
            pair(8, IFLA_MTU), 1500, pair(10, IFLA_ADDRESS), mac[0], mac[1],
            pair(4 + name_len, IFLA_IFNAME), name, 0,
        ];
        let address = [
            form,
            index,
            pair(8, IFA_ADDRESS),
            ip,
            pair(8, IFA_LOCAL),
            ip,
        ];
        match kind as u16 {
            RTM_GETLINK if is_dump => add(
                RTM_NEWLINK,
                &link[..link.len() - usize::from(name_len <= 4)],
            ),
            RTM_GETADDR if request.get(header.len()) == Some(&(AF_INET6 as u8)) => {}
            RTM_GETADDR if is_dump => add(RTM_NEWADDR, &address),
            RTM_GETROUTE if is_dump => {}
            _ => return Err(Errno::OPNOTSUPP),
        }
    }
    add(NLMSG_DONE as u16, &[0]);
    Ok(messages)
}

/// The answer of a kernel without socket diagnostics. Tools such as `ss` then read `/proc/net`.
pub fn decline(request: &[u8]) -> Result<Vec<u8>> {
    let header = request.get(..size_of::<nlmsghdr>()).ok_or(Errno::INVAL)?;
    let [_, _, sequence, _]: [u32; 4] = bytemuck::pod_read_unaligned(header);
    let len = (header.len() + size_of::<nlmsgerr>()) as u32;
    let words = [
        len,
        NLMSG_ERROR as u32,
        sequence,
        0,
        (-ENOENT).cast_unsigned(),
    ];
    Ok([bytemuck::bytes_of(&words), header].concat())
}
