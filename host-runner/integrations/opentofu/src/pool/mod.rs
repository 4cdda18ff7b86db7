//! A pool, reached through one of its hosts.

mod settings;
mod survey;

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{ApiError, ErrorCode, HostSnapshot, PeerState, PoolMember};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use uuid::Uuid;

pub use settings::Settings;
pub use survey::{Located, Survey};

use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct Pool {
    client: Client,
    /// Names the connected host in errors.
    address: String,
    timeout: Duration,
    placement_turn: Semaphore,
}

impl Pool {
    pub async fn connect(settings: &Settings) -> Result<Self> {
        let (client, address) = settings.connect().await?;
        Ok(Self {
            client,
            address,
            timeout: settings.timeout(),
            placement_turn: Semaphore::new(1),
        })
    }

    /// Returns the connected host. Any host answers for the services and the members of the whole pool.
    pub fn entry(&self) -> Agent {
        Agent {
            client: self.client.clone(),
            context: RequestContext::generate(),
            name: self.address.clone(),
        }
    }

    /// Returns the pool's hosts, sorted by name, including those that have left.
    async fn members(&self) -> Result<Vec<Host>> {
        let entry = self.entry();
        let info = entry.check(entry.client.host(&entry.context).await)?;
        let supported = info.check_supported(&info.hostname);
        supported.map_err(|error| Error::agent(&entry.name, error))?;

        let config = entry.check(entry.client.pool(&entry.context).await)?;
        let peers = info.links.map(|network| network.machines).unwrap_or_default();
        let host = |member: PoolMember| {
            let id = member.machine;
            let is_up = peers
                .iter()
                .any(|peer| peer.machine == id && peer.state == PeerState::Up);
            let client = if id == info.id {
                self.client.clone()
            } else {
                self.client.for_host(id)
            };
            Host {
                id,
                site: member.site,
                has_left: member.left,
                is_up: id == info.id || is_up,
                agent: Agent {
                    client,
                    context: entry.context.clone(),
                    name: member.name,
                },
            }
        };
        let mut hosts: Vec<Host> = config.members.into_iter().map(host).collect();
        hosts.sort_by(|left, right| left.name().cmp(right.name()));
        Ok(hosts)
    }

    /// Waits until no other instance is being placed. OpenTofu creates resources concurrently, and they would
    /// all count on the same free capacity.
    pub async fn placement_turn(&self) -> Result<SemaphorePermit<'_>> {
        self.placement_turn
            .acquire()
            .await
            .map_err(|_| Error::Interrupted)
    }

    pub fn wait(&self) -> Wait {
        Wait {
            started: Instant::now(),
            timeout: self.timeout,
        }
    }
}

impl pool_ops::batch::Hosts for Survey {
    fn client(&self, host: Uuid) -> std::result::Result<Client, ClientError> {
        let found = self.reachable.iter().find(|(known, _)| known.id == host);
        let unreachable = || ApiError::new(ErrorCode::Unreachable, "the host does not respond");

        found
            .map(|(host, _)| host.agent.client.clone())
            .ok_or_else(|| ClientError::refused("reach a host", unreachable()))
    }
}

/// A client for one host's agent.
#[derive(Debug, Clone)]
pub struct Agent {
    pub client: Client,
    pub context: RequestContext,
    name: String,
}

impl Agent {
    /// Adds the host's name to the error of a request.
    pub fn check<T>(&self, response: std::result::Result<T, ClientError>) -> Result<T> {
        response.map_err(|error| Error::agent(&self.name, error.to_api()))
    }

    pub async fn snapshot(&self) -> Result<HostSnapshot> {
        self.check(self.client.snapshot(&self.context).await)
    }
}

/// A member of the pool.
#[derive(Debug, Clone)]
pub struct Host {
    pub id: Uuid,
    pub site: Option<String>,
    pub agent: Agent,
    has_left: bool,
    is_up: bool,
}

impl Host {
    pub fn name(&self) -> &str {
        &self.agent.name
    }
}

/// Paces a polling loop and ends it at the configured timeout.
#[derive(Debug)]
pub struct Wait {
    started: Instant,
    timeout: Duration,
}

impl Wait {
    /// Sleeps until the next poll. `status` says what has not happened yet, in case the time is up.
    pub async fn pause(&self, status: String) -> Result<()> {
        if self.started.elapsed() >= self.timeout {
            let seconds = self.timeout.as_secs();
            return Err(Error::Timeout { seconds, status });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}

/// Returns the only candidate whose ID or name is `wanted`.
pub fn find_one<T>(
    kind: &'static str,
    wanted: &str,
    candidates: impl IntoIterator<Item = T>,
    identify: impl Fn(&T) -> (Uuid, &str),
) -> Result<T> {
    let mut matches = candidates.into_iter().filter(|candidate| {
        let (id, name) = identify(candidate);
        name == wanted || wanted.parse() == Ok(id)
    });
    let name = wanted.to_owned();
    match (matches.next(), matches.next()) {
        (Some(only), None) => Ok(only),
        (Some(_), Some(_)) => Err(Error::Ambiguous { kind, name }),
        (None, _) => Err(Error::NotFound { kind, name }),
    }
}
