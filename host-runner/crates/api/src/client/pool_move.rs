//! Client methods for moving an instance to another pool: those for the two hosts' administrators, and those that
//! the source host calls on the destination.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use uuid::Uuid;

use super::http::ApiCall;
use super::replication::REPLICA_TIMEOUT;
use super::ssh::{self, SshSession};
use super::{
    Client, ClientError, GuestStream, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, build_call, get,
};
use crate::{
    ARRIVAL_PROTOCOL, ApiError, CommitArrival, ErrorCode, Instance, OpenArrival, PoolArrival, SshEndpoint,
    StartPoolMove, Task,
};

/// The source logs in to the destination before it answers. Longer than the agent's own limit for a request.
const START_TIMEOUT: Duration = Duration::from_secs(40);
const AUTHORIZE_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Starts moving an instance of this host to the host of `destination`, which is in another pool, and returns
    /// the task on this host. Nothing more is needed from the caller.
    ///
    /// This host logs in to the destination with a new key that can only deliver this instance. It uses the
    /// session's address, or `address` if it knows the destination under another one.
    ///
    /// # Errors
    /// Fails if either host refuses, or this host cannot log in to the destination. Nothing has then changed.
    pub async fn move_to_pool(
        &self,
        context: &RequestContext,
        instance: &Instance,
        destination: &SshSession,
        address: Option<&str>,
    ) -> Result<Task, ApiError> {
        let (receiver, arrival) = (Client::new(Arc::new(destination.clone())), Uuid::now_v7());
        let request = OpenArrival {
            instance: instance.id,
            name: instance.spec.name.clone(),
        };
        let opened = receiver.open_arrival(context, arrival, &request).await;
        opened.map_err(|error| explain(&error, "the destination host"))?;
        let start = async {
            let endpoint = destination.endpoint();
            let request = StartPoolMove {
                arrival,
                private_key: authorize_new_key(destination, arrival).await?,
                destination: SshEndpoint {
                    address: address.map_or(endpoint.address.clone(), str::to_owned),
                    ..endpoint
                },
            };
            let started = self.start_pool_move(context, instance.id, &request).await;
            started.map_err(|error| explain(&error, "the instance's host"))
        };
        let result = start.await;
        // Should the cleanup fail too, the unused arrival expires.
        if result.is_err() && receiver.abort_arrival(context, arrival).await.is_ok() {
            let _removed = run_receive(destination, &format!("{arrival} --revoke"), String::new()).await;
        }
        result
    }

    /// Starts sending an instance to an arrival in another pool: `PUT /v1/instances/{id}/pool-move`. Idempotent.
    /// [`move_to_pool`](Self::move_to_pool) also prepares the destination.
    pub async fn start_pool_move(
        &self,
        context: &RequestContext,
        instance: Uuid,
        request: &StartPoolMove,
    ) -> Result<Task, ClientError> {
        let path = format!("/v1/instances/{instance}/pool-move");
        let call = ApiCall {
            timeout: START_TIMEOUT,
            ..build_call(
                "move an instance to another pool",
                Method::PUT,
                path,
                Some(request),
            )?
        };
        self.call_json(context, call).await
    }

    /// Gives up a move whose destination does not say whether it has taken the instance over:
    /// `DELETE /v1/instances/{id}/pool-move`. The instance stays stopped.
    pub async fn abandon_pool_move(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/pool-move");
        let call = build_call(
            "abandon a move to another pool",
            Method::DELETE,
            path,
            None::<&()>,
        )?;
        self.call_json(context, call).await
    }

    /// Lists the arrivals whose source may still log in: `GET /v1/pool-arrivals`.
    pub async fn arrivals(&self, context: &RequestContext) -> Result<Vec<PoolArrival>, ClientError> {
        let call = get("list arrivals", "/v1/pool-arrivals".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Lets another pool deliver an instance to this host: `PUT /v1/pool-arrivals/{id}`. Idempotent.
    pub async fn open_arrival(
        &self,
        context: &RequestContext,
        id: Uuid,
        request: &OpenArrival,
    ) -> Result<PoolArrival, ClientError> {
        let path = format!("/v1/pool-arrivals/{id}");
        let call = build_call("open an arrival", Method::PUT, path, Some(request))?;
        self.call_json(context, call).await
    }

    /// Aborts an arrival unless it is committed: `DELETE /v1/pool-arrivals/{id}`.
    pub async fn abort_arrival(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<PoolArrival, ClientError> {
        let path = format!("/v1/pool-arrivals/{id}");
        let call = build_call("abort an arrival", Method::DELETE, path, None::<&()>)?;
        self.call_json(context, call).await
    }

    /// Opens an HTTP connection that reaches only one arrival: `GET /v1/pool-arrivals/{id}/connection`.
    pub async fn connect_to_arrival(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<GuestStream, ClientError> {
        let path = format!("/v1/pool-arrivals/{id}/connection");
        let call = get("connect to an arrival", path, ITEM_BYTES_MAX);
        self.http.upgrade(context, call, ARRIVAL_PROTOCOL).await
    }

    /// On an arrival's connection, returns the arrival: `GET /v1/arrival`.
    pub async fn own_arrival(&self, context: &RequestContext) -> Result<PoolArrival, ClientError> {
        self.call_json(
            context,
            get("get the arrival", "/v1/arrival".into(), ITEM_BYTES_MAX),
        )
        .await
    }

    /// On an arrival's connection, asks the destination to take the instance over: `POST /v1/arrival`. Idempotent.
    ///
    /// # Errors
    /// No error proves that the destination has refused. Only the returned state does.
    pub async fn commit_arrival(
        &self,
        context: &RequestContext,
        request: CommitArrival,
    ) -> Result<PoolArrival, ClientError> {
        let call = ApiCall {
            timeout: REPLICA_TIMEOUT,
            ..build_call(
                "commit the arrival",
                Method::POST,
                "/v1/arrival".into(),
                Some(&request),
            )?
        };
        self.call_json(context, call).await
    }

    /// On an arrival's connection, says that the source will not log in again: `DELETE /v1/arrival`. An open
    /// arrival is aborted.
    pub async fn release_arrival(&self, context: &RequestContext) -> Result<PoolArrival, ClientError> {
        let call = build_call(
            "release the arrival",
            Method::DELETE,
            "/v1/arrival".into(),
            None::<&()>,
        )?;
        self.call_json(context, call).await
    }
}

/// Generates a key, has the destination accept it for `arrival`, and returns its private half.
async fn authorize_new_key(destination: &SshSession, arrival: Uuid) -> Result<String, ApiError> {
    let (private_key, public_key) = ssh::generate_key_pair().map_err(|error| {
        ApiError::new(
            ErrorCode::Internal,
            format!("cannot generate an SSH key: {error}"),
        )
    })?;
    run_receive(destination, &format!("{arrival} --authorize"), public_key).await?;
    Ok(private_key)
}

/// Runs `host-runner receive`, which edits `authorized_keys` as the user who is logged in.
async fn run_receive(destination: &SshSession, arguments: &str, input: String) -> Result<(), ApiError> {
    let command = destination.host_runner_command(&format!("receive {arguments}"));
    let outcome = destination
        .run(&command, input.into(), AUTHORIZE_TIMEOUT, &mut |_| {})
        .await;
    let outcome = outcome.map_err(|error| error.to_api())?;
    if outcome.status == Some(0) {
        return Ok(());
    }
    let cause = Some(outcome.complaint.as_str()).filter(|complaint| !complaint.is_empty());
    let cause = cause.unwrap_or("`host-runner receive` did not run");
    let message = format!("cannot authorize the move's key on the destination host: {cause}");
    Err(ApiError::new(ErrorCode::CopyFailed, message))
}

fn explain(error: &ClientError, host: &str) -> ApiError {
    let mut error = error.to_api();
    if error.code == ErrorCode::NoSuchEndpoint {
        error.code = ErrorCode::CopyFailed;
        error.message = format!("the agent of {host} cannot move instances between pools; upgrade it");
    }
    error
}
