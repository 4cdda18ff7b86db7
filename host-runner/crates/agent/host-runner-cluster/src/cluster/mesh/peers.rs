//! Finds the agent of another host by its ID, and explains why it cannot be used.

use std::time::Duration;

use api::client::Client;
use api::{ApiError, ClusterConfig, ErrorCode, NamedHost, PeerState, PoolMember};
use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;
use uuid::Uuid;

use super::{ClusterNetwork, parse_peer};

/// Linux repeats a lost SYN after one second, so a single loss does not make a host look off.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1300);
/// Most responses come sooner, and so cost no probe.
const PROBE_DELAY: Duration = Duration::from_millis(200);

/// The agent of another host on the cluster network.
#[derive(Debug, Clone)]
pub struct PeerAgent {
    /// The host's name in the pool.
    pub name: String,
    pub state: PeerState,
    /// The host's address on the cluster network.
    pub address: std::net::Ipv4Addr,
    /// Client for the routes that the agent offers to its peers.
    pub client: Client,
}

impl PeerAgent {
    /// Returns the error for a request that did not get through.
    pub fn unreachable(&self, cause: &str) -> ApiError {
        let message = format!(
            "host {} is unreachable over the cluster network: {cause}",
            self.name
        );
        ApiError::new(ErrorCode::Unreachable, message).with("why", "silent")
    }
}

/// Returns whether a connection attempt gets no answer. Any other failure is immediate, so no request waits for it.
async fn ignores_connections(pool: &ClusterConfig, member: &PoolMember) -> bool {
    let Some((config, _, subnet)) = parse_peer(pool, member) else {
        return false;
    };

    let connect = TcpStream::connect((subnet.mesh_address(), config.port));
    timeout(PROBE_TIMEOUT, connect).await.is_err()
}

impl ClusterNetwork {
    /// Returns the agent of another host.
    ///
    /// # Errors
    /// Fails if the host is not in the pool, or if it and this host are not both on the cluster network.
    pub fn peer(&self, host: Uuid) -> Result<PeerAgent, ApiError> {
        let pool = self.host_info.cluster_config();
        let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        let Some(member) = pool.member(host) else {
            let message = format!("pool {} has no host with the ID {host}", pool.name);
            return Err(ApiError::new(ErrorCode::MachineNotFound, message).with("id", host.to_string()));
        };
        let (name, local) = (member.name.clone(), self.host_info.current());
        let Some((client, (_, _, subnet))) = self.client(host).zip(parse_peer(&pool, member)) else {
            let message = if member.link.is_none() {
                format!(
                    "host {name} is not on the cluster network; connect to it directly, or join it to the network"
                )
            } else {
                format!(
                    "cannot reach host {name}: this host is not on the cluster network, or is still connecting"
                )
            };
            return Err(ApiError::new(ErrorCode::Unreachable, message).with("why", "not_on_cluster_network"));
        };
        let mut peers = local.links.iter().flat_map(|status| &status.machines);
        let status = peers.find(|peer| peer.machine == host);
        Ok(PeerAgent {
            name,
            state: status.map_or(PeerState::Connecting, |peer| peer.state),
            address: subnet.mesh_address(),
            client,
        })
    }

    /// Returns the peers that are known to be down, or whose kernel does not answer a connection attempt.
    pub async fn unresponsive_peers(&self) -> Vec<NamedHost> {
        let Ok(pool) = self.host_info.cluster_config() else {
            return Vec::new();
        };
        let silent = self.peers_in_state(PeerState::Silent);

        let peers = pool
            .active_members()
            .filter(|member| self.client(member.machine).is_some());
        let probes = peers.map(async |member| {
            let is_down = silent.contains(&member.machine) || ignores_connections(&pool, member).await;
            is_down.then(|| NamedHost {
                id: member.machine,
                name: member.name.clone(),
            })
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Awaits a request to a peer, or returns `None` as soon as that host turns out to be off.
    ///
    /// A peer counts as up for a minute after it has lost power, and a user should not wait for the request's timeout
    /// all that time. A slow agent is still waited for, because its kernel accepts the connection.
    pub async fn unless_off<T>(&self, host: Uuid, request: impl Future<Output = T>) -> Option<T> {
        let is_off = async {
            tokio::time::sleep(PROBE_DELAY).await;
            let pool = self.host_info.cluster_config().ok()?;
            ignores_connections(&pool, pool.member(host)?).await.then_some(())
        };

        tokio::select! {
            biased;
            response = request => Some(response),
            Some(()) = is_off => None,
        }
    }

    /// Returns a client for all of another host's administrator routes.
    ///
    /// # Errors
    /// Fails like [`peer`](Self::peer).
    pub fn admin_client(&self, host: Uuid) -> Result<Client, ApiError> {
        Ok(self.peer(host)?.client.for_host(host))
    }
}
