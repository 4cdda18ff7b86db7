//! Serves an HTTP/1.1 connection over any transport, with timeouts for slow request headers and stalled
//! response writes.

mod write_timeout;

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

pub use write_timeout::WriteTimeout;

/// Timeout for request headers, on both new and idle keep-alive connections. The API client relies on this
/// value: it keeps idle connections for less than half as long.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a peer that does not read its response is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Size limit for the request line and headers.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// Serves a connection until it closes. After `cancel`, the request in progress is completed first.
///
/// `attach_caller` attaches the caller's identity to each request.
pub async fn serve<S>(
    stream: S,
    router: Router,
    attach_caller: impl Fn(&mut Request<Incoming>) + Send + 'static,
    cancel: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        attach_caller(&mut request);
        service.call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .half_close(true)
        .serve_connection(TokioIo::new(WriteTimeout::new(stream, WRITE_TIMEOUT)), service)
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
        tracing::debug!(%error, "connection closed with an error");
    }
}
