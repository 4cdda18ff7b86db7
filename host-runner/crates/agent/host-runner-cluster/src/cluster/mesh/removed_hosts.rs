//! Limited cluster network access for hosts that were removed from the pool while they were down.
//!
//! Such a host still treats its instances as its own. If it returns, it must be able to find out that they
//! were restored on another host, so each member keeps a passive WireGuard peer for it. The firewall lets
//! that peer reach only the agent, which serves only ownership queries.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use api::{ClusterConfig, PoolMember};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use uuid::Uuid;

use super::keys::{WireGuardKey, decode_key};
use super::tls::PinnedCertificates;
use super::wireguard::WireGuardPeer;
use crate::network::HostSubnet;

/// A removed host that still has its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedHost {
    /// Its address in the cluster network.
    pub address: Ipv4Addr,
    /// Its WireGuard key.
    pub key: WireGuardKey,
    /// The fingerprint of its agent's certificate.
    pub certificate: String,
}

impl RemovedHost {
    /// Returns the host's WireGuard peer, which has no endpoint and no route to its instances.
    pub fn peer(&self) -> WireGuardPeer {
        WireGuardPeer {
            key: self.key,
            endpoint: None,
            allowed_ips: vec![(self.address.into(), 32)],
        }
    }
}

/// Lists the removed hosts, except `local_host` and those whose address was reassigned to a host that joined
/// later.
pub fn removed_hosts(pool: &ClusterConfig, local_host: Uuid) -> Vec<RemovedHost> {
    let mut by_number: BTreeMap<u32, &PoolMember> = BTreeMap::new();
    for member in &pool.members {
        let holder = by_number.entry(member.number).or_insert(member);
        if (!member.left, member.joined_at) > (!holder.left, holder.joined_at) {
            *holder = member;
        }
    }
    let removed = by_number
        .into_values()
        .filter(|member| member.left && member.machine != local_host);
    let describe = |member: &PoolMember| {
        let peer_config = member.link.as_ref()?;
        let as_member = ClusterConfig {
            members: vec![PoolMember {
                left: false,
                ..member.clone()
            }],
            ..pool.clone()
        };
        Some(RemovedHost {
            address: HostSubnet::for_host(&as_member, member.machine)?.mesh_address(),
            key: decode_key(&peer_config.key)?,
            certificate: peer_config.certificate.clone(),
        })
    };
    removed.filter_map(describe).collect()
}

/// A member's connection, which fails once the member is removed. Its passive peer would otherwise keep open connections and consoles alive.
#[derive(Debug)]
pub struct MemberStream<S> {
    stream: S,
    fingerprint: String,
    members: Arc<PinnedCertificates>,
}

impl<S: Unpin> MemberStream<S> {
    /// Wraps the connection of the member with this certificate.
    pub fn new(stream: S, fingerprint: String, members: Arc<PinnedCertificates>) -> Self {
        Self {
            stream,
            fingerprint,
            members,
        }
    }

    fn authorized(&mut self) -> io::Result<Pin<&mut S>> {
        if self.members.contains(&self.fingerprint) {
            Ok(Pin::new(&mut self.stream))
        } else {
            Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the host was removed from the pool",
            ))
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MemberStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().authorized()?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MemberStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().authorized()?.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn open_connection_fails_once_its_member_is_removed() {
        let members = PinnedCertificates::new(BTreeSet::from(["ab".to_owned()]));
        let (near, mut far) = tokio::io::duplex(8);
        let mut stream = MemberStream::new(near, "ab".to_owned(), Arc::clone(&members));
        far.write_all(b"12").await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'1');
        members.set(BTreeSet::new());
        assert!(stream.read_u8().await.is_err() && stream.write_u8(0).await.is_err());
    }
}
