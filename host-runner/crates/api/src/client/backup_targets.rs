//! Client methods for remote backup targets and off-site copies.
//!
//! An agent that predates them refuses all of these with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint).

use std::time::Duration;

use hyper::Method;
use uuid::Uuid;

use super::http::ApiCall;
use super::{Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{
    BackupStatus, OffsiteCopy, RemoteTargetKey, RemoteTargetList, RemoteTargetSet, RemoteTargetTest,
    SetRemoteTarget,
};

/// Exceeds the time after which the host reports a server as unreachable.
const TEST_TIMEOUT: Duration = Duration::from_secs(40);

impl Client {
    /// Returns the host's copy of the remote targets, without secrets: `GET /v1/backup-targets`.
    pub async fn remote_targets(&self, context: &RequestContext) -> Result<RemoteTargetList, ClientError> {
        let call = get("list backup targets", "/v1/backup-targets".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Creates or changes a remote target without testing it: `PUT /v1/backup-targets/{id}`.
    pub async fn set_remote_target(
        &self,
        context: &RequestContext,
        id: Uuid,
        target: &SetRemoteTarget,
    ) -> Result<BackupStatus, ClientError> {
        let path = format!("/v1/backup-targets/{id}");
        let call = build_call("save a backup target", Method::PUT, path, Some(target))?;
        self.change_backup_jobs(context, call).await
    }

    /// Deletes a remote target and retains its backups: `DELETE /v1/backup-targets/{id}`.
    pub async fn delete_remote_target(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<BackupStatus, ClientError> {
        let path = format!("/v1/backup-targets/{id}");
        let call = build_call("delete a backup target", Method::DELETE, path, None::<&()>)?;
        self.change_backup_jobs(context, call).await
    }

    /// Tests settings without saving them: `POST /v1/backup-targets/{id}/test`.
    pub async fn test_remote_target(
        &self,
        context: &RequestContext,
        id: Uuid,
        target: &SetRemoteTarget,
    ) -> Result<RemoteTargetTest, ClientError> {
        let path = format!("/v1/backup-targets/{id}/test");
        let call = ApiCall {
            timeout: TEST_TIMEOUT,
            ..build_call("test a backup target", Method::POST, path, Some(target))?
        };
        self.call_json(context, call).await
    }

    /// Returns the public key of an SFTP target, or the one that it gets if this host creates it:
    /// `GET /v1/backup-targets/{id}/ssh-key`.
    pub async fn remote_target_key(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<RemoteTargetKey, ClientError> {
        let path = format!("/v1/backup-targets/{id}/ssh-key");
        let call = get("get the key of a backup target", path, ITEM_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Merges another copy of the targets into the host's, and returns the result with its secrets:
    /// `POST /v1/backup-targets/exchange`.
    pub async fn exchange_remote_targets(
        &self,
        context: &RequestContext,
        targets: &RemoteTargetSet,
    ) -> Result<RemoteTargetSet, ClientError> {
        let path = "/v1/backup-targets/exchange".into();
        let call = ApiCall {
            response_bytes_max: LIST_BYTES_MAX,
            ..build_call("exchange backup targets", Method::POST, path, Some(targets))?
        };
        self.call_json(context, call).await
    }

    /// Sets the off-site copy of a job, or disables it: `PUT` or `DELETE /v1/backup-jobs/{id}/offsite-copy`.
    pub async fn set_offsite_copy(
        &self,
        context: &RequestContext,
        job: Uuid,
        copy: Option<&OffsiteCopy>,
    ) -> Result<BackupStatus, ClientError> {
        let method = if copy.is_some() {
            Method::PUT
        } else {
            Method::DELETE
        };
        let path = format!("/v1/backup-jobs/{job}/offsite-copy");
        let call = build_call("change an off-site copy", method, path, copy)?;
        self.change_backup_jobs(context, call).await
    }
}
