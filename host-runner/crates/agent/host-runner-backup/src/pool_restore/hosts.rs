//! What the host that coordinates a restore asks of each host, itself included.

use std::collections::BTreeMap;

use api::client::RequestContext;
use api::{ApiError, ErrorCode, HostSnapshot};
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::pool_backup::RecoveredSettings;
use crate::restore_queue::PendingRestore;
use crate::target::BackupTarget;
use crate::{BackupError, BackupManager, lock};

/// Whether a host can take part in a restore.
#[derive(Debug, Serialize, Deserialize)]
pub struct HostReadiness {
    pub reaches_backups: bool,
    pub is_restoring: bool,
    /// The names of the instances of which it has a replica.
    pub replicas: BTreeMap<Uuid, String>,
}

/// One host's part of the restore of a pool. It has secrets.
#[derive(Serialize, Deserialize)]
pub struct RestoreAssignment {
    pub(super) coordinator: Uuid,
    pub(super) settings: RecoveredSettings,
    pub(super) restores: Vec<PendingRestore>,
}

/// The reachable hosts of this pool.
pub struct HostSurvey {
    pub snapshots: Vec<HostSnapshot>,
    /// Lacks the hosts that have failed to report it.
    pub readiness: BTreeMap<Uuid, HostReadiness>,
}

impl HostSurvey {
    pub fn is_reachable(&self, host: Uuid) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.host.id == host)
    }

    /// Returns the hosts that have a storage pool of this name.
    pub fn with_storage(&self, name: Option<&str>) -> Vec<Uuid> {
        let has_it = |snapshot: &&HostSnapshot| {
            snapshot
                .usage
                .storages
                .iter()
                .any(|storage| Some(storage.name.as_str()) == name)
        };
        self.snapshots
            .iter()
            .filter(has_it)
            .map(|snapshot| snapshot.host.id)
            .collect()
    }

    pub fn has_replica(&self, host: Uuid, instance: Uuid) -> bool {
        self.readiness
            .get(&host)
            .is_some_and(|readiness| readiness.replicas.contains_key(&instance))
    }

    pub fn reaches_backups(&self, host: Uuid) -> bool {
        self.readiness
            .get(&host)
            .is_some_and(|readiness| readiness.reaches_backups)
    }
}

fn parse_response<T: DeserializeOwned>(response: Value) -> Result<T, BackupError> {
    serde_json::from_value(response)
        .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()).into())
}

impl BackupManager {
    /// Asks all hosts whether they can restore from these repositories.
    pub(super) async fn survey_hosts(&self, repositories: &[BackupTarget]) -> HostSurvey {
        let snapshots = Box::pin(self.pool.view.snapshots()).await;
        let hosts: Vec<Uuid> = snapshots.iter().map(|snapshot| snapshot.host.id).collect();
        let requests = hosts
            .into_iter()
            .map(|host| async move { Some((host, self.ask_readiness(host, repositories).await.ok()?)) });
        let readiness = join_all(requests).await.into_iter().flatten().collect();
        HostSurvey { snapshots, readiness }
    }

    async fn ask_readiness(
        &self,
        host: Uuid,
        repositories: &[BackupTarget],
    ) -> Result<HostReadiness, BackupError> {
        if host == self.replication.host_id() {
            return Ok(self.restore_readiness(repositories.to_vec()).await);
        }
        let client = self.replication.client(host)?;
        let response = client
            .survey_for_restore(&RequestContext::generate(), &json!(repositories))
            .await;
        parse_response(response.map_err(|error| error.to_api())?)
    }

    /// Reports whether this host can restore from these repositories.
    pub async fn restore_readiness(&self, repositories: Vec<BackupTarget>) -> HostReadiness {
        let mut reaches_backups = true;
        for target in repositories {
            if self
                .ensure_repository_exists(&self.local_form(target))
                .await
                .is_err()
            {
                reaches_backups = false;
                break;
            }
        }

        let replicas = self.replication.replicas.list().into_iter();
        HostReadiness {
            reaches_backups,
            is_restoring: lock(&self.settings)
                .restore_queue
                .iter()
                .any(PendingRestore::is_active),
            replicas: replicas.map(|replica| (replica.id, replica.spec.name)).collect(),
        }
    }

    /// Gives a host its part of the restore, and returns why it could not restore some settings.
    pub(super) async fn assign(
        &self,
        host: Uuid,
        assignment: RestoreAssignment,
    ) -> Result<Vec<ApiError>, BackupError> {
        if host == self.replication.host_id() {
            return self.accept_assignment(assignment).await;
        }
        let client = self.replication.client(host)?;
        let response = client
            .assign_restores(&RequestContext::generate(), &json!(assignment))
            .await;
        parse_response(response.map_err(|error| error.to_api())?)
    }

    /// Restores settings and queues instances. Returns why it could not restore some settings.
    ///
    /// # Errors
    /// Fails if the disk is full, if another restore is in progress, or if one would replace an instance or a replica.
    pub async fn accept_assignment(
        &self,
        assignment: RestoreAssignment,
    ) -> Result<Vec<ApiError>, BackupError> {
        let RestoreAssignment {
            coordinator,
            settings,
            mut restores,
        } = assignment;
        if coordinator != self.replication.host_id() {
            Box::pin(self.fetch_jobs(vec![coordinator])).await;
        }
        let problems = self.restore_settings(&settings).await?;

        let local = self.local_instances().await;
        for restore in &mut restores {
            // What this host has may be newer than the backup.
            if local.contains(&restore.id) || self.replication.replicas.get(restore.id).is_some() {
                return Err(BackupError::AlreadyPresent {
                    name: restore.name.clone(),
                });
            }
            if let Some(source) = &mut restore.source {
                source.target = self.local_form(source.target.clone());
            }
        }
        if !restores.is_empty() {
            self.enqueue_restores(restores)?;
        }
        Ok(problems)
    }

    /// Names a repository as all hosts understand it. Only this host sees those that it stores as directories.
    pub(super) fn shared_form(&self, target: BackupTarget, owner: Uuid) -> BackupTarget {
        if target != BackupTarget::in_dir(self.hosted.root(), owner) {
            return target;
        }
        BackupTarget::Host {
            target_host: self.replication.host_id(),
            owner,
        }
    }

    /// The inverse of [`Self::shared_form`].
    pub(crate) fn local_form(&self, target: BackupTarget) -> BackupTarget {
        match target {
            BackupTarget::Host { target_host, owner } if target_host == self.replication.host_id() => {
                BackupTarget::in_dir(self.hosted.root(), owner)
            }
            other => other,
        }
    }
}
