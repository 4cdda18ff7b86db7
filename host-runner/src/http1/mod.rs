//! One HTTP/1.1 connection as the agent serves it, whatever it comes over: with deadlines for its headers and for reading the answer.

mod write_deadline;

use std::time::Duration;

use axum::Router;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

pub use write_deadline::WriteDeadline;

/// How long a request's headers may take, on a new connection and on a kept one. The app's client counts on it: it keeps none for half as long.
const HEADER_DEADLINE: Duration = Duration::from_secs(10);
/// How long a peer may read nothing of an answer that waits for it.
const WRITE_DEADLINE: Duration = Duration::from_secs(30);
/// The largest request head, in bytes.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// Serves a connection until it ends, or `cancel` and the end of the request that is under way. `introduce` tells each request who asks.
pub async fn serve<S>(
    stream: S,
    router: Router,
    introduce: impl Fn(&mut Request<Incoming>) + Send + 'static,
    cancel: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        introduce(&mut request);
        service.call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_DEADLINE)
        .max_buf_size(HEAD_BYTES_MAX)
        .half_close(true)
        .serve_connection(TokioIo::new(WriteDeadline::new(stream, WRITE_DEADLINE)), service)
        .with_upgrades();
    tokio::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = cancel.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a connection ended");
    }
}
