//! Client methods for restore tests.
//!
//! An agent that predates restore tests refuses all of them with
//! [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint).

use hyper::Method;
use uuid::Uuid;

use super::http::ApiCall;
use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{RestoreTest, RestoreTestScheduleSet, Schedule, StartRestoreTest, Task};

impl Client {
    /// Queues a restore test of an instance's newest backup and returns its task: `POST
    /// /v1/backups/restore-tests/{id}`.
    ///
    /// # Errors
    /// Fails with [`BackupFailed`](crate::ErrorCode::BackupFailed) if the host has no backup of the instance.
    pub async fn start_restore_test(
        &self,
        context: &RequestContext,
        instance: Uuid,
        request: StartRestoreTest,
    ) -> Result<Task, ClientError> {
        let path = format!("/v1/backups/restore-tests/{instance}");
        let call = build_call("start a restore test", Method::POST, path, Some(&request))?;
        self.call_json(context, call).await
    }

    /// Returns the host's results for an instance, newest first: `GET /v1/backups/restore-tests/{id}`.
    pub async fn restore_tests(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Vec<RestoreTest>, ClientError> {
        let path = format!("/v1/backups/restore-tests/{instance}");
        self.call_json(context, get("list restore tests", path, LIST_BYTES_MAX))
            .await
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
        let method = schedule.map_or(Method::DELETE, |_| Method::PUT);
        let path = format!("/v1/backup-jobs/{job}/restore-test");
        let call = ApiCall {
            response_bytes_max: LIST_BYTES_MAX,
            ..build_call("schedule restore tests", method, path, schedule)?
        };
        self.call_json(context, call).await
    }

    /// Returns the host's copy of the restore test schedules: `GET /v1/restore-test-schedules`.
    pub async fn restore_test_schedules(
        &self,
        context: &RequestContext,
    ) -> Result<RestoreTestScheduleSet, ClientError> {
        let path = "/v1/restore-test-schedules".into();
        self.call_json(context, get("list restore test schedules", path, LIST_BYTES_MAX))
            .await
    }

    /// Merges another copy of the restore test schedules into the host's: `PATCH /v1/restore-test-schedules`.
    pub async fn merge_restore_test_schedules(
        &self,
        context: &RequestContext,
        schedules: &RestoreTestScheduleSet,
    ) -> Result<RestoreTestScheduleSet, ClientError> {
        let path = "/v1/restore-test-schedules".into();
        let call = ApiCall {
            response_bytes_max: LIST_BYTES_MAX,
            ..build_call(
                "merge restore test schedules",
                Method::PATCH,
                path,
                Some(schedules),
            )?
        };
        self.call_json(context, call).await
    }
}
