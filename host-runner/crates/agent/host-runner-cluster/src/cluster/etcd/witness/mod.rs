//! The witness container: an etcd member outside the cluster network, on a computer that the pool trusts with
//! nothing but a vote. See decision 72.
//!
//! ```text
//! host's etcd   -> 127.x.y.z:7776 -> agent ==TLS==> container -> its etcd on 127.x.y.z:7776
//! host's etcd   <- 10.77.255.N:7776 <- agent ==TLS==> container <- its etcd, through HTTPS_PROXY
//! ```
//!
//! The hosts open every connection, to one port of the [container]. Their [end](link) tells it what to run, and both
//! ends relay etcd's own TLS connections, as the [protocol] describes.

mod code;
pub mod container;
pub(super) mod link;
mod protocol;

use std::net::Ipv4Addr;

use api::WitnessContainer;
use uuid::Uuid;

use super::decode_der;
use super::members::EtcdMember;

/// The TCP port on which the container listens, and which the Compose file publishes by default.
const WITNESS_PORT: u16 = 7777;
/// The witness's member number, which no host has.
pub(super) const MEMBER_NUMBER: u32 = 0;

/// Returns the address of a witness's etcd, in the container and on every host. etcd knows its members by their
/// addresses, so each witness has another, and is never taken for the one that it replaces.
pub(super) fn etcd_address(witness: Uuid) -> Ipv4Addr {
    let [.., second, third, fourth] = witness.into_bytes();
    Ipv4Addr::new(127, 64 + second % 64, third, fourth)
}

/// Describes a witness as an etcd member, or returns `None` if it has not joined.
pub(super) fn to_member(witness: &WitnessContainer) -> Option<EtcdMember> {
    Some(EtcdMember {
        host: witness.id,
        number: MEMBER_NUMBER,
        address: etcd_address(witness.id),
        certificate: decode_der(witness.certificate.as_ref()?)?,
    })
}
