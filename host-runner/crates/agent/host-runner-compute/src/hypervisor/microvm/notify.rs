//! Receives a guest's readiness and status over vsock, as `sd_notify(3)` messages, one per connection.
//!
//! ```text
//! guest: connect to vsock 2:1024, write "READY=1\nSTATUS=cloud-init: done\n", close
//! ```
//!
//! systemd 254 and later sends these when startup completes, to the address in the `vmm.notify_socket`
//! credential on the kernel command line. Any other program in the guest can send them too.
//!
//! All input is untrusted. Connections are served one at a time, with size and time limits and a pause after
//! each. A message can only set a status text and mark the guest as ready.
//!
//! Source: `sd_notify(3)`, systemd.system-credentials(7), `vmm.notify_socket`.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::GUEST_STATUS_CHARS_MAX;
use tokio::io::AsyncReadExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use super::vm_config::{NOTIFY_PORT, VSOCK_SOCKET};
use crate::hypervisor::{GuestReport, HypervisorError, guest_user, process};
use crate::sys::fs::remove_file_if_exists;

/// Read limit per message; the same as in systemd's own receiver.
const MESSAGE_BYTES_MAX: u64 = 4096;
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after each message, as a rate limit.
const ACCEPT_DELAY: Duration = Duration::from_millis(250);

/// Listens for one guest's notifications until dropped.
#[derive(Debug)]
pub struct NotifyListener {
    report: watch::Receiver<GuestReport>,
    task: AbortHandle,
}

impl Drop for NotifyListener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl NotifyListener {
    /// Starts listening in the guest's runtime directory, replacing an earlier agent's socket.
    pub fn listen(dir: &Path) -> Result<Self, HypervisorError> {
        let listener = bind(&socket_path(dir))?;
        let (sender, report) = watch::channel(GuestReport::default());
        let task = tokio::spawn(accept_loop(listener, sender)).abort_handle();
        Ok(Self { report, task })
    }

    /// Returns what the guest has reported to this listener.
    pub fn report(&self) -> GuestReport {
        self.report.borrow().clone()
    }

    /// Waits until the report differs from the one at the previous call. Cancel-safe.
    pub async fn changed(&mut self) {
        if self.report.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns the Unix socket to which the VMM forwards connections to the notification port.
fn socket_path(dir: &Path) -> PathBuf {
    dir.join(format!("{VSOCK_SOCKET}_{NOTIFY_PORT}"))
}

/// Binds the socket and hands it to the guest user, as whom the VMM connects; see
/// [`network::listen`](super::network::listen).
fn bind(socket: &Path) -> Result<UnixListener, HypervisorError> {
    remove_file_if_exists(socket)?;
    let failed = |err| super::control::control_error("listen for guest notifications", err);
    let listener = UnixListener::bind(socket).map_err(failed)?;
    if let Some(user) = guest_user() {
        std::os::unix::fs::chown(socket, Some(user.uid), Some(user.gid)).map_err(failed)?;
    }
    Ok(listener)
}

async fn accept_loop(listener: UnixListener, sender: watch::Sender<GuestReport>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let message = read_message(stream).await;
                sender.send_if_modified(|report| report.apply(&message, Instant::now()));
            }
            Err(error) => tracing::debug!(%error, "cannot accept guest notification"),
        }
        sleep(ACCEPT_DELAY).await;
    }
}

/// Reads one message, or as much of it as arrives before the timeout.
async fn read_message(stream: UnixStream) -> Vec<u8> {
    let mut message = Vec::new();
    let read: Result<io::Result<usize>, _> = timeout(
        MESSAGE_TIMEOUT,
        stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut message),
    )
    .await;
    if !matches!(read, Ok(Ok(_))) {
        tracing::debug!("guest notification is incomplete");
    }
    message
}

