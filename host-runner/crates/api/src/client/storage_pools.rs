//! Client methods for storage pools: additional locations for instance disks.

use std::time::Duration;

use hyper::Method;

use super::http::ApiCall;
use super::{Client, ClientError, RequestContext, build_call};
use crate::{AddStorage, AttachCeph, MountShare, ReplaceCephKey, Storage};

/// Timeout for requests that may install a package and then try out a storage server.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(600);

impl Client {
    /// Lists the storage pools other than the default one: `GET /v1/storages`.
    pub async fn storages(&self, context: &RequestContext) -> Result<Vec<Storage>, ClientError> {
        let call = build_call(
            "list the storage pools",
            Method::GET,
            "/v1/storages".into(),
            None::<&()>,
        )?;
        self.call_json(context, call).await
    }

    /// Adds a directory as a storage pool: `POST /v1/storages`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`StorageUnfit`](crate::ErrorCode::StorageUnfit) if the directory is unsuitable for disks.
    pub async fn add_storage(
        &self,
        context: &RequestContext,
        body: &AddStorage,
    ) -> Result<Storage, ClientError> {
        let call = build_call(
            "add a storage pool",
            Method::POST,
            "/v1/storages".into(),
            Some(body),
        )?;
        self.call_json(context, call).await
    }

    /// Adds an RBD pool of a Ceph cluster as a storage pool: `POST /v1/ceph-storages`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`CephFailed`](crate::ErrorCode::CephFailed) if the host cannot use the pool.
    pub async fn attach_ceph(
        &self,
        context: &RequestContext,
        body: &AttachCeph,
    ) -> Result<Storage, ClientError> {
        let call = build_call(
            "attach a Ceph pool",
            Method::POST,
            "/v1/ceph-storages".into(),
            Some(body),
        )?;
        let timeout = VERIFY_TIMEOUT;
        self.call_json(context, ApiCall { timeout, ..call }).await
    }

    /// Replaces the cephx key of a Ceph storage pool: `PUT /v1/storages/{name}/key`.
    ///
    /// # Errors
    /// Fails with [`CephFailed`](crate::ErrorCode::CephFailed) if the new key does not work. The old one is
    /// then kept.
    pub async fn replace_ceph_key(
        &self,
        context: &RequestContext,
        name: &str,
        body: &ReplaceCephKey,
    ) -> Result<Storage, ClientError> {
        let path = format!("/v1/storages/{name}/key");
        let call = build_call("replace a Ceph key", Method::PUT, path, Some(body))?;
        let timeout = VERIFY_TIMEOUT;
        self.call_json(context, ApiCall { timeout, ..call }).await
    }

    /// Mounts an NFS or SMB share and adds it as a storage pool: `POST /v1/share-storages`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`MountFailed`](crate::ErrorCode::MountFailed) if the share cannot be mounted.
    pub async fn mount_share(
        &self,
        context: &RequestContext,
        body: &MountShare,
    ) -> Result<Storage, ClientError> {
        let call = build_call(
            "mount a network share",
            Method::POST,
            "/v1/share-storages".into(),
            Some(body),
        )?;
        let timeout = VERIFY_TIMEOUT;
        self.call_json(context, ApiCall { timeout, ..call }).await
    }

    /// Removes a storage pool: `DELETE /v1/storages/{name}`. Its data is left untouched.
    ///
    /// # Errors
    /// Fails with [`StorageInUse`](crate::ErrorCode::StorageInUse) if instances have disks in it.
    pub async fn remove_storage(&self, context: &RequestContext, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/storages/{name}");
        let call = build_call("remove a storage pool", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }
}
