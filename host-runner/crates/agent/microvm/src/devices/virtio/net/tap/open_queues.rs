//! Counts the open queues of a TAP interface across all processes, which only rtnetlink reports. A multiqueue
//! interface lets any number of its owner's processes attach, and splits the frames between them.
//!
//! Source: `linux/rtnetlink.h`, `linux/if_link.h`, `rtnetlink(7)`.

use std::io;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

const RTM_NEWLINK: u16 = 16;
const RTM_GETLINK: u16 = 18;
const NLM_F_REQUEST: u16 = 1;
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_TUN_NUM_QUEUES: u16 = 8;
const IFLA_TUN_NUM_DISABLED_QUEUES: u16 = 9;
/// The top two bits of an attribute type are flags (`NLA_TYPE_MASK`).
const TYPE_MASK: u16 = 0x3fff;
/// Sizes of `struct nlmsghdr` and of the `struct ifinfomsg` that follows it.
const NLMSGHDR_BYTES: usize = 16;
const IFINFOMSG_BYTES: usize = 16;
/// Large enough for one interface without its virtual functions, which are not requested.
const RESPONSE_BYTES_MAX: usize = 32 << 10;

/// Returns the number of open queues, attached or detached, or `None` if the kernel does not report it
/// (before Linux 4.17).
pub fn count_open_queues(ifindex: u32) -> io::Result<Option<u32>> {
    // Protocol 0 is `NETLINK_ROUTE`.
    let (kind, flags) = (SocketType::RAW, SocketFlags::CLOEXEC);
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, kind, flags, None)?;
    rustix::net::send(&socket, &getlink_request(ifindex), SendFlags::empty())?;
    let mut response = vec![0; RESPONSE_BYTES_MAX];
    let (length, _) = rustix::net::recv(&socket, response.as_mut_slice(), RecvFlags::empty())?;
    Ok(parse_queue_count(response.get(..length).unwrap_or_default()))
}

fn getlink_request(ifindex: u32) -> Vec<u8> {
    let length = u32::try_from(NLMSGHDR_BYTES + IFINFOMSG_BYTES).unwrap_or(u32::MAX);
    [
        &length.to_ne_bytes()[..],
        &RTM_GETLINK.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        // `nlmsg_seq` and `nlmsg_pid`: not needed for a single request to the kernel.
        &[0; 8],
        // `ifi_family`, padding and `ifi_type`.
        &[0; 4],
        &ifindex.to_ne_bytes(),
        // `ifi_flags` and `ifi_change`.
        &[0; 8],
    ]
    .concat()
}

/// Extracts the number of open queues from an `RTM_NEWLINK` response.
fn parse_queue_count(response: &[u8]) -> Option<u32> {
    let kind = response.get(4..6)?;
    if kind != RTM_NEWLINK.to_ne_bytes() {
        return None;
    }
    let attributes = response.get(NLMSGHDR_BYTES + IFINFOMSG_BYTES..)?;
    let tun = find_attribute(find_attribute(attributes, IFLA_LINKINFO)?, IFLA_INFO_DATA)?;
    let read_u32 = |attribute_type| {
        Some(u32::from_ne_bytes(
            find_attribute(tun, attribute_type)?.try_into().ok()?,
        ))
    };
    read_u32(IFLA_TUN_NUM_QUEUES)?.checked_add(read_u32(IFLA_TUN_NUM_DISABLED_QUEUES)?)
}

/// Returns the payload of the first attribute of type `wanted`.
fn find_attribute(attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    const RTATTR_BYTES: usize = 4;
    let mut rest = attributes;
    loop {
        let (header, _) = rest.split_at_checked(RTATTR_BYTES)?;
        let (length, kind) = header.split_at(2);
        let length = usize::from(u16::from_ne_bytes(length.try_into().ok()?));
        let kind = u16::from_ne_bytes(kind.try_into().ok()?) & TYPE_MASK;
        let value = rest.get(RTATTR_BYTES..length)?;
        if kind == wanted {
            return Some(value);
        }
        // The slice above succeeded, so `length` is at least the header size and the loop advances.
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encode_attribute(kind: u16, value: &[u8]) -> Vec<u8> {
        let length = u16::try_from(4 + value.len()).unwrap();
        let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    fn encode_response(kind: u16, attributes: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0; NLMSGHDR_BYTES + IFINFOMSG_BYTES];
        bytes[4..6].copy_from_slice(&kind.to_ne_bytes());
        bytes.extend_from_slice(attributes);
        bytes
    }

    #[test]
    fn counts_attached_and_detached_queues() {
        let tun = [
            encode_attribute(8, &4_u32.to_ne_bytes()),
            encode_attribute(9, &3_u32.to_ne_bytes()),
        ]
        .concat();
        let info = [encode_attribute(1, b"tun\0"), encode_attribute(2, &tun)].concat();
        // The preceding name attribute needs padding to a multiple of four bytes.
        let all = [encode_attribute(3, b"tap0\0"), encode_attribute(0x8012, &info)].concat();
        assert_eq!(parse_queue_count(&encode_response(16, &all)), Some(7));
        assert_eq!(
            parse_queue_count(&encode_response(2, &all)),
            None,
            "an error response has no queue count"
        );
        assert_eq!(
            parse_queue_count(&encode_response(16, &encode_attribute(3, b"tap0\0"))),
            None
        );
    }

    proptest! {
        #[test]
        fn parser_never_panics(attributes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _count = parse_queue_count(&encode_response(16, &attributes));
            let _count = parse_queue_count(&attributes);
        }
    }
}
