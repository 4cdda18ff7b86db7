//! The client methods that the table cannot generate, because they have a query, or other arguments than the request.

use std::net::SocketAddr;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::call::ApiCall;
use super::{Client, ClientError, RequestContext};
use crate::{
    ApiRevision, AuditPage, BackupJobSet, BackupStatus, ClusterConfig, CreateInstance, DeletedInstance,
    EnableHa, EnableMetricsListener, HostInfo, Incident, Instance, JoinPool, LogLine, MetricsHistory,
    MetricsListenerStatus, MetricsRange, NewMember, OffsiteCopy, OwnershipClaim, PeerAnnouncement,
    PinRestorePoint, PowerAction, PromoteReplica, RecoverQuorum, ReinstallInstance, RestoreBackup,
    RestorePointList, RestoreTestScheduleSet, Schedule, SetHostPower, Task, TombstoneSet, UpdateHost,
    operations,
};

impl Client {
    /// Returns a client that sends every request to the pool API with a user's secret or an API token, over this
    /// client's connector. It has only that user's rights, and cannot open [ports](Self::port).
    ///
    /// Its calls fail with status 401 if the secret is not valid.
    #[must_use]
    pub fn as_user(&self, secret: &str) -> Self {
        Self {
            http: Arc::new(self.http.for_pool_api(secret)),
        }
    }

    /// Sets the restore test schedule of a backup job, or disables it with `None`: `PUT` or `DELETE
    /// /v1/backup-jobs/{id}/restore-test`.
    ///
    /// # Errors
    /// Fails with [`BackupFailed`](crate::ErrorCode::BackupFailed) if the host does not have the job.
    pub async fn set_restore_test_schedule(
        &self,
        context: &RequestContext,
        job: Uuid,
        schedule: Option<&Schedule>,
    ) -> Result<RestoreTestScheduleSet, ClientError> {
        const OPERATION: &str = "schedule restore tests";
        let call = match schedule {
            Some(schedule) => ApiCall::new(&operations::SET_RESTORE_TEST_SCHEDULE, OPERATION, &[&job])
                .with_json(schedule)?,
            None => ApiCall::new(&operations::DISABLE_RESTORE_TEST_SCHEDULE, OPERATION, &[&job]),
        };
        self.call_json(context, call).await
    }

    /// Rolls an instance back to a snapshot, with the agent's default for the present state: `POST
    /// /v1/instances/{id}/snapshots/{snapshot}/revert`.
    pub async fn revert(
        &self,
        context: &RequestContext,
        id: Uuid,
        snapshot: Uuid,
    ) -> Result<Instance, ClientError> {
        self.revert_with_options(context, id, snapshot, &crate::RollBack::default())
            .await
    }

    /// Pins or unpins a restore point: `PATCH /v1/restore-points/{backup}`.
    pub async fn pin_restore_point(
        &self,
        context: &RequestContext,
        backup: &str,
        is_pinned: bool,
    ) -> Result<RestorePointList, ClientError> {
        let call = ApiCall::new(&operations::PIN_RESTORE_POINT, "pin a restore point", &[&backup])
            .with_json(&PinRestorePoint { is_pinned })?;
        self.call_json(context, call).await
    }

    /// Fetches what a peer's backup catalog has beyond `known`. The format is private to the agents.
    #[doc(hidden)]
    pub async fn backup_catalog_changes<T: DeserializeOwned>(
        &self,
        context: &RequestContext,
        known: &impl Serialize,
    ) -> Result<T, ClientError> {
        let call = ApiCall::new(
            &operations::FETCH_CATALOG_CHANGES,
            "fetch the backup catalog",
            &[],
        )
        .with_json(known)?;
        self.call_json(context, call).await
    }

    /// Enables replication, or changes its settings: `PUT /v1/instances/{id}/copy`. Idempotent.
    pub async fn enable_replication(
        &self,
        context: &RequestContext,
        id: Uuid,
        config: &crate::ReplicationConfig,
    ) -> Result<Instance, ClientError> {
        self.enable_replication_with_options(context, id, &(*config).into())
            .await
    }

