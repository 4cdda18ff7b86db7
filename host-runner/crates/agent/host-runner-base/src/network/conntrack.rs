//! Deletes the kernel's connection tracking entries for UDP ports of this host.
//!
//! NAT rules see only the first packet of a flow, and a UDP flow lasts for as long as its client keeps sending.
//! Without this, a client that was already sending would never reach a new forward, or never lose a removed one.
//!
//! Source: Linux, `include/uapi/linux/netfilter/nfnetlink_conntrack.h`; netlink(7).

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

/// Netlink message types: the conntrack subsystem in the high byte, the request or reply in the low byte.
const IPCTNL_MSG_CT_NEW: u16 = 0x100;
const IPCTNL_MSG_CT_GET: u16 = 0x101;
const IPCTNL_MSG_CT_DELETE: u16 = 0x102;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_DUMP: u16 = 0x300;
const NLA_F_NESTED: u16 = 0x8000;
const NLA_TYPE_MASK: u16 = 0x3fff;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_DST: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_DST_PORT: u16 = 3;
const IPPROTO_UDP: u8 = 17;
const AF_INET: u8 = 2;
const NETLINK_HEADER_LEN: usize = 16;
/// Length of the netlink header and the netfilter header that precede the attributes.
const HEADERS_LEN: usize = 20;

/// Forgets the IPv4 UDP flows to these `ports` on any of the host's addresses. Blocks while it reads the table.
pub fn forget_udp_flows(ports: &BTreeSet<u16>) -> io::Result<()> {
    let (dump, deletions) = (open()?, open()?);
    request(&dump, IPCTNL_MSG_CT_GET, NLM_F_DUMP, &[])?;
    let mut buffer = vec![0; 64 * 1024];
    loop {
        // The kernel queues the next part of a dump before `send` or `recv` returns.
        let length = recv(dump.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        let mut rest = buffer.get(..length).unwrap_or_default();
        while !rest.is_empty() {
            let Some((entry, next)) = split_entry(rest) else {
                return dump_outcome(rest);
            };
            rest = next;
            let Some(tuple) = attribute(entry, CTA_TUPLE_ORIG) else {
                continue;
            };
            if udp_destination(tuple).is_some_and(|to| ports.contains(&to.port()) && is_local(*to.ip())) {
                let length = u16::try_from(tuple.len() + 4).map_err(io::Error::other)?;
                let kind = CTA_TUPLE_ORIG | NLA_F_NESTED;
                let nested = [&length.to_ne_bytes()[..], &kind.to_ne_bytes()[..], tuple].concat();
                request(&deletions, IPCTNL_MSG_CT_DELETE, 0, &nested)?;
            }
        }
    }
}

/// Interprets the message that ends a dump. A kernel without `nf_conntrack_netlink` refuses the request.
fn dump_outcome(message: &[u8]) -> io::Result<()> {
    let code = message.get(NETLINK_HEADER_LEN..).and_then(<[u8]>::first_chunk);
    match (read_u16(message, 4), code.map(|code| i32::from_ne_bytes(*code))) {
        (Some(NLMSG_ERROR | NLMSG_DONE), Some(code)) if code < 0 => {
            Err(io::Error::from_raw_os_error(code.saturating_neg()))
        }
        _ => Ok(()),
    }
}

fn open() -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    Ok(socket(
        AddressFamily::Netlink,
        SockType::Raw,
        flags,
        SockProtocol::NetlinkNetFilter,
    )?)
}

fn request(netlink: &OwnedFd, kind: u16, flags: u16, attributes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(HEADERS_LEN + attributes.len()).map_err(io::Error::other)?;
    let mut message = length.to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend((NLM_F_REQUEST | flags).to_ne_bytes());
    // The sequence number and the port ID, then the netfilter header.
    message.extend([0; 8]);
    message.extend([AF_INET, 0, 0, 0]);
    message.extend(attributes);
    send(netlink.as_raw_fd(), &message, MsgFlags::empty())?;
    Ok(())
}

fn read_u16(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

/// Returns the attributes of the first message if it is a conntrack entry, and the messages after it.
fn split_entry(messages: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = usize::try_from(u32::from_ne_bytes(*messages.first_chunk()?)).ok()?;
    let attributes = messages.get(HEADERS_LEN..length)?;
    let rest = messages.get(length.next_multiple_of(4)..).unwrap_or_default();
    (read_u16(messages, 4)? == IPCTNL_MSG_CT_NEW).then_some((attributes, rest))
}

/// Returns the value of the attribute of this `kind`.
fn attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(read_u16(attributes, 0)?);
        let value = attributes.get(4..length)?;
        if read_u16(attributes, 2)? & NLA_TYPE_MASK == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn udp_destination(tuple: &[u8]) -> Option<SocketAddrV4> {
    let (addresses, protocol) = (
        attribute(tuple, CTA_TUPLE_IP)?,
        attribute(tuple, CTA_TUPLE_PROTO)?,
    );
    let address: [u8; 4] = *attribute(addresses, CTA_IP_V4_DST)?.first_chunk()?;
    let port = u16::from_be_bytes(*attribute(protocol, CTA_PROTO_DST_PORT)?.first_chunk()?);
    let is_udp = attribute(protocol, CTA_PROTO_NUM)?.first() == Some(&IPPROTO_UDP);
    is_udp.then(|| SocketAddrV4::new(address.into(), port))
}

fn is_local(address: Ipv4Addr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_dump_is_an_error() {
        let message =
            |kind: u16, code: i32| [&[0; 4][..], &kind.to_ne_bytes(), &[0; 10], &code.to_ne_bytes()].concat();
        dump_outcome(&message(NLMSG_DONE, 0)).unwrap();
        let error = dump_outcome(&message(NLMSG_ERROR, -libc::EINVAL)).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EINVAL));
    }
}
