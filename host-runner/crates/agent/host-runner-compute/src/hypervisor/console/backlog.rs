//! Per-viewer buffer of unread console output.
//!
//! This is one contiguous buffer with a limit in bytes, so many small writes from the guest add no per-chunk
//! overhead.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use tokio::sync::Notify;

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    unread: BytesMut,
    /// The sender was dropped.
    is_closed: bool,
    /// The receiver was dropped.
    is_abandoned: bool,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The console's side. After it is dropped, the receiver drains the unread output and then closes.
#[derive(Debug)]
pub(super) struct BacklogSender {
    shared: Arc<Shared>,
    bytes_max: usize,
}

/// The viewer's side.
#[derive(Debug)]
pub struct BacklogReceiver(Arc<Shared>);

/// Creates a backlog that holds at most `bytes_max` bytes.
pub(super) fn backlog(bytes_max: usize) -> (BacklogSender, BacklogReceiver) {
    let shared = Arc::<Shared>::default();
    let sender = BacklogSender {
        shared: Arc::clone(&shared),
        bytes_max,
    };
    (sender, BacklogReceiver(shared))
}

impl BacklogSender {
    /// Appends output. Returns false if the viewer has disconnected or the limit would be exceeded.
    pub(super) fn push(&self, chunk: &[u8]) -> bool {
        let mut state = self.shared.state();
        if state.is_abandoned || state.unread.len() + chunk.len() > self.bytes_max {
            return false;
        }
        state.unread.extend_from_slice(chunk);
        drop(state);
        self.shared.changed.notify_one();
        true
    }

    /// Returns whether the viewer has disconnected.
    pub(super) fn is_abandoned(&self) -> bool {
        self.shared.state().is_abandoned
    }
}

impl Drop for BacklogSender {
    fn drop(&mut self) {
        self.shared.state().is_closed = true;
        self.shared.changed.notify_one();
    }
}

impl BacklogReceiver {
    /// Waits for output and returns all that is unread, or `None` once the backlog is closed. Cancel safe.
    pub async fn recv(&mut self) -> Option<Bytes> {
        loop {
            {
                let mut state = self.0.state();
                if !state.unread.is_empty() {
                    return Some(std::mem::take(&mut state.unread).freeze());
                }
                if state.is_closed {
                    return None;
                }
            }
            self.0.changed.notified().await;
        }
    }
}

impl Drop for BacklogReceiver {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.is_abandoned = true;
        state.unread = BytesMut::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn limit_counts_bytes_not_chunks() {
        let (sender, mut receiver) = backlog(1000);
        for _ in 0..1000 {
            assert!(sender.push(b"x"));
        }
        assert!(!sender.push(b"x"), "one byte over the limit");
        assert_eq!(receiver.recv().await.unwrap().len(), 1000);
        assert!(sender.push(b"last"), "reading frees capacity");
        drop(sender);
        assert_eq!(receiver.recv().await.unwrap(), b"last"[..]);
        assert_eq!(receiver.recv().await, None);
    }

    #[test]
    fn push_fails_after_receiver_is_dropped() {
        let (sender, receiver) = backlog(1000);
        assert!(!sender.is_abandoned());
        drop(receiver);
        assert!(sender.is_abandoned() && !sender.push(b"x"));
    }
}
