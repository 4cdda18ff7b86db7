//! Client methods for the pool's backup jobs.
//!
//! An agent that predates backup jobs refuses all of them with
//! [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint).

use hyper::Method;
use uuid::Uuid;

use super::backups::BACKUP_TARGET_TIMEOUT;
use super::http::ApiCall;
use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{BackupJobSet, BackupRun, BackupStatus, SetBackupJob};

impl Client {
    /// Returns the host's copy of the backup jobs: `GET /v1/backup-jobs`.
    pub async fn backup_jobs(&self, context: &RequestContext) -> Result<BackupJobSet, ClientError> {
        let call = get("list backup jobs", "/v1/backup-jobs".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Merges another copy of the backup jobs into the host's: `PATCH /v1/backup-jobs`.
    pub async fn merge_backup_jobs(
        &self,
        context: &RequestContext,
        jobs: &BackupJobSet,
    ) -> Result<BackupStatus, ClientError> {
        let call = build_call(
            "merge backup jobs",
            Method::PATCH,
            "/v1/backup-jobs".into(),
            Some(jobs),
        )?;
        self.change_backup_jobs(context, call).await
    }

    /// Creates or changes a backup job: `PUT /v1/backup-jobs/{id}`.
    ///
    /// # Errors
    /// Fails with [`BackupFailed`](crate::ErrorCode::BackupFailed) if the host cannot set up the target, or if
    /// the job was deleted.
    pub async fn set_backup_job(
        &self,
        context: &RequestContext,
        id: Uuid,
        job: &SetBackupJob,
    ) -> Result<BackupStatus, ClientError> {
        let call = build_call(
            "save a backup job",
            Method::PUT,
            format!("/v1/backup-jobs/{id}"),
            Some(job),
        )?;
        self.change_backup_jobs(context, call).await
    }

    /// Deletes a backup job, whose backups then expire: `DELETE /v1/backup-jobs/{id}`.
    pub async fn delete_backup_job(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<BackupStatus, ClientError> {
        let call = build_call(
            "delete a backup job",
            Method::DELETE,
            format!("/v1/backup-jobs/{id}"),
            None::<&()>,
        )?;
        self.change_backup_jobs(context, call).await
    }

    /// Requests a manual run on all hosts: `POST /v1/backup-jobs/{id}/runs`.
    pub async fn run_backup_job(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<BackupStatus, ClientError> {
        let call = build_call(
            "run a backup job",
            Method::POST,
            format!("/v1/backup-jobs/{id}/runs"),
            None::<&()>,
        )?;
        self.change_backup_jobs(context, call).await
    }

    /// Returns the host's part of a job's runs, newest first: `GET /v1/backup-jobs/{id}/runs`.
    pub async fn backup_runs(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<Vec<BackupRun>, ClientError> {
        let call = get(
            "list backup runs",
            format!("/v1/backup-jobs/{id}/runs"),
            LIST_BYTES_MAX,
        );
        self.call_json(context, call).await
    }

    /// Sends a change, which can make the host set up a backup target before it responds.
    pub(super) async fn change_backup_jobs(
        &self,
        context: &RequestContext,
        call: ApiCall,
    ) -> Result<BackupStatus, ClientError> {
        let call = ApiCall {
            timeout: BACKUP_TARGET_TIMEOUT,
            response_bytes_max: LIST_BYTES_MAX,
            ..call
        };
        self.call_json(context, call).await
    }
}
