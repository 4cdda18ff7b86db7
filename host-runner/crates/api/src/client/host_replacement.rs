//! Client methods that replace a host, and that recover from the permanent loss of quorum.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use uuid::Uuid;

use super::http::ApiCall;
use super::updates::SURVEY_TIMEOUT;
use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, build_call, get, percent_encode};
use crate::{RecoverQuorum, ReplaceHost, ReplacementPreview, Task};

const PATH: &str = "/v1/host-replacement";
/// Covers restic's largest pack file on a slow link.
const BACKUP_FILE_TIMEOUT: Duration = Duration::from_secs(900);
const BACKUP_FILE_BYTES_MAX: usize = 256 << 20;

impl Client {
    /// Returns what it would do if this host replaced another: `POST /v1/host-replacement/preview`.
    pub async fn preview_host_replacement(
        &self,
        context: &RequestContext,
        request: ReplaceHost,
    ) -> Result<ReplacementPreview, ClientError> {
        let path = format!("{PATH}/preview");
        let call = ApiCall {
            timeout: SURVEY_TIMEOUT,
            response_bytes_max: LIST_BYTES_MAX,
            ..build_call("preview a host replacement", Method::POST, path, Some(&request))?
        };
        self.call_json(context, call).await
    }

    /// Makes this host replace another: `PUT /v1/host-replacement`. Idempotent while the task runs.
    ///
    /// # Errors
    /// Fails with the preview's obstacle.
    pub async fn replace_host(
        &self,
        context: &RequestContext,
        request: ReplaceHost,
    ) -> Result<Task, ClientError> {
        let call = ApiCall {
            timeout: SURVEY_TIMEOUT,
            ..build_call("replace a host", Method::PUT, PATH.to_owned(), Some(&request))?
        };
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
        let (path, body) = ("/v1/failover/recovery".to_owned(), RecoverQuorum { failed });
        let call = ApiCall {
            timeout: SURVEY_TIMEOUT,
            ..build_call("recover quorum", Method::POST, path, Some(&body))?
        };
        self.call_json(context, call).await
    }

    /// Reads a file or a listing of the repository that this host stores for `owner`: `GET
    /// /v1/held-backups/{id}/files`. `path` is as in restic's REST protocol.
    pub async fn hosted_backup_file(
        &self,
        context: &RequestContext,
        owner: Uuid,
        path: &str,
    ) -> Result<Bytes, ClientError> {
        let path = format!("/v1/held-backups/{owner}/files?path={}", percent_encode(path));
        let call = ApiCall {
            timeout: BACKUP_FILE_TIMEOUT,
            ..get("copy a backup file", path, BACKUP_FILE_BYTES_MAX)
        };
        self.http.call(context, call).await
    }
}
