//! The user or token on whose behalf the current request runs.
//!
//! The server sets it once per request, so that it need not be passed through every component between a
//! handler and the [`TaskLog`](super::TaskLog). Background loops have no requester.

tokio::task_local! {
    static REQUESTER: Option<String>;
}

/// Returns the requester of the current request.
pub fn current() -> Option<String> {
    REQUESTER.try_with(Clone::clone).ok().flatten()
}

/// Runs `work` on behalf of `requester`. Futures that `work` spawns do not inherit the requester.
pub fn scope<F: Future>(requester: Option<String>, work: F) -> impl Future<Output = F::Output> {
    REQUESTER.scope(requester, work)
}

/// Like [`scope`], for blocking work.
pub fn sync_scope<T>(requester: Option<String>, work: impl FnOnce() -> T) -> T {
    REQUESTER.sync_scope(requester, work)
}
