//! Queries agents concurrently for `pool dump`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use api::HostSnapshot;
use api::client::{Client, ClientError, LocalConnector, RequestContext};
use futures::StreamExt as _;
use ssh_client::SshOptions;

use super::DumpError;
use super::history::{self, UsageHistory};
use crate::args::SshAddress;
use crate::commands::client::{connect_ssh, ssh_hint};
use crate::commands::formatting::format_duration;

const CONCURRENT_QUERIES_MAX: usize = 16;

/// Location of an agent.
#[derive(Debug, Clone)]
pub(super) enum AgentLocation {
    /// The local agent, at this socket.
    Local(PathBuf),
    Ssh(SshAddress),
    /// An agent that another one forwards to.
    Peer {
        name: String,
        client: Client,
    },
}

impl AgentLocation {
    pub(super) fn name(&self) -> String {
        match self {
            Self::Local(_) => "local host".to_owned(),
            Self::Ssh(address) => address.to_string(),
            Self::Peer { name, .. } => name.clone(),
        }
    }

    /// Returns the SSH host name, if the agent is reached over SSH.
    fn ssh_host(&self) -> Option<&str> {
        match self {
            Self::Local(_) | Self::Peer { .. } => None,
            Self::Ssh(address) => Some(&address.host),
        }
    }
}

/// Data collected from one agent.
#[derive(Debug)]
pub(super) struct AgentReport {
    pub(super) snapshot: HostSnapshot,
    pub(super) history: UsageHistory,
    /// SSH host name, or `None` for the local agent.
    pub(super) ssh_host: Option<String>,
    /// Offset of the host's clock from the local one; positive if the host is ahead.
    pub(super) clock_offset_ms: i64,
}

impl AgentReport {
    /// Offsets below this are ignored: a sample can be two seconds old, and the response takes time to
    /// arrive.
    const CLOCK_SKEW_THRESHOLD_MS: i64 = 60_000;

    /// Returns the clock offset, or 0 if it is below the threshold.
    pub(super) fn clock_skew_ms(&self) -> i64 {
        if self.clock_offset_ms.saturating_abs() < Self::CLOCK_SKEW_THRESHOLD_MS {
            0
        } else {
            self.clock_offset_ms
        }
    }

    /// Returns the warning for a skewed clock.
    pub(super) fn clock_skew_warning(&self) -> String {
        #[expect(
            clippy::cast_precision_loss,
            reason = "the value is only displayed, and coarsely"
        )]
        let amount = format_duration(self.clock_offset_ms.unsigned_abs() as f64 / 1_000.0);
        let direction = if self.clock_offset_ms > 0 {
            "ahead"
        } else {
            "behind"
        };
        format!(
            "the clock on {} is {amount} {direction}; its samples were adjusted to the local clock. Synchronize it, for example with \
             `timedatectl set-ntp true` on that host",
            self.snapshot.host.hostname
        )
    }
}

/// Queries all agents and returns the results in the order of `sources`.
pub(super) async fn query_all(
    sources: &[AgentLocation],
) -> Vec<(&AgentLocation, Result<AgentReport, ClientError>)> {
    let options = SshOptions::from_environment();
    let queries = sources
        .iter()
        .map(async |source| (source, query(source, &options).await));
    futures::stream::iter(queries)
        .buffered(CONCURRENT_QUERIES_MAX)
        .collect()
        .await
}

/// Appends the peers that `sources` reach over the cluster network. A source that fails is reported when it is
/// queried.
pub(super) async fn with_peers(mut sources: Vec<AgentLocation>) -> Vec<AgentLocation> {
    let options = SshOptions::from_environment();
    let mut hosts = Vec::new();
    for source in &sources {
        if let Ok(client) = connect(source, &options).await
            && let Ok(info) = client.host(&RequestContext::generate()).await
        {
            hosts.push((client, info));
        }
    }
    let mut known: BTreeSet<_> = hosts.iter().map(|(_, info)| info.id).collect();
    for (client, info) in hosts {
        let peers = info.links.into_iter().flat_map(|status| status.machines);
        sources.extend(
            peers
                .filter(|peer| known.insert(peer.machine))
                .map(|peer| AgentLocation::Peer {
                    client: client.for_host(peer.machine),
                    name: peer.name,
                }),
        );
    }
    sources
}

async fn connect(source: &AgentLocation, options: &SshOptions) -> Result<Client, ClientError> {
    match source {
        AgentLocation::Local(socket) => Ok(Client::new(Arc::new(LocalConnector {
            socket: socket.clone(),
        }))),
        AgentLocation::Ssh(address) => connect_ssh(address, options).await,
        AgentLocation::Peer { client, .. } => Ok(client.clone()),
    }
}

async fn query(source: &AgentLocation, options: &SshOptions) -> Result<AgentReport, ClientError> {
    let client = connect(source, options).await?;
    let context = RequestContext::generate();
    let snapshot = client.snapshot(&context).await?;
    // The agent samples every two seconds, so its latest sample approximates its current time.
    let clock_offset_ms = snapshot.usage.sampled_at.unix_ms() - jiff::Timestamp::now().as_millisecond();
    let history = history::read(&client, &context, &snapshot).await;
    Ok(AgentReport {
        snapshot,
        history,
        ssh_host: source.ssh_host().map(str::to_owned),
        clock_offset_ms,
    })
}

/// Adds the host's name and a hint to a client error.
pub(super) fn wrap_error(source: &AgentLocation, err: ClientError) -> DumpError {
    DumpError::Host {
        host: source.name(),
        hint: ssh_hint(&err),
        err,
    }
}
