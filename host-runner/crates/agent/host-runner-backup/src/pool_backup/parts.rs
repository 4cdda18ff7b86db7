//! Saves and restores each part of the pool's backup. Neither match may get a wildcard.

use std::collections::BTreeMap;
use std::path::Path;

use api::membership::JoiningHost;
use api::{
    ApiError, BackupJobSet, ClusterConfig, DetailValue, ErrorCode, NetworkMode, PoolBackupPart as Part,
};
use host_runner_cluster::notifications::inherited_records;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uuid::Uuid;

use super::recovered::RecoveredSettings;
use crate::sys::clock::now;
use crate::{BackupError, BackupManager};

fn parse<T: DeserializeOwned>(copy: &Value) -> Result<T, BackupError> {
    // serde's message can quote a value, which may be a secret.
    T::deserialize(copy).map_err(|_| BackupError::UnreadablePart)
}

impl BackupManager {
    /// Collects the settings. One that cannot be read is left out, so that the others stay up to date.
    pub(super) fn save_parts(&self) -> Result<BTreeMap<Part, Value>, BackupError> {
        let mut parts = BTreeMap::new();
        for &part in Part::ALL {
            match self.save_part(part) {
                Ok(value) => _ = parts.insert(part, value),
                // Such a copy would be useless, and replace a good one.
                Err(error) if part == Part::Pool => return Err(error),
                Err(error) => tracing::error!(?part, %error, "the pool's backup lacks a part"),
            }
        }
        Ok(parts)
    }

    pub(super) fn save_part(&self, part: Part) -> Result<Value, BackupError> {
        let cluster = self.replication.cluster_network();
        Ok(match part {
            Part::Tombstones => json!(self.host_info.tombstones().for_peer(None).deleted),
            Part::Pool => json!(self.host_info.cluster_config()?),
            Part::Users => json!(self.users.registry.user_set()),
            Part::Records => {
                let mut records = cluster.records.list("");
                // Sessions end with the pool.
                records.retain(|record| record.expires_at.is_none());
                json!(records)
            }
            Part::GroupFirewalls => json!(cluster.group_firewalls.list()),
            Part::Instances => json!(cluster.instance_register.shared()),
            Part::Storages => json!(self.instances.files.storages().definitions()?),
            Part::Overcommit => json!(self.host_info.current().overcommit.clone().unwrap_or_default()),
            Part::Registries => json!(self.instances.admission.images.registries().list()?),
            Part::Notifications => json!(self.pool.notifier.inherited_target()),
            Part::Services => json!(self.pool.services.list()),
            Part::BackupTargets => json!(self.targets.set()),
            Part::BackupCatalog => json!(self.save_catalog()),
            // The job of a single host would run nowhere once that host is lost, so it is saved with the host's settings.
            Part::BackupJobs => json!(without_run_requests(self.jobs().without_host_jobs())),
            Part::HostBackupJobs => json!(self.host_job()),
            Part::RestoreTestSchedules => json!(self.restore_test_schedules()),
            Part::Templates => json!(self.templates.all()),
            Part::Unknown => return Err(BackupError::UnreadablePart),
        })
    }

    /// Applies recovered settings to this host, and returns what failed. Idempotent.
    ///
    /// # Errors
    /// Fails if this host's disk is full, because the rest would fail too.
    pub(crate) async fn restore_settings(
        &self,
        settings: &RecoveredSettings,
    ) -> Result<Vec<ApiError>, BackupError> {
        let mut problems = Vec::new();
        for (part, copy) in settings.iter() {
            if let Err(error) = Box::pin(self.restore_part(part, copy)).await {
                let cause = error.to_api();
                if self.is_own_disk_full(&cause) {
                    return Err(error);
                }

                let subject = json!(part).as_str().unwrap_or_default().replace('_', " ");
                let message = format!(
                    "cannot restore the {subject} on {}: {}",
                    self.owner().name,
                    cause.message
                );
                tracing::warn!("{message}");
                problems.push(ApiError { message, ..cause });
            }
        }
        problems.dedup();
        Ok(problems)
    }

