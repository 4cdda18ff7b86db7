//! Serial console multiplexer: shares one hypervisor connection to a guest's console among many viewers.
//!
//! A viewer that falls behind is disconnected, so it never blocks the guest or other viewers. Guest output is
//! untrusted and is passed on as raw bytes; only the [`scanner`] and [`first_boot`] modules interpret it.

mod backlog;
pub mod first_boot;
pub mod replay;
pub mod scanner;

use std::time::Duration;

use api::{BootProgress, FirstBootProgress};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use self::backlog::{BacklogSender, backlog};
use self::first_boot::FirstBootScanner;
use self::replay::ReplayBuffer;
use self::scanner::ConsoleScanner;

pub use self::backlog::BacklogReceiver;

/// Size of the read buffer for guest output.
const CHUNK_BYTES_MAX: usize = 4096;
/// Unread output beyond which a viewer is disconnected.
const VIEWER_LAG_BYTES_MAX: usize = 1024 * 1024;
/// Number of input chunks that can be queued for the guest.
const INPUT_QUEUE_CAPACITY: usize = 64;
/// Maximum number of viewers per console. One more evicts the oldest.
const VIEWERS_MAX: usize = 32;
const JOIN_QUEUE_CAPACITY: usize = 8;
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// One client's attachment to the console.
#[derive(Debug)]
pub struct ConsoleViewer {
    /// Recent output from before the viewer joined.
    pub replay: Bytes,
    /// Live output. Closes when the guest exits or the viewer falls too far behind.
    pub output: BacklogReceiver,
    /// Input for the guest.
    pub input: mpsc::Sender<Bytes>,
}

/// A boot stage observed on the console.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootObservation {
    pub progress: BootProgress,
    /// When this stage was first observed.
    pub at: Instant,
}

impl BootObservation {
    /// Combines the console observation with the time at which the guest itself reported readiness. If both
    /// indicate readiness, the earlier one wins.
    pub fn or_ready(observed: Option<Self>, reported_at: Option<Instant>) -> Option<Self> {
        let reported = reported_at.map(|at| Self {
            progress: BootProgress::Ready,
            at,
        });
        match (observed, reported) {
            (Some(observed), Some(reported))
                if observed.progress == BootProgress::Ready && observed.at <= reported.at =>
            {
                Some(observed)
            }
            (observed, reported) => reported.or(observed),
        }
    }
}

/// Handle to a running console multiplexer. Dropping it stops its tasks and disconnects all viewers.
#[derive(Debug)]
pub struct ConsoleHub {
    join_requests: mpsc::Sender<oneshot::Sender<ConsoleViewer>>,
    observation: watch::Receiver<BootObservation>,
    first_boot: watch::Receiver<Option<FirstBootProgress>>,
    has_panicked: watch::Receiver<bool>,
    reader: AbortHandle,
    writer: AbortHandle,
}

impl Drop for ConsoleHub {
    fn drop(&mut self) {
        self.reader.abort();
        self.writer.abort();
    }
}

impl ConsoleHub {
    /// Starts multiplexing a connection to the hypervisor's console socket.
    pub fn start(stream: UnixStream, replay: ReplayBuffer, progress: BootProgress) -> Self {
        let (read, write) = stream.into_split();
        let (join_requests, join_rx) = mpsc::channel(JOIN_QUEUE_CAPACITY);
        let (input, input_rx) = mpsc::channel(INPUT_QUEUE_CAPACITY);
        let initial = BootObservation {
            progress,
            at: Instant::now(),
        };
        let (observation_tx, observation) = watch::channel(initial);
        let (first_boot_tx, first_boot) = watch::channel(None);
        let (panicked_tx, has_panicked) = watch::channel(false);
        let hub = HubTask {
            replay,
            scanner: ConsoleScanner::new(progress),
            first_boot_scanner: FirstBootScanner::default(),
            first_boot_tx,
            panicked_tx,
            observation_tx,
            viewers: Vec::new(),
            input,
        };
        Self {
            join_requests,
            observation,
            first_boot,
            has_panicked,
            reader: tokio::spawn(hub.run(read, join_rx)).abort_handle(),
            writer: tokio::spawn(forward_input(write, input_rx)).abort_handle(),
        }
    }

    /// Attaches a viewer. Returns `None` if the console is closed or the request times out.
    pub async fn join(&self) -> Option<ConsoleViewer> {
        let (reply_tx, viewer) = oneshot::channel();
        let joined = async {
            self.join_requests.send(reply_tx).await.ok()?;
            viewer.await.ok()
        };
        tokio::time::timeout(JOIN_TIMEOUT, joined).await.ok().flatten()
    }

    /// Subscribes to the guest's boot progress until the console closes.
    pub fn watch_boot_progress(&self) -> watch::Receiver<BootObservation> {
        self.observation.clone()
    }

