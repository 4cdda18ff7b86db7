//! Client methods for replication and migration, including those that agents call on their peers.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use uuid::Uuid;

use super::http::ApiCall;
use super::{
    Client, ClientError, GuestStream, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, TRANSFER_TIMEOUT,
    build_call, get, percent_encode,
};
use crate::{
    Instance, InstancePresence, MIGRATION_PROTOCOL, MigrateInstance, MigrationChannel, MigrationReadiness,
    MissingFiles, PrepareMigration, PromoteReplica, PromoteReplicaOptions, ReplicaChunk, ReplicaOffer,
    ReplicationConfig, StoredReplica,
};

/// Allows for scanning a replica's files and for a disk that has to spin up.
pub(super) const REPLICA_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Enables replication of an instance's disks to another host: `PUT /v1/instances/{id}/copy`. The first
    /// run starts immediately.
    ///
    /// # Errors
    /// Fails with [`CopyFailed`](crate::ErrorCode::CopyFailed) if the destination is not a peer on the
    /// cluster network.
    pub async fn enable_replication(
        &self,
        context: &RequestContext,
        instance: Uuid,
        settings: &ReplicationConfig,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/copy");
        let call = build_call("enable replication", Method::PUT, path, Some(settings))?;
        self.call_json(context, call).await
    }

    /// Disables replication: `DELETE /v1/instances/{id}/copy`. The existing replica is removed as soon as its
    /// host is reachable.
    pub async fn disable_replication(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/copy");
        let call = build_call("disable replication", Method::DELETE, path, None::<&()>)?;
        self.call_json(context, call).await
    }

    /// Starts migrating an instance to another host: `PUT /v1/instances/{id}/move`. Returns immediately;
    /// events report progress.
    ///
    /// # Errors
    /// See [`enable_replication`](Self::enable_replication).
    pub async fn migrate_instance(
        &self,
        context: &RequestContext,
        instance: Uuid,
        request: &MigrateInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/move");
        let call = build_call("migrate an instance", Method::PUT, path, Some(request))?;
        self.call_json(context, call).await
    }

    /// Cancels a migration, or clears a failed one: `DELETE /v1/instances/{id}/move`.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) once the handover to the destination has
    /// started.
    pub async fn cancel_migration(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/move");
        let call = build_call("cancel a migration", Method::DELETE, path, None::<&()>)?;
        self.call_json(context, call).await
    }

    /// Lists the replicas that the host stores for other hosts' instances: `GET /v1/copies`.
    pub async fn replicas(&self, context: &RequestContext) -> Result<Vec<StoredReplica>, ClientError> {
        self.call_json(context, get("list replicas", "/v1/copies".into(), LIST_BYTES_MAX))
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

    /// Promotes a replica like [`promote_replica`](Self::promote_replica), with the option to force the
    /// promotion.
    ///
    /// # Errors
    /// Also fails with [`MayRunElsewhere`](crate::ErrorCode::MayRunElsewhere) if `force` is required but not
    /// set.
    pub async fn promote_replica_with_options(
        &self,
        context: &RequestContext,
        instance: Uuid,
        request: PromoteReplicaOptions,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/copies/{instance}/start");
        let call = build_call("promote a replica", Method::POST, path, Some(&request))?;
        let call = ApiCall {
            timeout: REPLICA_TIMEOUT,
            ..call
        };
        self.call_json(context, call).await
    }

    /// Removes a replica: `DELETE /v1/copies/{id}`.
    pub async fn remove_replica(&self, context: &RequestContext, instance: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/copies/{instance}");
        let call = build_call("remove a replica", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Offers a peer a point-in-time replica of an instance's disks, and returns the files that the peer is
    /// missing: `PUT /v1/copies/{id}`. Idempotent.
    ///
    /// # Errors
    /// Fails if the peer lacks disk space or could not run the instance.
    pub async fn offer_replica(
        &self,
        context: &RequestContext,
        instance: Uuid,
        offer: &ReplicaOffer,
    ) -> Result<MissingFiles, ClientError> {
        let path = format!("/v1/copies/{instance}");
        let call = build_call("offer a replica", Method::PUT, path, Some(offer))?;
        let call = ApiCall {
            timeout: REPLICA_TIMEOUT,
            ..call
        };
        self.call_json(context, call).await
    }

    /// Uploads one chunk of a replica file to a peer: `POST /v1/copies/{id}/files/{file}`. Idempotent.
    ///
    /// # Errors
    /// Fails if the peer is out of disk space.
    pub async fn upload_replica_chunk(
        &self,
        context: &RequestContext,
        instance: Uuid,
        file: &str,
        chunk: &ReplicaChunk,
        bytes: Bytes,
    ) -> Result<(), ClientError> {
        let ReplicaChunk {
            at,
            before,
            total,
            stamp,
        } = chunk;
        let path = format!(
            "/v1/copies/{instance}/files/{file}?at={at}&before={before}&total={total}&stamp={}",
            percent_encode(stamp)
        );
        let content_type = HeaderValue::from_static("application/octet-stream");
        let call = ApiCall {
            method: Method::POST,
            body: bytes,
            headers: vec![(CONTENT_TYPE, content_type)],
            timeout: TRANSFER_TIMEOUT,
            ..get("upload a replica", path, ITEM_BYTES_MAX)
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Prepares a peer that has a replica of the instance to receive its live migration: `PUT
    /// /v1/copies/{id}/guest`.
    ///
    /// # Errors
    /// Fails if the peer cannot host the instance at all.
    pub async fn prepare_incoming_migration(
        &self,
        context: &RequestContext,
        instance: Uuid,
        request: &PrepareMigration,
    ) -> Result<MigrationReadiness, ClientError> {
        let path = format!("/v1/copies/{instance}/guest");
        let call = build_call("prepare an incoming migration", Method::PUT, path, Some(request))?;
        let call = ApiCall {
            timeout: REPLICA_TIMEOUT,
            ..call
        };
        self.call_json(context, call).await
    }

    /// Opens a disk or memory stream to the hypervisor on the destination of a live migration.
    ///
    /// # Errors
    /// Fails if the destination is not waiting for this migration.
    pub async fn open_migration_stream(
        &self,
        context: &RequestContext,
        instance: Uuid,
        channel: MigrationChannel,
    ) -> Result<GuestStream, ClientError> {
        let path = format!("/v1/copies/{instance}/guest/{}", channel.path_segment());
        let call = get("open a migration stream", path, ITEM_BYTES_MAX);
        self.http.upgrade(context, call, MIGRATION_PROTOCOL).await
    }

    /// Completes a live migration, so that the destination takes ownership of the instance and resumes the
    /// guest: `POST /v1/copies/{id}/guest`. Idempotent.
    ///
    /// # Errors
    /// Fails if the destination has not received the complete guest state. It then does not own the instance,
    /// and never will through this migration.
    pub async fn complete_migration(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/copies/{instance}/guest");
        let call = build_call("complete a migration", Method::POST, path, None::<&()>)?;
        let call = ApiCall {
            timeout: REPLICA_TIMEOUT,
            ..call
        };
        self.call_json(context, call).await
    }

    /// Queries whether a peer that stored a replica now has the instance itself: `GET /v1/copies/{id}`.
    pub async fn instance_presence(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<InstancePresence, ClientError> {
        let path = format!("/v1/copies/{instance}");
        self.call_json(context, get("locate an instance", path, ITEM_BYTES_MAX))
            .await
    }
}
