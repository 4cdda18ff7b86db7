//! Client methods for tasks.

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::Task;

impl Client {
    /// Lists the host's tasks, newest first: `GET /v1/tasks`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent predates tasks.
    pub async fn tasks(&self, context: &RequestContext) -> Result<Vec<Task>, ClientError> {
        self.call_json(context, get("list tasks", "/v1/tasks".into(), LIST_BYTES_MAX))
            .await
    }

    /// Returns one task: `GET /v1/tasks/{id}`.
    pub async fn task(&self, context: &RequestContext, id: Uuid) -> Result<Task, ClientError> {
        let call = get("read a task", format!("/v1/tasks/{id}"), ITEM_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Cancels a running task, or dismisses a finished one: `DELETE /v1/tasks/{id}`.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the task is running and cannot be cancelled.
    pub async fn delete_task(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/tasks/{id}");
        let call = build_call("cancel or dismiss a task", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Starts a task's operation again: `POST /v1/tasks/{id}/retry`.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the task cannot be retried.
    pub async fn retry_task(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/tasks/{id}/retry");
        let call = build_call("retry a task", Method::POST, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }
}
