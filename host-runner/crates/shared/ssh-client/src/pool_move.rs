//! Starts the move of an instance to another pool, with the administrators of both hosts.

use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, RequestContext, TransportError as _};
use api::{ApiError, ErrorCode, Instance, OpenArrival, SshEndpoint, StartPoolMove, Task};
use uuid::Uuid;

use super::session::SshSession;
use super::user_keys::generate_key_pair;

const AUTHORIZE_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts moving an instance of the host of `source` to the host of `destination`, which is in another pool, and returns
/// the task on the source. Nothing more is needed from the caller.
///
/// The source logs in to the destination with a new key that can only deliver this instance. It uses the
/// session's address, or `address` if it knows the destination under another one.
///
/// # Errors
/// Fails if either host refuses, or the source cannot log in to the destination. Nothing has then changed.
pub async fn move_to_pool(
    source: &Client,
    context: &RequestContext,
    instance: &Instance,
    destination: &SshSession,
    address: Option<&str>,
) -> Result<Task, ApiError> {
    let (receiver, arrival) = (Client::new(Arc::new(destination.clone())), Uuid::now_v7());

    // Only the client can read the destination's version before the move is opened.
    let host = receiver.host(context).await.map_err(|error| error.to_api())?;
    host.check_supported(&host.hostname)?;

    let request = OpenArrival {
        instance: instance.id,
        name: instance.spec.name.clone(),
    };
    receiver.open_arrival(context, arrival, &request).await?;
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
        let started = source.start_pool_move(context, instance.id, &request).await;
        started.map_err(|error| error.to_api())
    };
    let result = start.await;
    // Should the cleanup fail too, the unused arrival expires.
    if result.is_err() && receiver.abort_arrival(context, arrival).await.is_ok() {
        let _removed = run_receive(destination, &format!("{arrival} --revoke"), String::new()).await;
    }
    result
}

/// Generates a key, has the destination accept it for `arrival`, and returns its private half.
async fn authorize_new_key(destination: &SshSession, arrival: Uuid) -> Result<String, ApiError> {
    let (private_key, public_key) = generate_key_pair().map_err(|error| {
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
