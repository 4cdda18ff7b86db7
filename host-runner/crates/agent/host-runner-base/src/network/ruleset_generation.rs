//! Reads the nftables ruleset generation over netlink. The kernel increments it on every change, so firewall
//! changes can be detected without running `nft`.
//!
//! Source: Linux, `include/uapi/linux/netfilter/nf_tables.h`, `NFT_MSG_GETGEN`; netlink(7).

use std::os::fd::AsRawFd as _;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

/// Netlink message types: the nftables subsystem in the high byte, the request or reply in the low byte.
const NFT_MSG_GETGEN: u16 = 10 << 8 | 16;
const NFT_MSG_NEWGEN: u16 = 10 << 8 | 15;
/// The attribute that holds the generation.
const NFTA_GEN_ID: u16 = 1;
/// Lengths of the netlink header and of the netfilter header that precedes the attributes.
const NETLINK_HEADER_LEN: usize = 16;
const NETFILTER_HEADER_LEN: usize = 4;

/// Returns the ruleset generation, or `None` if the kernel does not report it.
pub fn current_generation() -> Option<u32> {
    let netlink = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
        SockProtocol::NetlinkNetFilter,
    )
    .ok()?;
    send(netlink.as_raw_fd(), &build_request(), MsgFlags::empty()).ok()?;
    // The kernel queues its reply before `send` returns.
    let mut reply = [0; 1024];
    let length = recv(netlink.as_raw_fd(), &mut reply, MsgFlags::empty()).ok()?;
    parse_reply(reply.get(..length)?)
}

fn build_request() -> [u8; NETLINK_HEADER_LEN + NETFILTER_HEADER_LEN] {
    const NLM_F_REQUEST: u16 = 1;
    let mut request = [0; NETLINK_HEADER_LEN + NETFILTER_HEADER_LEN];
    request[..4].copy_from_slice(&20_u32.to_ne_bytes());
    request[4..6].copy_from_slice(&NFT_MSG_GETGEN.to_ne_bytes());
    request[6..8].copy_from_slice(&NLM_F_REQUEST.to_ne_bytes());
    request
}

fn parse_reply(reply: &[u8]) -> Option<u32> {
    let read_u16 = |offset: usize| Some(u16::from_ne_bytes([*reply.get(offset)?, *reply.get(offset + 1)?]));
    if read_u16(4)? != NFT_MSG_NEWGEN {
        return None;
    }
    let mut offset = NETLINK_HEADER_LEN + NETFILTER_HEADER_LEN;
    loop {
        let (length, kind) = (usize::from(read_u16(offset)?), read_u16(offset + 2)?);
        if kind == NFTA_GEN_ID {
            let value = reply.get(offset + 4..offset + 8)?;
            return Some(u32::from_be_bytes(value.try_into().ok()?));
        }
        // Attributes are aligned to four bytes, and each has at least its four-byte header.
        offset += length.max(4).next_multiple_of(4);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generation_is_parsed_only_from_complete_reply() {
        let mut reply = build_request().to_vec();
        reply[4..6].copy_from_slice(&NFT_MSG_NEWGEN.to_ne_bytes());
        for (length, kind, value) in [(6_u16, 3_u16, [7, 0, 0, 0]), (8, NFTA_GEN_ID, [0, 0, 1, 2])] {
            reply.extend(length.to_ne_bytes());
            reply.extend(kind.to_ne_bytes());
            reply.extend(value);
        }
        assert_eq!(parse_reply(&reply), Some(258));
        for length in 0..reply.len() {
            assert_eq!(parse_reply(&reply[..length]), None);
        }
        assert_eq!(
            parse_reply(&build_request()),
            None,
            "any other message type, such as an error, has no generation"
        );
    }
}
