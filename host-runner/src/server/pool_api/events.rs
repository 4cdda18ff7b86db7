//! Event stream of the pool API: merges the instance events of all hosts into one stream of server-sent
//! events.
//!
//! Each stream starts with the full current state, so there is no resuming: a disconnected client opens a new
//! stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::client::{BoxedStream, Client, ClientError, Connector, RequestContext};
use api::{EventBody, PoolEvent, PoolEventBody, PoolMember};
use async_trait::async_trait;
use axum::Router;
use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::fair_share::Resource;
use super::principal::Principal;
use super::{PoolApi, redaction};
use crate::server::error::ErrorResponse;
use crate::server::events::{KEEP_ALIVE_INTERVAL, acquire_stream_permit};
use crate::sys::http_server;
use crate::sys::spawn::SpawnBoxed as _;

/// Interval for discovering new hosts and retrying unreachable ones.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Capacity of a client's event queue. If the client falls far behind, the host closes its stream and the
/// follower resynchronizes.
const QUEUE_CAPACITY: usize = 16;
/// Buffer size of the in-memory connection to this agent.
const LOOPBACK_BUFFER_BYTES: usize = 64 * 1024;

impl PoolApi {
    /// Opens an event stream that closes when the credential in `headers` stops being valid.
    pub(super) fn stream_events(
        &self,
        principal: Principal,
        headers: HeaderMap,
    ) -> Result<Response, ErrorResponse> {
        let own = self.fair_share.open(principal.id(), Resource::EventStreams)?;
        let permit = (own, acquire_stream_permit(&self.api)?);
        let (sender, mut receiver) = mpsc::channel(QUEUE_CAPACITY);
        let (pool_api, reader) = (self.clone(), principal.clone());
        self.api.tasks.spawn_boxed(async move {
            tokio::select! {
                () = pool_api.api.cancel.cancelled() => {}
                () = sender.closed() => {}
                () = pool_api.wait_for_access_end(&principal, &headers) => {}
                () = pool_api.follow_all(&principal, &sender) => {}
            }
            drop(permit);
        });
        let events = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
        let events = events.map(move |event| {
            let mut json = serde_json::to_value(event).map_err(axum::Error::new)?;
            redaction::redact(&reader, &mut json);
            Event::default().json_data(json)
        });
        Ok(Sse::new(events)
            .keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL))
            .into_response())
    }

    /// Follows this host and every current or future peer.
    async fn follow_all(&self, principal: &Principal, sender: &mpsc::Sender<PoolEvent>) {
        let mut followers = BTreeMap::new();
        while let Ok(pool) = self.api.instances.admission.facts.cluster_config() {
            let local_id = self.api.instances.admission.facts.current().id;
            for member in pool
                .active_members()
                .filter(|member| member.link.is_some() || member.machine == local_id)
            {
                followers.entry(member.machine).or_insert_with(|| {
                    let follower = HostFollower {
                        member: member.clone(),
                        principal: principal.clone(),
                        sender: sender.clone(),
                        reported_unreachable: false,
                    };
                    AbortOnDropHandle::new(tokio::spawn(follower.follow(self.clone())))
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn client_for(&self, host: Uuid) -> Option<Client> {
        if host == self.api.instances.admission.facts.current().id {
            return Some(Client::new(Arc::new(LoopbackConnector(
                self.local_router.clone(),
            ))));
        }
        self.api.cluster_network.client(host)
    }
}

/// Relays the events of one host to a client.
struct HostFollower {
    member: PoolMember,
    principal: Principal,
    sender: mpsc::Sender<PoolEvent>,
    /// Whether the last event sent reported the host as unreachable.
    reported_unreachable: bool,
}

impl HostFollower {
    async fn follow(mut self, pool_api: PoolApi) {
        loop {
            if let Some(client) = pool_api.client_for(self.member.machine)
                && let Err(error) = self.relay(&client).await
            {
                tracing::debug!(host = self.member.name, %error, "host event stream failed");
            }
            if !self.reported_unreachable {
                self.send(PoolEventBody::MachineSilent).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends the host's instances that the caller covers, then their changes, until the host's stream closes.
    async fn relay(&mut self, client: &Client) -> Result<(), ClientError> {
        let context = RequestContext::generate();
        let snapshot = client.snapshot(&context).await?;
        let mut events = client.events(&context, snapshot.cursor).await?;
        let mut instances = snapshot.instances;
        instances.retain(|instance| self.principal.covers(instance));
        let mut visible: BTreeSet<Uuid> = instances.iter().map(|instance| instance.id).collect();
        self.send(PoolEventBody::MachineHeard { instances }).await;
        while let Some(event) = events.next().await {
            let id = match event?.body {
                EventBody::InstanceChanged { instance } if self.principal.covers(&instance) => {
                    visible.insert(instance.id);
                    let instance = Box::new(instance);
                    self.send(PoolEventBody::InstanceChanged { instance }).await;
                    continue;
                }
                EventBody::InstanceChanged { instance } => instance.id,
                EventBody::InstanceDeleted { id } => id,
                _ => continue,
            };
            if visible.remove(&id) {
                self.send(PoolEventBody::InstanceGone { id }).await;
            }
        }
        Ok(())
    }

    async fn send(&mut self, body: PoolEventBody) {
        self.reported_unreachable = body == PoolEventBody::MachineSilent;
        let event = PoolEvent {
            machine: self.member.machine,
            machine_name: self.member.name.clone(),
            body,
        };
        // If the client has disconnected, the parent task aborts this one.
        let _closed = self.sender.send(event).await;
    }
}

/// In-memory connector to this agent, so that the local host is followed like any other.
#[derive(Debug)]
struct LoopbackConnector(Router);

#[async_trait]
impl Connector for LoopbackConnector {
    async fn open(&self) -> Result<BoxedStream, ClientError> {
        let (client, server) = tokio::io::duplex(LOOPBACK_BUFFER_BYTES);
        // The task exits when the client's side is dropped.
        tokio::spawn(http_server::serve(
            server,
            self.0.clone(),
            |_| {},
            CancellationToken::new(),
        ));
        Ok(Box::new(client))
    }

    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        let reason = "the loopback connector does not support port forwarding".to_owned();
        Err(ClientError::OpenPort { port, reason })
    }
}