    /// Migrates an instance to a host, which chooses the storage pools: `PUT /v1/instances/{id}/move`.
    pub async fn migrate_instance(
        &self,
        context: &RequestContext,
        id: Uuid,
        request: &crate::MigrateInstance,
    ) -> Result<Instance, ClientError> {
        self.migrate_instance_with_options(context, id, &(*request).into())
            .await
    }

    /// Restores a backup to one storage pool, or to those that the host chooses: `POST /v1/backups/restore`.
    pub async fn restore_backup_to(
        &self,
        context: &RequestContext,
        request: &crate::RestoreRequest,
    ) -> Result<BackupStatus, ClientError> {
        self.restore_backup_with_options(context, &request.clone().into())
            .await
    }

    /// Promotes a replica, so that the instance runs on this host: `POST /v1/copies/{id}/start`. Idempotent.
    ///
    /// # Errors
    /// See [`create`](Self::create).
    pub async fn promote_replica(
        &self,
        context: &RequestContext,
        instance: Uuid,
        request: PromoteReplica,
    ) -> Result<Instance, ClientError> {
        self.promote_replica_with_options(context, instance, request.into())
            .await
    }

    /// Enables the metrics listener, or changes its address: `PUT /v1/metrics-listener`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`PortTaken`](crate::ErrorCode::PortTaken) if the port is in use, or with
    /// [`OutOfRange`](crate::ErrorCode::OutOfRange) if the host cannot listen on the address.
    pub async fn enable_metrics_listener(
        &self,
        context: &RequestContext,
        address: SocketAddr,
        public: Option<bool>,
    ) -> Result<MetricsListenerStatus, ClientError> {
        let call = ApiCall::new(
            &operations::ENABLE_METRICS_LISTENER,
            "enable the metrics listener",
            &[],
        )
        .with_json(&EnableMetricsListener { address, public })?;
        self.call_json(context, call).await
    }

    /// Sends the host an updated cluster configuration, or joins it to another pool: `PUT /v1/pool`. Returns
    /// the resulting configuration. Idempotent.
    ///
    /// # Errors
    /// Fails with [`ConflictingSpec`](crate::ErrorCode::ConflictingSpec) if the host belongs to a different
    /// pool that has other members.
    pub async fn join_pool(
        &self,
        context: &RequestContext,
        pool: ClusterConfig,
    ) -> Result<ClusterConfig, ClientError> {
        let call = ApiCall::new(&operations::JOIN_POOL, "update the cluster configuration", &[])
            .with_json(&JoinPool { pool })?;
        self.call_json(context, call).await
    }

    /// Admits a host that has [joined](Self::enter_pool) the pool: `PUT /v1/pool/members/{id}`. Returns the resulting
    /// cluster configuration. Idempotent.
    pub async fn add_pool_member(
        &self,
        context: &RequestContext,
        new: &NewMember,
    ) -> Result<ClusterConfig, ClientError> {
        let call =
            ApiCall::new(&operations::ADD_MEMBER, "add a host", &[&new.member.machine]).with_json(new)?;
        self.call_json(context, call).await
    }

    /// Removes a host from the pool: `DELETE /v1/pool/members/{id}`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the pool depends on the host, or if the host is
    /// unreachable and `force` is not set.
    pub async fn remove_pool_member(
        &self,
        context: &RequestContext,
        host: Uuid,
        force: bool,
    ) -> Result<(), ClientError> {
        let call = ApiCall::new(&operations::REMOVE_MEMBER, "remove a host", &[&host])
            .with_query("force", Some(force));
        self.http.call(context, call).await.map(drop)
    }

    /// Returns what the host announces to its peers about its instances: `GET /v1/neighbours`. With
    /// `known_revision`, this is a long poll that returns when the revision changes or after several seconds.
    pub async fn peer_announcement(
        &self,
        context: &RequestContext,
        known_revision: Option<&str>,
    ) -> Result<PeerAnnouncement, ClientError> {
        let call = ApiCall::new(
            &operations::GET_PEER_ANNOUNCEMENT,
            "get the peer announcement",
            &[],
        )
        .with_query("known", known_revision);
        self.call_json(context, call).await
    }

