//! Fast health checks that find the first healthy member while requests wait in the
//! [activator](super::activator).
//!
//! The load balancer is reconciled once a second, and TCP retries a connection that a booting guest missed
//! only after another second. A member starts in less time than that.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use api::Service;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::MissedTickBehavior;
use uuid::Uuid;

use super::ServiceManager;
use super::backend::{Backend, BackendServer};
use super::health_check::probe;

/// Earlier probes stay open until their own timeout, which bounds their number.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

impl ServiceManager {
    /// Releases waiting requests to the first healthy member. Runs until it is cancelled.
    pub(super) async fn run_activator_probes(&self) {
        let (mut arrivals, mut probes) = (self.activator.subscribe_arrivals(), FuturesUnordered::new());
        let mut interval = tokio::time::interval(PROBE_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while arrivals.changed().await.is_ok() {
            loop {
                tokio::select! {
                    Some(result) = probes.next() => {
                        if let Some((service, address)) = result {
                            self.activator.release_to(service, address);
                        }
                    }
                    _ = interval.tick() => {
                        let Some(backends) = self.backends_with_waiters().await else { break };
                        probes.extend(backends.iter().flat_map(probe_members));
                    }
                }
            }
            probes.clear();
        }
    }

    /// Returns the backends of the services that have waiting requests, or `None` if there are none.
    async fn backends_with_waiters(&self) -> Option<Vec<Backend>> {
        let mut services = self.list();
        services.retain(|service| self.activator.waiting_count(service.id) > 0);
        if services.is_empty() {
            return None;
        }
        let members = self.members().await;
        let backend = |service: &Service| {
            Backend::for_service(service, &members, &BTreeSet::new(), &api::Lan::default())
        };
        Some(services.iter().map(backend).collect())
    }
}

/// Creates one probe per member. A successful probe yields the service ID and the member's address.
fn probe_members(backend: &Backend) -> Vec<impl Future<Output = Option<(Uuid, SocketAddr)>> + use<>> {
    let probe_member = |&member: &BackendServer| {
        let (service, path) = (backend.id, backend.check_path.clone());
        async move {
            let is_healthy = probe(member.check_address, path.as_deref()).await.is_ok();
            is_healthy.then_some((service, member.address))
        }
    };
    backend.members.iter().map(probe_member).collect()
}
