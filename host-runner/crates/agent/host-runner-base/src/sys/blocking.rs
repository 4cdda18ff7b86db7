//! Runs blocking work on a dedicated thread.
//!
//! Use this for calls that may never return, such as a read from an unreachable file server. The runtime has
//! few blocking threads, so a handful of stuck calls there would starve all other blocking work.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::thread::{Builder, JoinHandle};

use tokio::sync::oneshot;

/// A blocking task panicked, or its thread could not be spawned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("blocking task panicked or could not be started")]
pub struct BlockingTaskError;

/// Future for the result of work on a dedicated thread. Dropping it does not cancel the work.
#[derive(Debug)]
pub struct BlockingTask<T> {
    receiver: oneshot::Receiver<T>,
    thread: Option<JoinHandle<()>>,
}

/// Runs `work` on a new thread, inside the current tracing span.
pub fn spawn_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BlockingTask<T> {
    let (sender, receiver) = oneshot::channel();
    let thread = spawn_thread(Box::new(move || {
        // The caller may have dropped the receiver.
        let _sent = sender.send(work());
    }));
    BlockingTask { receiver, thread }
}

/// Takes a box, so that the start of a thread is compiled once, and not for each of the hundreds of callers.
fn spawn_thread(work: Box<dyn FnOnce() + Send>) -> Option<JoinHandle<()>> {
    let span = tracing::Span::current();
    let thread = Builder::new()
        .name("blocking".to_owned())
        .spawn(move || span.in_scope(work));
    thread
        .inspect_err(|error| tracing::error!(%error, "cannot spawn a thread for a blocking task"))
        .ok()
}

impl<T> BlockingTask<T> {
    /// Returns whether the thread has exited or was never spawned.
    pub fn is_finished(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

impl<T> Future for BlockingTask<T> {
    type Output = Result<T, BlockingTaskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.receiver)
            .poll(context)
            .map(|result| result.map_err(|_| BlockingTaskError))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn returns_result_and_reports_panic_as_error() {
        assert_eq!(spawn_blocking_thread(|| 6 * 7).await, Ok(42));
        let panicking = spawn_blocking_thread(|| -> u8 { panic!("simulated panic on a corrupt file") });
        assert_eq!(panicking.await, Err(BlockingTaskError));
    }
}
