//! Tasks in the pool API: those of the instances that the caller covers, from all reachable hosts.
//!
//! Tasks of images and plans are left out, because the pool API exposes neither.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use api::client::RequestContext;
use api::{ApiError, ErrorCode, PooledTask, Task, TaskKind};
use axum::Json;
use axum::body::Bytes;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use uuid::Uuid;

use super::principal::Principal;
use super::{PoolApi, forward_remote};
use crate::server::error::ErrorResponse;
use crate::server::extract::parse_canonical_uuid;
use crate::server::query::check_parameters;
use crate::server::tasks::not_found;

impl PoolApi {
    /// Handles a request whose path is `/v1/tasks` followed by `path`.
    pub(super) async fn handle_tasks(
        &self,
        principal: &Principal,
        path: &[&str],
        parts: Parts,
        body: Bytes,
    ) -> Result<Response, ErrorResponse> {
        check_parameters(&parts.uri, &[])?;
        let id = match (path, &parts.method) {
            ([], &Method::GET) => return Ok(Json(self.list_tasks(principal).await).into_response()),
            ([], _) => return self.forward_local(principal, parts, body).await,
            ([id, ..], _) => parse_canonical_uuid(id)?,
        };
        let mut tasks = self.list_tasks(principal).await.into_iter();
        let pooled = tasks.find(|pooled| pooled.task.id == id);
        let pooled = pooled.ok_or_else(|| not_found(id))?;
        if parts.method == Method::GET && path.len() == 1 {
            return Ok(Json(pooled).into_response());
        }
        // A task must not give a token control over an operation that it could not have started.
        let is_controllable = matches!(pooled.task.kind, TaskKind::Migration | TaskKind::Replication);
        if !is_controllable || principal.is_restricted() {
            let message = "the pool API can cancel, retry or dismiss only migration and replication tasks, and not with a token that is \
                restricted to groups";
            return Err(ApiError::new(ErrorCode::NotAllowed, message).into());
        }
        if pooled.machine == self.api.replication.host_id() {
            self.forward_local(principal, parts, body).await
        } else {
            forward_remote(&self.client(pooled.machine)?, principal, parts, body).await
        }
    }

    /// Lists the tasks that `principal` may see, newest first.
    async fn list_tasks(&self, principal: &Principal) -> Vec<PooledTask> {
        let snapshots = self.api.pool_view.snapshots().await;
        let instances = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        let covered: BTreeSet<Uuid> = instances
            .filter(|instance| principal.covers(instance))
            .map(|instance| instance.id)
            .collect();
        let is_visible = |instance: Uuid| !principal.is_restricted() || covered.contains(&instance);
        let mut requests = Vec::new();
        for snapshot in &snapshots {
            requests.push(self.host_tasks(snapshot.host.id));
        }
        let per_host = futures::future::join_all(requests).await;
        let mut tasks: Vec<PooledTask> = per_host.into_iter().flatten().collect();
        tasks.retain(|pooled| pooled.task.target.instance.is_some_and(is_visible));
        if principal.is_restricted() {
            for pooled in &mut tasks {
                hide_backup_error(&mut pooled.task);
            }
        }
        tasks.sort_by_key(|pooled| Reverse(pooled.task.started_at));
        tasks
    }

    /// Returns a host's tasks, or none if it is unreachable.
    async fn host_tasks(&self, machine: Uuid) -> Vec<PooledTask> {
        let tasks = if machine == self.api.replication.host_id() {
            self.api.history.tasks().await
        } else if let Some(client) = self.api.cluster_network.client(machine) {
            client
                .tasks(&RequestContext::generate())
                .await
                .unwrap_or_default()
        } else {
            Vec::new()
        };
        tasks
            .into_iter()
            .map(|task| PooledTask { machine, task })
            .collect()
    }
}

/// Reduces the error of a backup or restore to its code. The message may name the host's repository, which a
/// token that is restricted to groups must not see.
fn hide_backup_error(task: &mut Task) {
    if matches!(
        task.kind,
        TaskKind::Backup
            | TaskKind::BackupBrowse
            | TaskKind::FileRestore
            | TaskKind::OffsiteCopy
            | TaskKind::Restore
            | TaskKind::RestoreTest
    ) && let Some(error) = &mut task.error
    {
        let message = "a token that is restricted to groups cannot see the cause; ask an administrator";
        *error = ApiError::new(error.code, message);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::state::events::EventLog;
    use crate::state::tasks::{TaskLog, TaskSpec};

    #[test]
    fn only_backup_and_restore_errors_are_hidden() {
        let dir = tempfile::tempdir().unwrap();
        let log = TaskLog::open(dir.path(), &Arc::new(EventLog::new(1)));
        for (kind, is_hidden) in [
            (TaskKind::Backup, true),
            (TaskKind::Restore, true),
            (TaskKind::RestoreTest, true),
            (TaskKind::Migration, false),
        ] {
            let error = ApiError::new(ErrorCode::BackupFailed, "cannot read /mnt/vault");
            let spec = TaskSpec::for_instance(kind, Uuid::nil(), "web-1");
            log.fail(spec, error.with("path", "/mnt/vault"));
            let mut task = log.list().remove(0);
            hide_backup_error(&mut task);
            let json = serde_json::to_string(&task).unwrap();
            assert_eq!(json.contains("vault"), !is_hidden, "{json}");
            assert_eq!(task.error.unwrap().code, ErrorCode::BackupFailed);
        }
    }
}