    /// A full storage or backup target does not count: it must not keep the pool from being restored.
    pub(super) fn is_own_disk_full(&self, error: &ApiError) -> bool {
        let is_state_file = matches!(
            error.details.get("path"),
            Some(DetailValue::Text(path)) if Path::new(path).starts_with(&self.state_dir)
        );
        error.code == ErrorCode::DiskFull && is_state_file
    }

    /// Restores one copy of a part. A gossiped store merges it like that of a peer, so the latest change wins,
    /// whichever host has saved it.
    async fn restore_part(&self, part: Part, copy: &Value) -> Result<(), BackupError> {
        let cluster = self.replication.cluster_network();
        match part {
            Part::Tombstones => self
                .host_info
                .tombstones()
                .record(parse::<BTreeMap<Uuid, u64>>(copy)?)?,
            Part::Pool => self.restore_cluster_config(parse(copy)?)?,
            Part::Users => self.users.registry.merge(parse(copy)?)?,
            Part::Records => _ = cluster.merge_records(parse(copy)?)?,
            Part::GroupFirewalls => {
                cluster.scope_group_firewalls().await?;
                cluster.group_firewalls.merge(parse(copy)?)?;
            }
            Part::Instances => _ = cluster.merge_register(parse(copy)?)?,
            Part::Storages => self.restore_storages(parse(copy)?).await?,
            Part::Overcommit => self.restore_overcommit(parse(copy)?)?,
            Part::Registries => self.restore_registries(parse(copy)?)?,
            Part::Notifications => _ = cluster.merge_records(inherited_records(&parse(copy)?))?,
            Part::Services => _ = self.pool.services.merge_gossip(parse(copy)?)?,
            Part::BackupTargets => _ = self.exchange_remote_targets(parse(copy)?)?,
            Part::BackupCatalog => self.restore_catalog(parse(copy)?)?,
            Part::BackupJobs => self.merge_jobs(parse(copy)?).await?,
            Part::HostBackupJobs => self.restore_host_job(parse(copy)?).await?,
            Part::RestoreTestSchedules => self.merge_restore_test_schedules(parse(copy)?)?,
            // The response takes them to the desktop app, which uploads them again.
            Part::Templates => {}
            Part::Unknown => return Err(BackupError::UnreadablePart),
        }
        Ok(())
    }

    /// Restores the settings that are of use in any pool. Its identity comes with [`Self::join_recovered_pool`].
    fn restore_cluster_config(&self, saved: ClusterConfig) -> Result<(), BackupError> {
        self.host_info.merge_cluster_config(&ClusterConfig {
            tokens: saved.tokens,
            upkeep: saved.upkeep,
            ..self.host_info.cluster_config()?
        })?;
        Ok(())
    }

    /// Makes this host, which must be alone, a member of the recovered pool, so that instances keep their addresses.
    /// Returns why it could not join that pool's cluster network too.
    pub(crate) async fn join_recovered_pool(
        &self,
        pool: &ClusterConfig,
    ) -> Result<Option<ApiError>, BackupError> {
        let cluster = self.replication.cluster_network();
        let owner = self.owner();
        let own_entry = self.host_info.cluster_config()?.member(owner.id).cloned();
        let (address, link) = own_entry.map_or((None, None), |entry| (entry.address, entry.link));

        // A host that finds keys of another pool discards its services, which by then would be the restored ones.
        if link.is_some() {
            cluster.leave().await.map_err(|error| error.to_api())?;
        }
        let joining = JoiningHost {
            machine: owner.id,
            name: owner.name,
            address,
        };
        self.host_info
            .merge_cluster_config(&pool.with_host(&joining, now()))?;
        self.follow_pool();
        self.users.follow_pool();

        // Outside the cluster network, this host would leave the services to the lost hosts.
        let had_network = link.is_some() || pool.active_members().any(|member| member.link.is_some());
        if !had_network || self.host_info.current().network != NetworkMode::Pool {
            return Ok(None);
        }
        let joined = cluster
            .join(link.map(|link| link.hosts).unwrap_or_default())
            .await;
        Ok(joined.err().map(|error| error.to_api()))
    }
}

/// A request for a manual run is not a setting, and must not run again after a restore.
fn without_run_requests(mut set: BackupJobSet) -> BackupJobSet {
    for job in &mut set.jobs {
        job.requested_at = None;
    }
    set
}
