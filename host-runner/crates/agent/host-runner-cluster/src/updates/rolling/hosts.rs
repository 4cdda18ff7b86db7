//! The coordinator's access to the pool's hosts, itself included.

use std::sync::Arc;

use api::client::{Client, RequestContext};
use api::{ApiError, ErrorCode, HostUpdateStatus, PoolMember, StartUpdateOperation};
use uuid::Uuid;

use super::survey::{Availability, PoolSurvey, SurveyedHost};
use crate::cluster::view::PoolView;
use crate::replication::ReplicationManager;
use crate::scheduler::executor::PlanExecutor;
use crate::updates::local::HostUpdater;

#[derive(Debug)]
pub struct PoolHosts {
    pub updater: Arc<HostUpdater>,
    pub view: Arc<PoolView>,
    pub replication: Arc<ReplicationManager>,
    pub executor: Arc<PlanExecutor>,
}

impl PoolHosts {
    pub fn local_id(&self) -> Uuid {
        self.replication.host_id()
    }

    /// Returns a client for another host, or `None` for this one.
    fn remote(&self, host: Uuid) -> Result<Option<Client>, ApiError> {
        if host == self.local_id() {
            return Ok(None);
        }
        self.replication
            .client(host)
            .map(Some)
            .map_err(|error| error.to_api())
    }

    pub async fn status(&self, host: Uuid) -> Result<HostUpdateStatus, ApiError> {
        match self.remote(host)? {
            Some(client) => Ok(client.host_update_status(&RequestContext::generate()).await?),
            None => Ok(self.updater.status()),
        }
    }

    pub async fn start_operation(&self, host: Uuid, request: StartUpdateOperation) -> Result<(), ApiError> {
        let Some(client) = self.remote(host)? else {
            return self.updater.start(request);
        };
        client
            .start_update_operation(&RequestContext::generate(), &request)
            .await?;
        Ok(())
    }

    pub async fn set_draining(&self, host: Uuid, draining: bool) -> Result<(), ApiError> {
        let Some(client) = self.remote(host)? else {
            let result = self.replication.host_info().set_draining(draining);
            return result
                .map(drop)
                .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()));
        };
        client.set_draining(&RequestContext::generate(), draining).await?;
        Ok(())
    }

    /// Asks every member of the pool for its state.
    pub async fn survey(&self) -> Result<PoolSurvey, ApiError> {
        let pool = self.replication.host_info().cluster_config();
        let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        let local_id = self.local_id();
        let is_on_network = pool.member(local_id).is_some_and(|member| member.link.is_some());
        let mut snapshots = self.view.snapshots().await;
        if let Some(local) = snapshots.iter_mut().find(|snapshot| snapshot.host.id == local_id) {
            local.plans = self.executor.list();
        }
        let mut requests = Vec::new();
        for member in pool.active_members() {
            let has_responded = snapshots
                .iter()
                .any(|snapshot| snapshot.host.id == member.machine);
            let is_peer = member.machine == local_id || (is_on_network && member.link.is_some());
            requests.push(self.survey_host(member, is_peer, has_responded));
        }
        let hosts = futures::future::join_all(requests).await;

        // Every host has all jobs, and a drain needs a peer anyway.
        let backup_targets = match self.replication.cluster_network().reachable_peers().first() {
            Some((_, peer)) => {
                pool_ops::drain::fetch_backup_target_hosts(peer, &api::client::RequestContext::generate())
                    .await
            }
            None => std::collections::BTreeSet::new(),
        };
        Ok(PoolSurvey {
            hosts,
            snapshots,
            backup_targets,
        })
    }

    async fn survey_host(&self, member: &PoolMember, is_peer: bool, has_responded: bool) -> SurveyedHost {
        let availability = if has_responded {
            match self.status(member.machine).await {
                Ok(status) => Availability::Available(status),
                Err(_) => Availability::Unreachable,
            }
        } else if !is_peer {
            Availability::OffNetwork
        } else if member.asleep.is_some() {
            Availability::Suspended
        } else {
            Availability::Unreachable
        };
        SurveyedHost {
            id: member.machine,
            name: member.name.clone(),
            availability,
        }
    }
}
