//! Client methods for backup and restore.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use uuid::Uuid;

use super::http::ApiCall;
use super::{
    BoxedStream, Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, TRANSFER_TIMEOUT,
    build_call, get,
};
use crate::{
    BackupConfig, BackupInfo, BackupLocation, BackupStatus, DesktopTemplates, HostedRepository, RecoveryKey,
    RestoreAllResponse, RestoreBackup, RestoreRequest,
};

/// Allows for reading a backup directory on a slow network share.
pub(super) const BACKUP_TARGET_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Returns the host's backup status: `GET /v1/backups`.
    pub async fn backups(&self, context: &RequestContext) -> Result<BackupStatus, ClientError> {
        self.call_json(
            context,
            get("get the backup status", "/v1/backups".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// Enables backups of the host's instances: `PUT /v1/backups`. The first backups start immediately.
    ///
    /// # Errors
    /// Fails with [`BackupFailed`](crate::ErrorCode::BackupFailed) if the backup target cannot be used.
    pub async fn enable_backups(
        &self,
        context: &RequestContext,
        settings: &BackupConfig,
    ) -> Result<BackupStatus, ClientError> {
        let call = build_call(
            "enable backups",
            Method::PUT,
            "/v1/backups".into(),
            Some(settings),
        )?;
        let call = ApiCall {
            timeout: BACKUP_TARGET_TIMEOUT,
            ..call
        };
        self.call_json(context, call).await
    }

    /// Disables backups: `DELETE /v1/backups`. Their backups expire as those of a deleted job.
    pub async fn disable_backups(&self, context: &RequestContext) -> Result<BackupStatus, ClientError> {
        let path = "/v1/backups".into();
        self.call_json(
            context,
            build_call("disable backups", Method::DELETE, path, None::<&()>)?,
        )
        .await
    }

    /// Starts a backup of every instance now: `POST /v1/backups/run`.
    pub async fn run_backups(&self, context: &RequestContext) -> Result<BackupStatus, ClientError> {
        let path = "/v1/backups/run".into();
        self.call_json(
            context,
            build_call("run backups", Method::POST, path, None::<&()>)?,
        )
        .await
    }

    /// Retries the failed backups now: `POST /v1/backups/run/again`.
    pub async fn retry_backups(&self, context: &RequestContext) -> Result<BackupStatus, ClientError> {
        let call = build_call(
            "retry backups",
            Method::POST,
            "/v1/backups/run/again".into(),
            None::<&()>,
        )?;
        self.call_json(context, call).await
    }

    /// Starts verifying all data in the repository: `POST /v1/backups/check`. `GET /v1/backups` reports the
    /// result.
    ///
    /// # Errors
    /// Fails with [`BackupFailed`](crate::ErrorCode::BackupFailed) if backups are disabled.
    pub async fn check_backups(&self, context: &RequestContext) -> Result<BackupStatus, ClientError> {
        let path = "/v1/backups/check".into();
        self.call_json(
            context,
            build_call("check backups", Method::POST, path, None::<&()>)?,
        )
        .await
    }

    /// Starts removing the backups that a check found damaged: `DELETE /v1/backups/damaged`.
    ///
    /// # Errors
    /// Fails with [`BackupFailed`](crate::ErrorCode::BackupFailed) if backups are disabled.
    pub async fn remove_damaged_backups(
        &self,
        context: &RequestContext,
    ) -> Result<BackupStatus, ClientError> {
        let path = "/v1/backups/damaged".into();
        self.call_json(
            context,
            build_call("remove damaged backups", Method::DELETE, path, None::<&()>)?,
        )
        .await
    }

    /// Generates a recovery key: `POST /v1/backups/key`. The host does not store it.
    pub async fn recovery_key(&self, context: &RequestContext) -> Result<RecoveryKey, ClientError> {
        let path = "/v1/backups/key".into();
        self.call_json(
            context,
            build_call("generate a recovery key", Method::POST, path, None::<&()>)?,
        )
        .await
    }

    /// Lists the backups in a backup target: `POST /v1/backups/find`.
    ///
    /// # Errors
    /// Fails with [`BackupFailed`](crate::ErrorCode::BackupFailed) if there are no backups or the key does
    /// not decrypt them.
    pub async fn find_backups(
        &self,
        context: &RequestContext,
        location: &BackupLocation,
    ) -> Result<Vec<BackupInfo>, ClientError> {
        let call = build_call(
            "find backups",
            Method::POST,
            "/v1/backups/find".into(),
            Some(location),
        )?;
        let call = ApiCall {
            timeout: BACKUP_TARGET_TIMEOUT,
            response_bytes_max: LIST_BYTES_MAX,
            ..call
        };
        self.call_json(context, call).await
    }

    /// Starts restoring an instance from a backup: `POST /v1/backups/restore`. Returns immediately; `GET
    /// /v1/backups` reports progress.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) while another restore is in progress.
    pub async fn restore_backup(
        &self,
        context: &RequestContext,
        request: &RestoreBackup,
    ) -> Result<BackupStatus, ClientError> {
        self.restore_backup_to(context, &request.clone().into()).await
    }

    /// Restores an instance like [`restore_backup`](Self::restore_backup), but to a chosen storage pool.
    ///
    /// # Errors
    /// Also fails with [`StorageLost`](crate::ErrorCode::StorageLost) if the host cannot use that storage
    /// pool.
    pub async fn restore_backup_to(
        &self,
        context: &RequestContext,
        request: &RestoreRequest,
    ) -> Result<BackupStatus, ClientError> {
        let path = "/v1/backups/restore".into();
        let call = build_call("restore a backup", Method::POST, path, Some(request))?;
        let call = ApiCall {
            timeout: BACKUP_TARGET_TIMEOUT,
            ..call
        };
        self.call_json(context, call).await
    }

    /// Retries whatever the last restore failed to restore: `POST /v1/backups/restore/again`.
    ///
    /// # Errors
    /// Fails with [`BackupFailed`](crate::ErrorCode::BackupFailed) if there is nothing to retry.
    pub async fn retry_restore(&self, context: &RequestContext) -> Result<BackupStatus, ClientError> {
        let path = "/v1/backups/restore/again".into();
        self.call_json(
            context,
            build_call("retry a restore", Method::POST, path, None::<&()>)?,
        )
        .await
    }

    /// Starts restoring every instance in a backup target that is not already in the pool: `POST
    /// /v1/backups/restore/all`. Returns immediately; `GET /v1/backups` reports progress.
    ///
    /// # Errors
    /// See [`find_backups`](Self::find_backups) and [`restore_backup`](Self::restore_backup).
    pub async fn restore_all(
        &self,
        context: &RequestContext,
        location: &BackupLocation,
    ) -> Result<RestoreAllResponse, ClientError> {
        let path = "/v1/backups/restore/all".into();
        let call = ApiCall {
            timeout: BACKUP_TARGET_TIMEOUT,
            response_bytes_max: LIST_BYTES_MAX,
            ..build_call("restore all backups", Method::POST, path, Some(location))?
        };
        self.call_json(context, call).await
    }

    /// Uploads the desktop app's templates, which the host stores alongside its backups: `PUT
    /// /v1/backups/templates`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent does not support storing
    /// templates.
    pub async fn upload_templates(
        &self,
        context: &RequestContext,
        templates: &DesktopTemplates,
    ) -> Result<(), ClientError> {
        let path = "/v1/backups/templates".into();
        let call = ApiCall {
            timeout: TRANSFER_TIMEOUT,
            ..build_call("upload templates", Method::PUT, path, Some(templates))?
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Lists the backup repositories that a peer stores for other hosts: `GET /v1/held-backups`.
    pub async fn hosted_repositories(
        &self,
        context: &RequestContext,
    ) -> Result<Vec<HostedRepository>, ClientError> {
        let call = get(
            "list hosted backup repositories",
            "/v1/held-backups".into(),
            LIST_BYTES_MAX,
        );
        self.call_json(context, call).await
    }

    /// Stores a metadata file on a peer, alongside the calling host's backups: `PUT
    /// /v1/held-backups/notes/{name}`.
    ///
    /// # Errors
    /// Fails if the peer is out of disk space.
    pub async fn upload_backup_metadata(
        &self,
        context: &RequestContext,
        name: &str,
        content: Bytes,
    ) -> Result<(), ClientError> {
        let content_type = HeaderValue::from_static("application/octet-stream");
        let path = format!("/v1/held-backups/notes/{name}");
        let call = ApiCall {
            method: Method::PUT,
            body: content,
            headers: vec![(CONTENT_TYPE, content_type)],
            timeout: TRANSFER_TIMEOUT,
            ..get("upload backup metadata", path, ITEM_BYTES_MAX)
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Returns the cluster metadata that a peer stores alongside the backups of `owner`, encrypted and
    /// Base64-encoded: `GET /v1/held-backups/{machine}/pool`.
    pub async fn backup_cluster_metadata(
        &self,
        context: &RequestContext,
        owner: Uuid,
    ) -> Result<Option<String>, ClientError> {
        let path = format!("/v1/held-backups/{owner}/pool");
        let call = ApiCall {
            timeout: TRANSFER_TIMEOUT,
            ..get("get backed-up cluster metadata", path, LIST_BYTES_MAX)
        };
        self.call_json(context, call).await
    }

    /// Opens a raw stream to the agent's socket, for a program that has its own HTTP client.
    ///
    /// # Errors
    /// Fails if the agent is unreachable.
    pub async fn open(&self) -> Result<BoxedStream, ClientError> {
        self.http.open().await
    }
}
