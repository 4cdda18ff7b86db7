//! Subscribes to the VMM's event stream. Events are not parsed; they only prompt the caller to query the
//! status.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use microvm_api::Route;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::control::{REQUEST_TIMEOUT, open_stream};

/// Rate limit for wake-ups, since a VMM compromised by its guest could flood the stream.
const WAKE_UP_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A subscription to VMM events, closed on drop.
#[derive(Debug)]
pub struct VmmEvents {
    wake_up: Arc<Notify>,
    task: AbortHandle,
}

impl Drop for VmmEvents {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl VmmEvents {
    /// Subscribes in a background task. If the VMM is absent or sends no events, there are no wake-ups.
    pub fn subscribe(socket: PathBuf) -> Self {
        let wake_up = Arc::new(Notify::new());
        let task_wake_up = Arc::clone(&wake_up);
        let task = tokio::spawn(async move { forward_events(&socket, &task_wake_up).await }).abort_handle();
        Self { wake_up, task }
    }

    /// Returns whether the subscription is still active.
    pub fn is_open(&self) -> bool {
        !self.task.is_finished()
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn notified(&self) {
        self.wake_up.notified().await;
    }
}

async fn forward_events(socket: &Path, wake_up: &Notify) {
    let Ok(Ok((mut body, connection))) = timeout(REQUEST_TIMEOUT, open_stream(socket, Route::Events)).await
    else {
        tracing::debug!(socket = %socket.display(), "cannot subscribe to VMM events");
        return;
    };
    let listening = async {
        while let Some(Ok(frame)) = body.frame().await {
            // Blank lines are keep-alives.
            if frame
                .data_ref()
                .is_some_and(|data| data.iter().any(|byte| !byte.is_ascii_whitespace()))
            {
                wake_up.notify_one();
                sleep(WAKE_UP_INTERVAL_MIN).await;
            }
        }
    };
    // Drive the connection while reading; once it closes, drain the remaining events.
    tokio::pin!(connection);
    tokio::pin!(listening);
    tokio::select! {
        () = &mut listening => {}
        _closed = &mut connection => listening.await,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn events_wake_but_keep_alives_do_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("api.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let events = VmmEvents::subscribe(path);
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = vec![0; 1024];
        let length = stream.read(&mut request).await.unwrap();
        assert!(request[..length].starts_with(b"GET /v1/events HTTP/1.1\r\n"));
        let head = b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n\n\n";
        stream.write_all(head).await.unwrap();
        assert!(
            timeout(Duration::from_millis(50), events.notified())
                .await
                .is_err(),
            "blank lines should not wake"
        );
        stream.write_all(b"{\"event\":\"paused\"}\n").await.unwrap();
        timeout(REQUEST_TIMEOUT, events.notified())
            .await
            .expect("event should wake");
        assert!(events.is_open());
        drop(stream);
        let closed = async {
            while events.is_open() {
                tokio::task::yield_now().await;
            }
        };
        timeout(REQUEST_TIMEOUT, closed)
            .await
            .expect("disconnect should be detected");
    }

    #[tokio::test]
    async fn missing_vmm_closes_subscription_without_waking() {
        let dir = tempfile::tempdir().unwrap();
        let events = VmmEvents::subscribe(dir.path().join("api.sock"));
        let closed = async {
            while events.is_open() {
                tokio::task::yield_now().await;
            }
        };
        timeout(REQUEST_TIMEOUT, closed)
            .await
            .expect("subscription should close");
        assert!(
            timeout(Duration::from_millis(10), events.notified())
                .await
                .is_err()
        );
    }
}
