//! Restores a whole pool from its backups and the recovery key.
//!
//! The host that gets the request makes a [`plan`], restores the settings, and gives each host its instances. It keeps
//! no state of its own: settings merge, and a plan leaves out what the pool has, so after an interruption the same
//! request does the rest.

mod hosts;
mod placement;
mod plan;
mod selection;
mod source;
mod warnings;

use std::cmp::Reverse;

use api::{
    ApiError, BackupLocation, PlannedRestore, PoolRestorePlan, PoolRestoreRequest, PoolRestoreScope,
    RestoreAllResponse, StartedPoolRestore,
};
use futures::future::{BoxFuture, join_all};
use host_runner_cluster::services::awaited_members;
use uuid::Uuid;

pub use self::hosts::HostReadiness;
pub use self::plan::NeedsCache;

use self::hosts::{HostSurvey, RestoreAssignment};
use self::plan::PreparedRestore;
use self::source::SourceContents;
use crate::cluster::instance_register::RecoveredRegister;
use crate::pool_backup::RecoveredSettings;
use crate::restore_queue::{PendingRestore, RestoreSource};
use crate::sys::clock::now;
use crate::{BackupError, BackupManager};

fn goes_to(entry: &PlannedRestore, host: Uuid) -> bool {
    entry.host.as_ref().is_some_and(|chosen| chosen.id == host)
}

