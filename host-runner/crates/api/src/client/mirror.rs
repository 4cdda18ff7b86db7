//! Client methods for synchronous replication, which only agents call on their peers.
//!
//! A mirror is one unbroken stream of a guest's writes to its replica. Its ID is chosen by the guest's host.

use hyper::Method;
use uuid::Uuid;

use super::http::ApiCall;
use super::replication::REPLICA_TIMEOUT;
use super::{Client, ClientError, GuestStream, ITEM_BYTES_MAX, RequestContext, build_call, get};
use crate::{MIGRATION_PROTOCOL, MigrationReadiness, PrepareMigration, StartMirror};

impl Client {
    /// Checks that a peer can store a synchronous replica: `GET /v1/copies/{id}/mirror`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if its agent is too old.
    pub async fn check_mirror_support(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<(), ClientError> {
        let path = format!("/v1/copies/{instance}/mirror");
        let call = get("check for synchronous replication", path, ITEM_BYTES_MAX);
        self.http.call(context, call).await.map(drop)
    }

    /// Starts a mirror, which replaces any earlier one: `PUT /v1/copies/{id}/mirror/{mirror}`.
    ///
    /// # Errors
    /// Fails if the peer's replica is of another checkpoint or another owner.
    pub async fn start_mirror(
        &self,
        context: &RequestContext,
        instance: Uuid,
        mirror: Uuid,
        request: &StartMirror,
    ) -> Result<(), ClientError> {
        let path = format!("/v1/copies/{instance}/mirror/{mirror}");
        let call = ApiCall {
            timeout: REPLICA_TIMEOUT,
            ..build_call("start a mirror", Method::PUT, path, Some(request))?
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Opens the NBD connection to one disk of a mirror.
    ///
    /// # Errors
    /// Fails if the disk's connection has been opened before.
    pub async fn open_mirror_stream(
        &self,
        context: &RequestContext,
        instance: Uuid,
        mirror: Uuid,
        disk: usize,
    ) -> Result<GuestStream, ClientError> {
        let path = format!("/v1/copies/{instance}/mirror/{mirror}/disks/{disk}");
        let call = get("open a mirror stream", path, ITEM_BYTES_MAX);
        self.http.upgrade(context, call, MIGRATION_PROTOCOL).await
    }

    /// Tells a peer that the mirror has caught up, so that its data can be started: `POST
    /// /v1/copies/{id}/mirror/{mirror}`. Idempotent.
    pub async fn complete_mirror(
        &self,
        context: &RequestContext,
        instance: Uuid,
        mirror: Uuid,
    ) -> Result<(), ClientError> {
        let path = format!("/v1/copies/{instance}/mirror/{mirror}");
        let call = ApiCall {
            timeout: REPLICA_TIMEOUT,
            ..build_call("complete a mirror", Method::POST, path, None::<&()>)?
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Like [`prepare_incoming_migration`](Self::prepare_incoming_migration), but the incoming guest uses the
    /// mirror's disks: `PUT /v1/copies/{id}/mirror/{mirror}/guest`.
    pub async fn prepare_mirrored_migration(
        &self,
        context: &RequestContext,
        instance: Uuid,
        mirror: Uuid,
        request: &PrepareMigration,
    ) -> Result<MigrationReadiness, ClientError> {
        let path = format!("/v1/copies/{instance}/mirror/{mirror}/guest");
        let call = ApiCall {
            timeout: REPLICA_TIMEOUT,
            ..build_call("prepare an incoming migration", Method::PUT, path, Some(request))?
        };
        self.call_json(context, call).await
    }
}
