//! Client methods for the pool's restore points.
//!
//! An agent that predates them refuses all of these with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint).

use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::http::ApiCall;
use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{BackupExpiry, PinRestorePoint, RestorePointList};

impl Client {
    /// Lists the restore points of the pool: `GET /v1/restore-points`.
    pub async fn restore_points(&self, context: &RequestContext) -> Result<RestorePointList, ClientError> {
        let call = get("list restore points", "/v1/restore-points".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Pins or unpins a restore point: `PATCH /v1/restore-points/{backup}`.
    pub async fn pin_restore_point(
        &self,
        context: &RequestContext,
        backup: &str,
        is_pinned: bool,
    ) -> Result<RestorePointList, ClientError> {
        let body = PinRestorePoint { is_pinned };
        let call = build_call("pin a restore point", Method::PATCH, path(backup), Some(&body))?;
        self.call_json(context, with_long_response(call)).await
    }

    /// Deletes a restore point: `DELETE /v1/restore-points/{backup}`.
    pub async fn delete_restore_point(
        &self,
        context: &RequestContext,
        backup: &str,
    ) -> Result<RestorePointList, ClientError> {
        let call = build_call(
            "delete a restore point",
            Method::DELETE,
            path(backup),
            None::<&()>,
        )?;
        self.call_json(context, with_long_response(call)).await
    }

    /// Sets and confirms the pool's expiry rule: `PUT /v1/backups/expiry`.
    pub async fn set_backup_expiry(
        &self,
        context: &RequestContext,
        expiry: BackupExpiry,
    ) -> Result<RestorePointList, ClientError> {
        let path = "/v1/backups/expiry".into();
        let call = build_call("set the expiry rule", Method::PUT, path, Some(&expiry))?;
        self.call_json(context, with_long_response(call)).await
    }

    /// Fetches what a peer's backup catalog has beyond `known`. The format is private to the agents.
    #[doc(hidden)]
    pub async fn backup_catalog_changes<T: DeserializeOwned>(
        &self,
        context: &RequestContext,
        known: &impl Serialize,
    ) -> Result<T, ClientError> {
        let path = "/v1/backup-catalog/changes".into();
        let call = build_call("fetch the backup catalog", Method::POST, path, Some(known))?;
        self.call_json(context, with_long_response(call)).await
    }
}

/// Backup IDs are hexadecimal. Any other character is replaced, so that it cannot change the path.
fn path(backup: &str) -> String {
    let id = backup.replace(|character: char| !character.is_ascii_hexdigit(), "_");
    format!("/v1/restore-points/{id}")
}

fn with_long_response(call: ApiCall) -> ApiCall {
    ApiCall {
        response_bytes_max: LIST_BYTES_MAX,
        ..call
    }
}