    /// Returns cloud-init's result once the guest has printed it. A change also wakes boot progress
    /// subscribers.
    pub fn first_boot_result(&self) -> Option<FirstBootProgress> {
        self.first_boot.borrow().clone()
    }

    /// Returns whether the guest kernel panicked before reaching a login prompt. A change also wakes boot
    /// progress subscribers.
    pub fn has_panicked(&self) -> bool {
        *self.has_panicked.borrow()
    }

    /// Waits until all guest output has been read and the console has closed.
    pub async fn closed(&self) {
        let mut observation = self.observation.clone();
        while observation.changed().await.is_ok() {}
    }

    pub fn is_closed(&self) -> bool {
        self.reader.is_finished()
    }
}

/// State of the task that reads guest output and distributes it.
struct HubTask {
    replay: ReplayBuffer,
    scanner: ConsoleScanner,
    observation_tx: watch::Sender<BootObservation>,
    first_boot_scanner: FirstBootScanner,
    first_boot_tx: watch::Sender<Option<FirstBootProgress>>,
    panicked_tx: watch::Sender<bool>,
    viewers: Vec<BacklogSender>,
    input: mpsc::Sender<Bytes>,
}

impl HubTask {
    async fn run(
        mut self,
        mut read: OwnedReadHalf,
        mut join_rx: mpsc::Receiver<oneshot::Sender<ConsoleViewer>>,
    ) {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES_MAX);
        loop {
            tokio::select! {
                count = read.read_buf(&mut buffer) => match count {
                    Ok(0) => return,
                    Ok(_) => self.broadcast(&buffer.split().freeze()),
                    Err(error) => {
                        tracing::debug!(%error, "console connection failed");
                        return;
                    }
                },
                Some(reply_tx) = join_rx.recv() => self.add_viewer(reply_tx),
            }
            buffer.reserve(CHUNK_BYTES_MAX);
        }
    }

    fn broadcast(&mut self, chunk: &Bytes) {
        self.replay.push(chunk);
        if let Some(progress) = self.scanner.feed(chunk) {
            self.observation_tx.send_replace(BootObservation {
                progress,
                at: Instant::now(),
            });
        }
        let has_panicked = self.scanner.has_panicked();
        if self.panicked_tx.send_replace(has_panicked) != has_panicked {
            self.observation_tx.send_modify(|_| ());
        }
        if let Some(result) = self.first_boot_scanner.feed(chunk) {
            self.first_boot_tx.send_replace(Some(result));
            self.observation_tx.send_modify(|_| ());
        }
        // Drop viewers that have disconnected or fallen behind.
        self.viewers.retain(|viewer| viewer.push(chunk));
    }

    fn add_viewer(&mut self, reply_tx: oneshot::Sender<ConsoleViewer>) {
        self.viewers.retain(|viewer| !viewer.is_abandoned());
        if self.viewers.len() == VIEWERS_MAX {
            self.viewers.remove(0);
        }
        let (backlog_tx, output) = backlog(VIEWER_LAG_BYTES_MAX);
        let viewer = ConsoleViewer {
            replay: self.replay.bytes(),
            output,
            input: self.input.clone(),
        };
        if reply_tx.send(viewer).is_ok() {
            self.viewers.push(backlog_tx);
        }
    }
}

