//! Accept loop for the agent's Unix sockets, with a connection limit and graceful shutdown.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::Request;
use hyper::body::Incoming;
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::AgentSocket;
use super::caller::Caller;
use crate::sys::http_server::{self, WriteTimeout};
use crate::sys::spawn::SpawnBoxed as _;

/// Limit on concurrent connections. Further clients wait in the socket's backlog.
const CONNECTIONS_MAX: usize = 512;
/// Delay after a failed `accept`, for example at the open file limit.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time that requests in progress get to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The stream type inside an upgraded connection from these sockets.
pub(super) type ConnectionStream = WriteTimeout<UnixStream>;

/// Serves connections until `cancel` is triggered, then drains the requests in progress.
pub async fn serve(mut socket: AgentSocket, router: Router, cancel: CancellationToken) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let tasks = TaskTracker::new();
    let abort = CancellationToken::new();
    loop {
        let accepted = async {
            // The semaphore is never closed.
            let slot = Arc::clone(&slots).acquire_owned().await.ok()?;
            Some((socket.accept().await, slot))
        };
        let (accepted, slot) = tokio::select! {
            () = cancel.cancelled() => break,
            accepted = accepted => match accepted {
                Some(accepted) => accepted,
                None => break,
            },
        };
        match accepted {
            Ok(stream) => {
                let (router, cancel, abort) = (router.clone(), cancel.clone(), abort.clone());
                tasks.spawn_boxed(async move {
                    tokio::select! {
                        () = abort.cancelled() => {}
                        () = serve_connection(stream, router, cancel) => {}
                    }
                    drop(slot);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
    socket.close();
    tasks.close();
    if tokio::time::timeout(DRAIN_TIMEOUT, tasks.wait()).await.is_err() {
        tracing::info!("aborting requests that did not finish in time");
        abort.cancel();
        tasks.wait().await;
    }
}

async fn serve_connection(stream: UnixStream, router: Router, cancel: CancellationToken) {
    let caller = match Caller::from_stream(&stream) {
        Ok(caller) => caller,
        Err(error) => {
            tracing::warn!(%error, "rejecting a connection: cannot read its peer credentials");
            return;
        }
    };
    let attach_caller = move |request: &mut Request<Incoming>| {
        request.extensions_mut().insert(caller);
    };
    http_server::serve(stream, router, attach_caller, cancel).await;
}