    /// Returns the deletions that a peer has recorded, unless it has `known_revision`: `GET /v1/tombstones`.
    pub async fn tombstones(
        &self,
        context: &RequestContext,
        known_revision: &str,
    ) -> Result<TombstoneSet, ClientError> {
        let call = ApiCall::new(&operations::GET_TOMBSTONES, "list deletions", &[])
            .with_query("known", Some(known_revision));
        self.call_json(context, call).await
    }

    /// Returns the pool records whose key starts with `prefix`, or none if they still have `known_revision`: `GET /v1/records`.
    pub async fn records(
        &self,
        context: &RequestContext,
        prefix: &str,
        known_revision: Option<&str>,
    ) -> Result<crate::RecordSet, ClientError> {
        let call = ApiCall::new(&operations::LIST_RECORDS, "read the pool records", &[])
            .with_query("prefix", Some(prefix))
            .with_query("known", known_revision);
        self.call_json(context, call).await
    }

    /// Sends ownership claims to a peer: `POST /v1/ownership`. Idempotent.
    ///
    /// # Errors
    /// See [`ownership_claims`](Self::ownership_claims).
    pub async fn announce_claims(
        &self,
        context: &RequestContext,
        claims: &[OwnershipClaim],
    ) -> Result<(), ClientError> {
        let call =
            ApiCall::new(&operations::ANNOUNCE_CLAIMS, "announce ownership", &[]).with_json(&claims)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Sets whether the host is draining, and so accepts no new instances: `PATCH /v1/host`.
    pub async fn set_draining(
        &self,
        context: &RequestContext,
        draining: bool,
    ) -> Result<HostInfo, ClientError> {
        let request = UpdateHost {
            draining: Some(draining),
            moves_replicas: None,
        };
        self.update_host(context, &request).await
    }

    /// Changes whether the host is draining, and whether its replicas move: `PATCH /v1/host`.
    pub async fn update_host(
        &self,
        context: &RequestContext,
        request: &UpdateHost,
    ) -> Result<HostInfo, ClientError> {
        let call = ApiCall::new(&operations::UPDATE_HOST, "update the host", &[]).with_json(request)?;
        self.call_json(context, call).await
    }

    /// Creates or updates an instance: `PUT /v1/instances/{id}`. Idempotent.
    ///
    /// # Errors
    /// Each validation rule of [`InstanceSpec`](crate::InstanceSpec) has its own error code. If the host
    /// lacks resources, the code is [`InsufficientMemory`](crate::ErrorCode::InsufficientMemory) or similar,
    /// with the amounts in the details.
    pub async fn create(
        &self,
        context: &RequestContext,
        id: Uuid,
        create: &CreateInstance,
    ) -> Result<Instance, ClientError> {
        let call =
            ApiCall::new(&operations::CREATE_INSTANCE, "create an instance", &[&id]).with_json(create)?;
        self.call_json(context, call).await
    }

    /// Like [`create`](Self::create), but lets the host restart a guest that cannot take the change. The result
    /// then still has the former generation.
    pub async fn update_with_restart(
        &self,
        context: &RequestContext,
        id: Uuid,
        update: &CreateInstance,
    ) -> Result<Instance, ClientError> {
        let call = ApiCall::new(&operations::CREATE_INSTANCE, "change an instance", &[&id])
            .with_query("restart", Some(true))
            .with_json(update)?;
        self.call_json(context, call).await
    }

    /// Lists the instances with this name: `GET /v1/instances?name=NAME`.
    pub async fn instances_named(
        &self,
        context: &RequestContext,
        name: &str,
    ) -> Result<Vec<Instance>, ClientError> {
        let call = ApiCall::new(&operations::LIST_INSTANCES, "look for an instance", &[])
            .with_query("name", Some(name));
        self.call_json(context, call).await
    }

    /// Deletes an instance: `DELETE /v1/instances/{id}`. The agent retains it in the recycle
    /// bin for a limited time.
    ///
    /// # Errors
    /// Fails with [`InstanceNotFound`](crate::ErrorCode::InstanceNotFound) if the instance does not exist.
    pub async fn delete(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let call = ApiCall::new(&operations::DELETE_INSTANCE, "delete an instance", &[&id]);
        self.http.call(context, call).await.map(drop)
    }

    /// Reinstalls an instance by replacing it with a new one, `new_id`, which is returned: `POST
    /// /v1/instances/{id}/reset`.
    ///
    /// # Errors
    /// Fails like [`start`](Self::start) if the new instance could not start; in that case nothing changes.
    pub async fn reinstall(
        &self,
        context: &RequestContext,
        id: Uuid,
        new_id: Uuid,
    ) -> Result<Instance, ClientError> {
        let call = ApiCall::new(&operations::REINSTALL_INSTANCE, "reinstall an instance", &[&id])
            .with_json(&ReinstallInstance { id: new_id })?;
        self.call_json(context, call).await
    }

    /// Lists the instances in the recycle bin: `GET /v1/deleted-instances`.
    pub async fn deleted_instances(
        &self,
        context: &RequestContext,
    ) -> Result<Vec<DeletedInstance>, ClientError> {
        let call = ApiCall::new(&operations::LIST_DELETED_INSTANCES, "list deleted instances", &[]);
        self.call_json(context, call).await
    }

    /// Returns the host's recorded resource usage: `GET /v1/metrics`.
    pub async fn host_metrics(
        &self,
        context: &RequestContext,
        range: MetricsRange,
    ) -> Result<MetricsHistory, ClientError> {
        let call = ApiCall::new(&operations::GET_HOST_METRICS, "get the host's metrics", &[])
            .with_query("range", Some(range.as_str()));
        self.call_json(context, call).await
    }

    /// Returns an instance's recorded resource usage: `GET /v1/instances/{id}/metrics`.
    pub async fn instance_metrics(
        &self,
        context: &RequestContext,
        id: Uuid,
        range: MetricsRange,
    ) -> Result<MetricsHistory, ClientError> {
        let call = ApiCall::new(
            &operations::GET_INSTANCE_METRICS,
            "get an instance's metrics",
            &[&id],
        )
        .with_query("range", Some(range.as_str()));
        self.call_json(context, call).await
    }

    /// Removes the `failed` hosts, starts a new cluster store on the others, and fails their instances over:
    /// `POST /v1/failover/recovery`.
    ///
    /// # Errors
    /// Fails with [`ReplacementFailed`](crate::ErrorCode::ReplacementFailed) if the pool has quorum, or a failed host responds.
    pub async fn recover_quorum(
        &self,
        context: &RequestContext,
        failed: Vec<Uuid>,
    ) -> Result<Task, ClientError> {
        let call = ApiCall::new(&operations::RECOVER_QUORUM, "recover quorum", &[])
            .with_json(&RecoverQuorum { failed })?;
        self.call_json(context, call).await
    }

    /// Returns the agent's recent log lines numbered above `after`, oldest first: `GET /v1/log`.
    pub async fn log(&self, context: &RequestContext, after: u32) -> Result<Vec<LogLine>, ClientError> {
        let call = ApiCall::new(&operations::LIST_LOG_LINES, "read the agent log", &[])
            .with_query("after", Some(after));
        self.call_json(context, call).await
    }

    /// Powers off, suspends or reboots the host: `POST /v1/host/power`. The connection may close before the
    /// response arrives.
    ///
    /// # Errors
    /// Fails with [`PowerFailed`](crate::ErrorCode::PowerFailed) if the host cannot perform the action.
    pub async fn set_host_power(
        &self,
        context: &RequestContext,
        action: PowerAction,
    ) -> Result<(), ClientError> {
        let call = ApiCall::new(&operations::SET_HOST_POWER, "change the host's power state", &[])
            .with_json(&SetHostPower { action })?;
        self.http.call(context, call).await.map(drop)
    }

    /// Lists the pool's incidents, newest first: `GET /v1/incidents`.
    pub async fn incidents(
        &self,
        context: &RequestContext,
        only_open: bool,
    ) -> Result<Vec<Incident>, ClientError> {
        let call = ApiCall::new(&operations::LIST_INCIDENTS, "list incidents", &[])
            .with_query("open", Some(only_open));
        self.call_json(context, call).await
    }

    /// Enables high availability (HA), so that the pool automatically restarts instances on another host when
    /// theirs fails: `PUT /v1/failover`. The given hosts run the cluster store (etcd). Idempotent.
    ///
    /// # Errors
    /// Fails with [`LinkFailed`](crate::ErrorCode::LinkFailed) if one of the hosts is not on the cluster
    /// network.
    pub async fn enable_ha(
        &self,
        context: &RequestContext,
        hosts: Vec<Uuid>,
    ) -> Result<ClusterConfig, ClientError> {
        let call = ApiCall::new(&operations::ENABLE_HA, "enable high availability", &[])
            .with_json(&EnableHa { machines: hosts })?;
        self.call_json(context, call).await
    }

    /// Starts restoring an instance from a backup: `POST /v1/backups/restore`. Returns immediately; `GET
    /// /v1/backups` reports progress.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) while another restore of the instance is queued.
    pub async fn restore_backup(
        &self,
        context: &RequestContext,
        request: &RestoreBackup,
    ) -> Result<BackupStatus, ClientError> {
        self.restore_backup_to(context, &request.clone().into()).await
    }

    /// Returns the part of `jobs` that the agent can [merge](Self::merge_backup_jobs). A 0.4.0 agent refuses a request
    /// with the jobs of single hosts.
    pub async fn mergeable_backup_jobs(
        &self,
        context: &RequestContext,
        jobs: &BackupJobSet,
    ) -> Result<BackupJobSet, ClientError> {
        let has_host_jobs = jobs.jobs.iter().any(|job| job.spec.host.is_some());
        if has_host_jobs && self.host(context).await?.revision() < ApiRevision::V0_5 {
            return Ok(jobs.clone().without_host_jobs());
        }
        Ok(jobs.clone())
    }

    /// Sets the off-site copy of a job, or disables it: `PUT` or `DELETE /v1/backup-jobs/{id}/offsite-copy`.
    pub async fn set_offsite_copy(
        &self,
        context: &RequestContext,
        job: Uuid,
        copy: Option<&OffsiteCopy>,
    ) -> Result<BackupStatus, ClientError> {
        const OPERATION: &str = "change an off-site copy";
        let call = match copy {
            Some(copy) => ApiCall::new(&operations::SET_OFFSITE_COPY, OPERATION, &[&job]).with_json(copy)?,
            None => ApiCall::new(&operations::DISABLE_OFFSITE_COPY, OPERATION, &[&job]),
        };
        self.call_json(context, call).await
    }

    /// Returns one page of the host's audit log, newest entries first: `GET /v1/audit`. To fetch the next
    /// older page, pass the current page's `earlier` cursor as `before`.
    pub async fn audit(
        &self,
        context: &RequestContext,
        before: Option<&str>,
    ) -> Result<AuditPage, ClientError> {
        let before = before.filter(|before| before.bytes().all(|byte| byte.is_ascii_digit()));
        let call =
            ApiCall::new(&operations::GET_AUDIT_PAGE, "read the audit log", &[]).with_query("before", before);
        self.call_json(context, call).await
    }

    /// Like [`audit`](Self::audit), from the pool's copies of the log of `host`: `GET /v1/audit-copies/{id}`.
    pub async fn audit_copy(
        &self,
        context: &RequestContext,
        host: Uuid,
        before: Option<&str>,
    ) -> Result<AuditPage, ClientError> {
        let call = ApiCall::new(
            &operations::GET_AUDIT_COPY_PAGE,
            "read a copy of the audit log",
            &[&host],
        );
        self.call_json(context, call.with_query("before", before)).await
    }

    /// Returns one page of a peer's own copy of the audit log of `host`: `GET /v1/kept-audit/{id}`.
    #[doc(hidden)]
    pub async fn kept_audit(
        &self,
        context: &RequestContext,
        host: Uuid,
        before: Option<u64>,
    ) -> Result<AuditPage, ClientError> {
        let call = ApiCall::new(
            &operations::GET_KEPT_AUDIT_PAGE,
            "read a copy of the audit log",
            &[&host],
        );
        self.call_json(context, call.with_query("before", before)).await
    }
}