/// Writes viewer input to the guest. This is a separate task, so that a guest that does not read blocks only
/// input.
async fn forward_input(mut write: OwnedWriteHalf, mut input_rx: mpsc::Receiver<Bytes>) {
    while let Some(chunk) = input_rx.recv().await {
        if let Err(error) = write.write_all(&chunk).await {
            tracing::debug!(%error, "cannot write to the console");
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_readiness_signal_wins() {
        let early = Instant::now();
        let late = early + Duration::from_secs(1);
        let observed = |progress, at| Some(BootObservation { progress, at });
        let ready = |at| observed(BootProgress::Ready, at);
        assert_eq!(BootObservation::or_ready(None, None), None);
        assert_eq!(BootObservation::or_ready(None, Some(late)), ready(late));
        assert_eq!(
            BootObservation::or_ready(observed(BootProgress::Booting, early), None),
            observed(BootProgress::Booting, early)
        );
        assert_eq!(
            BootObservation::or_ready(observed(BootProgress::Booting, early), Some(late)),
            ready(late)
        );
        assert_eq!(BootObservation::or_ready(ready(early), Some(late)), ready(early));
        assert_eq!(BootObservation::or_ready(ready(late), Some(early)), ready(early));
    }

    fn start_hub() -> (tempfile::TempDir, ConsoleHub, UnixStream) {
        let dir = tempfile::tempdir().unwrap();
        let (guest, hypervisor) = UnixStream::pair().unwrap();
        let replay = ReplayBuffer::start(dir.path()).unwrap();
        (
            dir,
            ConsoleHub::start(hypervisor, replay, BootProgress::PoweredOn),
            guest,
        )
    }

    async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
        tokio::time::timeout(Duration::from_secs(10), work)
            .await
            .expect("timed out after ten seconds")
    }

    #[tokio::test]
    async fn viewers_share_output_and_late_viewer_gets_replay() {
        let (_dir, hub, mut guest) = start_hub();
        let mut first = hub.join().await.unwrap();
        guest.write_all(b"hello").await.unwrap();
        assert_eq!(with_timeout(first.output.recv()).await.unwrap(), b"hello"[..]);
        let mut second = hub.join().await.unwrap();
        assert_eq!(second.replay, b"hello"[..]);
        guest.write_all(b"again").await.unwrap();
        assert_eq!(with_timeout(first.output.recv()).await.unwrap(), b"again"[..]);
        assert_eq!(with_timeout(second.output.recv()).await.unwrap(), b"again"[..]);
    }

    #[tokio::test]
    async fn input_from_any_viewer_reaches_guest() {
        let (_dir, hub, mut guest) = start_hub();
        for text in [&b"root\n"[..], &b"date\n"[..]] {
            let viewer = hub.join().await.unwrap();
            viewer.input.send(Bytes::copy_from_slice(text)).await.unwrap();
            let mut buffer = [0; 5];
            with_timeout(guest.read_exact(&mut buffer)).await.unwrap();
            assert_eq!(buffer, text);
        }
    }

    #[tokio::test]
    async fn slow_viewer_is_dropped_without_blocking_guest() {
        let (_dir, hub, mut guest) = start_hub();
        let mut slow = hub.join().await.unwrap();
        let mut fast = hub.join().await.unwrap();
        let drain = tokio::spawn(async move {
            let mut received = 0;
            while let Some(chunk) = fast.output.recv().await {
                received += chunk.len();
            }
            received
        });
        let total = VIEWER_LAG_BYTES_MAX * 4;
        with_timeout(guest.write_all(&vec![b'x'; total])).await.unwrap();
        drop(guest);
        assert_eq!(with_timeout(drain).await.unwrap(), total);
        let mut received = 0;
        while let Some(chunk) = with_timeout(slow.output.recv()).await {
            received += chunk.len();
        }
        assert!(received < total, "the slow viewer must be disconnected");
    }

    #[tokio::test]
    async fn guest_exit_disconnects_viewers() {
        let (_dir, hub, guest) = start_hub();
        let mut viewer = hub.join().await.unwrap();
        drop(guest);
        assert_eq!(with_timeout(viewer.output.recv()).await, None);
        with_timeout(async {
            while !hub.is_closed() {
                tokio::task::yield_now().await;
            }
        })
        .await;
        assert!(hub.join().await.is_none());
    }

    #[tokio::test]
    async fn login_prompt_is_detected_without_viewers() {
        let (_dir, hub, mut guest) = start_hub();
        let mut progress = hub.watch_boot_progress();
        guest.write_all(b"tiny-1 login: ").await.unwrap();
        with_timeout(progress.wait_for(|observation| observation.progress == BootProgress::Ready))
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn disconnected_viewers_are_evicted_before_active_ones() {
        let (_dir, hub, mut guest) = start_hub();
        let mut active = hub.join().await.unwrap();
        for _ in 0..VIEWERS_MAX * 2 {
            drop(hub.join().await.unwrap());
        }
        guest.write_all(b"still here").await.unwrap();
        assert_eq!(
            with_timeout(active.output.recv()).await.unwrap(),
            b"still here"[..]
        );
    }

    #[tokio::test]
    async fn viewer_over_the_limit_evicts_the_oldest() {
        let (_dir, hub, _guest) = start_hub();
        let mut oldest = hub.join().await.unwrap();
        let mut others = Vec::new();
        for _ in 0..VIEWERS_MAX {
            others.push(hub.join().await.unwrap());
        }
        assert_eq!(with_timeout(oldest.output.recv()).await, None);
    }

    #[tokio::test]
    async fn boot_panic_is_reported_until_login_prompt() {
        let (_dir, hub, mut guest) = start_hub();
        let mut viewer = hub.join().await.unwrap();
        for (written, has_panicked) in [
            ("[    0.05] Kernel pan", false),
            ("ic - not syncing: IO-APIC + timer doesn't work!\r\n", true),
            ("web-1 login:", false),
            ("# cat old.log\r\nKernel panic - not syncing\r\n", false),
        ] {
            guest.write_all(written.as_bytes()).await.unwrap();
            with_timeout(viewer.output.recv()).await.unwrap();
            assert_eq!(hub.has_panicked(), has_panicked, "{written}");
        }
    }
}