impl GuestReport {
    /// Applies a message. Returns whether the report changed.
    fn apply(&mut self, message: &[u8], now: Instant) -> bool {
        let before = self.clone();
        for line in message.split(|byte| *byte == b'\n') {
            if line == b"READY=1" {
                self.ready_at.get_or_insert(now);
            } else if let Some(status) = line.strip_prefix(b"STATUS=") {
                let text = process::sanitize(status);
                self.status = Some(text.chars().take(GUEST_STATUS_CHARS_MAX).collect());
            }
        }
        *self != before
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn report_after(messages: &[&[u8]]) -> GuestReport {
        let mut report = GuestReport::default();
        for message in messages {
            report.apply(message, Instant::now());
        }
        report
    }

    #[test]
    fn only_exact_ready_line_marks_guest_ready() {
        assert_eq!(report_after(&[b"STATUS=Starting\n"]).ready_at, None);
        assert_eq!(report_after(&[b"READY=10\nXREADY=1\nREADY=0"]).ready_at, None);
        assert!(
            report_after(&[b"READY=1\nSTATUS=Startup finished in 2s.\n"])
                .ready_at
                .is_some()
        );
    }

    #[test]
    fn first_ready_message_sets_ready_time() {
        let mut report = GuestReport::default();
        let first = Instant::now();
        assert!(report.apply(b"READY=1", first));
        assert!(
            !report.apply(b"READY=1", first + Duration::from_secs(5)),
            "repeated READY should change nothing"
        );
        assert_eq!(report.ready_at, Some(first));
    }

    #[test]
    fn last_status_wins_and_empty_status_clears() {
        let status = |messages: &[&[u8]]| report_after(messages).status;
        assert_eq!(status(&[b"STATUS=a\nSTATUS=b", b"READY=1"]).as_deref(), Some("b"));
        assert_eq!(status(&[b"STATUS=a", b"STATUS=\n"]).as_deref(), Some(""));
        assert_eq!(status(&[b"READY=1"]), None);
        assert_eq!(
            status(&[b"STATUS=\x1b[31mred\x07\xff"]).as_deref(),
            Some("[31mred\u{fffd}")
        );
    }

    proptest! {
        #[test]
        fn status_is_always_one_short_sanitized_line(
            messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..600), 0..4)
        ) {
            let mut report = GuestReport::default();
            for message in messages {
                let message = [b"STATUS=", message.as_slice()].concat();
                report.apply(&message, Instant::now());
                if let Some(text) = &report.status {
                    prop_assert!(text.chars().count() <= GUEST_STATUS_CHARS_MAX);
                    prop_assert!(!text.contains('\n') && text.chars().all(|c| c == '\t' || !c.is_control()));
                }
            }
        }
    }

    async fn send(dir: &Path, message: &[u8]) {
        let mut guest = UnixStream::connect(socket_path(dir)).await.unwrap();
        // The listener may close the connection on an oversized message.
        let _may_be_closed = guest.write_all(message).await;
    }

    async fn wait_until(notifications: &mut NotifyListener, condition: impl Fn(&GuestReport) -> bool) {
        let received = async {
            while !condition(&notifications.report()) {
                notifications.changed().await;
            }
        };
        timeout(Duration::from_secs(20), received)
            .await
            .expect("notification should arrive");
    }

    #[tokio::test]
    async fn notifications_are_received_after_agent_restart() {
        let dir = tempfile::tempdir().unwrap();
        let mut notifications = NotifyListener::listen(dir.path()).unwrap();
        send(dir.path(), b"STATUS=waking\n").await;
        wait_until(&mut notifications, |report| {
            report.status.as_deref() == Some("waking")
        })
        .await;
        drop(notifications);
        let mut notifications = NotifyListener::listen(dir.path()).unwrap();
        send(dir.path(), b"READY=1").await;
        wait_until(&mut notifications, |report| report.ready_at.is_some()).await;
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_or_oversized_message_does_not_block_others() {
        let dir = tempfile::tempdir().unwrap();
        let mut notifications = NotifyListener::listen(dir.path()).unwrap();
        let mut idle = UnixStream::connect(socket_path(dir.path())).await.unwrap();
        idle.write_all(b"STATUS=slow").await.unwrap();
        send(dir.path(), &vec![b'x'; 1 << 20]).await;
        send(dir.path(), b"READY=1\n").await;
        wait_until(&mut notifications, |report| report.ready_at.is_some()).await;
        assert_eq!(
            notifications.report().status.as_deref(),
            Some("slow"),
            "partial message should be applied"
        );
    }
}