impl BackupManager {
    /// Returns what [`restore_pool`](Self::restore_pool) would do.
    pub fn preview_pool_restore(
        &self,
        request: PoolRestoreRequest,
    ) -> BoxFuture<'_, Result<PoolRestorePlan, BackupError>> {
        Box::pin(async move { Ok(self.prepare_pool_restore(&request).await?.plan) })
    }

    /// Restores the settings of a pool, and queues its instances on the hosts that can run them.
    ///
    /// # Errors
    /// Fails if there are no backups, the recovery key does not open them, or another restore is in progress.
    pub fn restore_pool(
        &self,
        request: PoolRestoreRequest,
    ) -> BoxFuture<'_, Result<StartedPoolRestore, BackupError>> {
        Box::pin(async move {
            self.ensure_settings_are_readable()?;
            let _restoring = self
                .pool_restore_lock
                .try_lock()
                .map_err(|_| BackupError::RestoreInProgress)?;
            let prepared = Box::pin(self.prepare_pool_restore(&request)).await?;
            Box::pin(self.carry_out(prepared)).await
        })
    }

    /// Restores a pool for a client that follows only this host's queue.
    pub async fn restore_all(&self, location: &BackupLocation) -> Result<RestoreAllResponse, BackupError> {
        let request = PoolRestoreRequest {
            place: location.clone(),
            host: Some(self.replication.host_id()),
            ..PoolRestoreRequest::default()
        };
        let StartedPoolRestore { plan, templates, .. } = self.restore_pool(request).await?;

        let mut instances = Vec::new();
        for entry in plan.instances {
            match (entry.host, entry.problem) {
                (Some(_), _) => instances.push(entry.new_name.unwrap_or(entry.name)),
                // The response has no other way to say that an instance is missing.
                (None, Some(problem)) => return Err(problem.into()),
                (None, None) => {}
            }
        }
        Ok(RestoreAllResponse {
            pool: plan.pool.filter(|pool| pool.is_joined).map(|pool| pool.name),
            instances,
            templates,
        })
    }

    async fn carry_out(&self, prepared: PreparedRestore) -> Result<StartedPoolRestore, BackupError> {
        let PreparedRestore {
            mut plan,
            source,
            register,
            hosts,
            joins,
        } = prepared;
        // A queued instance is on no host yet, so this plan might restore it a second time.
        if hosts.readiness.values().any(|host| host.is_restoring) {
            return Err(BackupError::RestoreInProgress);
        }

        // The pool comes first, because the stores are scoped to it, and instances get their addresses from it.
        let mut problems = Vec::new();
        if let Some(pool) = &joins {
            problems.extend(self.join_recovered_pool(pool).await?);
        }

        let settings = match plan.scope {
            PoolRestoreScope::Everything | PoolRestoreScope::Settings => source.settings.clone(),
            PoolRestoreScope::Instances => RecoveredSettings::default(),
        };
        // Before the services are back, or they would create empty members under the names of the restored ones.
        self.announce_members(&plan, &settings).await?;

        // No instance is queued before every host has the settings: once the pool has one, a repeated request
        // restores only instances.
        if plan.scope != PoolRestoreScope::Instances {
            problems.extend(self.spread_settings(&settings, &hosts).await?);
        }

        let mut requests = Vec::new();
        for &host in hosts.readiness.keys() {
            let mut entries: Vec<_> = plan
                .instances
                .iter()
                .filter(|entry| goes_to(entry, host))
                .collect();
            entries.sort_by_key(|entry| Reverse(self.restore_needs.start_priority(entry)));
            let assignment = RestoreAssignment {
                coordinator: self.replication.host_id(),
                settings: RecoveredSettings::default(),
                restores: entries
                    .into_iter()
                    .filter_map(|entry| self.queue_entry(entry, &source, &register))
                    .collect(),
            };
            if !assignment.restores.is_empty() {
                requests.push(async move { (host, self.assign(host, assignment).await) });
            }
        }
        for (host, result) in join_all(requests).await {
            match result {
                Ok(more) => problems.extend(more),
                Err(error) => problems.push(self.withdraw_host(&mut plan, host, &error)),
            }
        }

        Ok(StartedPoolRestore {
            plan,
            problems,
            templates: source.settings.templates(),
        })
    }

    /// Restores the settings here, and then on the other hosts. Returns why some were not restored.
    ///
    /// # Errors
    /// Fails if a host does not confirm that it has dealt with them.
    async fn spread_settings(
        &self,
        settings: &RecoveredSettings,
        hosts: &HostSurvey,
    ) -> Result<Vec<ApiError>, BackupError> {
        let coordinator = self.replication.host_id();
        let failed_on = |host: Uuid, error: BackupError| BackupError::SettingsNotRestored {
            host: self.replication.host_name(host),
            cause: error.to_api().message,
        };

        let restored = self.restore_settings(settings).await;
        let mut problems = restored.map_err(|error| failed_on(coordinator, error))?;

        let mut requests = Vec::new();
        for &host in hosts.readiness.keys().filter(|host| **host != coordinator) {
            let assignment = RestoreAssignment {
                coordinator,
                settings: settings.for_peers(),
                restores: Vec::new(),
            };
            requests.push(async move { (host, self.assign(host, assignment).await) });
        }
        for (host, result) in join_all(requests).await {
            problems.extend(result.map_err(|error| failed_on(host, error))?);
        }
        Ok(problems)
    }

    /// Tells the services which of their members to wait for.
    async fn announce_members(
        &self,
        plan: &PoolRestorePlan,
        settings: &RecoveredSettings,
    ) -> Result<(), ApiError> {
        let mut services = settings.services();
        services.extend(
            self.pool
                .services
                .list()
                .into_iter()
                .filter(|service| !service.ended),
        );

        let cluster = self.replication.cluster_network();
        cluster
            .publish(awaited_members::changes(
                &cluster.records,
                &services,
                &plan.instances,
            ))
            .await
    }

    fn queue_entry(
        &self,
        entry: &PlannedRestore,
        source: &SourceContents,
        register: &RecoveredRegister,
    ) -> Option<PendingRestore> {
        let backup = entry.backup.as_ref()?;
        let opened = source.repositories.get(&backup.machine)?;
        Some(PendingRestore {
            id: entry.id,
            name: entry.new_name.as_ref().unwrap_or(&entry.name).clone(),
            backup: backup.backup.clone(),
            source: Some(RestoreSource {
                target: self.shared_form(opened.target.clone(), backup.machine),
                password: opened.repository.password.clone(),
            }),
            new_name: None,
            rehearsal: None,
            storage: None,
            storages: Vec::new(),
            preserve_run_state: true,
            // The instance may have migrated after its last backup, and its new host may not have the register yet.
            epoch_floor: register
                .entries
                .get(&entry.id)
                .map_or(0, |registered| registered.epoch),
            requested_at: now(),
            interruptions: 0,
            displaced: None,
            is_id_released: false,
            error: None,
        })
    }

    /// Records that a host has not confirmed its part. Its instances go to no other host, because it may have them.
    fn withdraw_host(&self, plan: &mut PoolRestorePlan, host: Uuid, error: &BackupError) -> ApiError {
        let name = self.replication.host_name(host);
        let problem = ApiError {
            message: format!("{name} did not take its part of the restore: {error}; restore the pool again"),
            ..error.to_api()
        };
        for entry in plan.instances.iter_mut().filter(|entry| goes_to(entry, host)) {
            entry.host = None;
            entry.problem = Some(problem.clone());
        }
        problem
    }
}
