//! Client methods for managing users, and for calling the pool API as one.
//!
//! An agent that predates users refuses all of them with
//! [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint).

use std::sync::Arc;

use hyper::Method;
use uuid::Uuid;

use super::http::ApiCall;
use super::{
    Client, ClientError, EventStream, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, build_call, get,
};
use crate::{HostCharges, PoolEvent, PooledInstance, SavedUser, SetUsers, UserSet, UserStatus};

impl Client {
    /// Lists the pool's users with their usage, ordered by name: `GET /v1/users`.
    pub async fn users(&self, context: &RequestContext) -> Result<Vec<UserStatus>, ClientError> {
        let call = get("list users", "/v1/users".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Creates or updates users, all or none: `POST /v1/users`. The response has the order of the request, and
    /// is the only one that contains the secrets of new users.
    ///
    /// # Errors
    /// Fails if a user is invalid, or with [`NameTaken`](crate::ErrorCode::NameTaken) if a name exists and
    /// `update_existing` is not set.
    pub async fn set_users(
        &self,
        context: &RequestContext,
        request: &SetUsers,
    ) -> Result<Vec<SavedUser>, ClientError> {
        let call = ApiCall {
            response_bytes_max: LIST_BYTES_MAX,
            ..build_call("save users", Method::POST, "/v1/users".into(), Some(request))?
        };
        self.call_json(context, call).await
    }

    /// Removes a user and leaves their instances as they are: `DELETE /v1/users/{id}`. Idempotent.
    pub async fn remove_user(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let call = build_call(
            "remove a user",
            Method::DELETE,
            format!("/v1/users/{id}"),
            None::<&()>,
        )?;
        self.http.call(context, call).await.map(drop)
    }

    /// Replaces a user's personal secret: `POST /v1/users/{id}/secret`.
    ///
    /// # Errors
    /// Fails with [`UserNotFound`](crate::ErrorCode::UserNotFound) if the user does not exist.
    pub async fn issue_user_secret(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<SavedUser, ClientError> {
        let path = format!("/v1/users/{id}/secret");
        let call = build_call("issue a secret", Method::POST, path, None::<&()>)?;
        self.call_json(context, call).await
    }

    /// Returns the host's copy of the users: `GET /v1/user-set`.
    pub async fn user_set(&self, context: &RequestContext) -> Result<UserSet, ClientError> {
        let call = get("read the users", "/v1/user-set".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Merges another copy of the users into the host's: `PATCH /v1/user-set`.
    pub async fn merge_users(&self, context: &RequestContext, users: &UserSet) -> Result<(), ClientError> {
        let call = build_call("merge users", Method::PATCH, "/v1/user-set".into(), Some(users))?;
        self.http.call(context, call).await.map(drop)
    }

    /// Returns what a peer contributes to the users' usage: `GET /v1/quota-charges`.
    pub async fn quota_charges(&self, context: &RequestContext) -> Result<HostCharges, ClientError> {
        let call = get("read quota charges", "/v1/quota-charges".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Returns a client that sends every request to the pool API with a user's secret or an API token, over this
    /// client's connector. It has only that user's rights, and cannot open [ports](Self::port).
    ///
    /// Its calls fail with status 401 if the secret is not valid.
    #[must_use]
    pub fn as_user(&self, secret: &str) -> Self {
        Self {
            http: Arc::new(self.http.for_pool_api(secret)),
        }
    }

    /// Returns the [calling user](Self::as_user): `GET /v1/me`.
    pub async fn me(&self, context: &RequestContext) -> Result<UserStatus, ClientError> {
        let call = get("get the current user", "/v1/me".into(), ITEM_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Lists the instances that the [calling user](Self::as_user) sees on all reachable hosts, oldest first:
    /// `GET /v1/instances`.
    pub async fn pool_instances(&self, context: &RequestContext) -> Result<Vec<PooledInstance>, ClientError> {
        let call = get("list instances", "/v1/instances".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Streams the instances that the [calling user](Self::as_user) sees, then their changes: `GET /v1/events`.
    pub async fn pool_events(&self, context: &RequestContext) -> Result<EventStream<PoolEvent>, ClientError> {
        let call = get("read events", "/v1/events".into(), LIST_BYTES_MAX);
        let (connection, body) = self.http.stream(context, call).await?;
        Ok(EventStream::for_pool(connection, body))
    }
}
