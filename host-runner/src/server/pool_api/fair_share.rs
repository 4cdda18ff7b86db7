//! Limits what one user or token holds of the agent's shared resources, so that the others are still served.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::{ApiError, ErrorCode};
use axum::http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use uuid::Uuid;

use crate::server::error::ErrorResponse;

const EVENT_STREAMS_MAX: u8 = 8;
/// A teacher watches the displays of a whole class.
const SESSIONS_MAX: u8 = 128;
const OWNER_SESSIONS_MAX: u8 = 16;
const REQUESTS_MAX: u8 = 16;
/// More refusals would push other callers' entries out of the audit log.
const AUDITED_REFUSALS_MAX: u32 = 30;
const REFUSAL_WINDOW: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Resource {
    EventStreams,
    /// Consoles and displays.
    Sessions {
        is_owner: bool,
    },
    Requests,
}

impl Resource {
    fn limit(self) -> u8 {
        match self {
            Self::EventStreams => EVENT_STREAMS_MAX,
            Self::Sessions { is_owner: true } => OWNER_SESSIONS_MAX,
            Self::Sessions { is_owner: false } => SESSIONS_MAX,
            Self::Requests => REQUESTS_MAX,
        }
    }
}

#[derive(Debug, Default)]
pub struct FairShare {
    permits: Mutex<HashMap<(Uuid, Resource), Arc<Semaphore>>>,
    refusals: Mutex<HashMap<Uuid, (Instant, u32)>>,
}

impl FairShare {
    fn permits(&self, caller: Uuid, resource: Resource) -> Arc<Semaphore> {
        let mut permits = self.permits.lock().unwrap_or_else(PoisonError::into_inner);
        // Each permit and each waiter holds a reference.
        permits.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        let new = || Arc::new(Semaphore::new(resource.limit().into()));
        Arc::clone(permits.entry((caller, resource)).or_insert_with(new))
    }

    /// Waits until the caller has fewer requests in progress than the limit.
    pub async fn begin_request(&self, caller: Uuid) -> Option<OwnedSemaphorePermit> {
        self.permits(caller, Resource::Requests)
            .acquire_owned()
            .await
            .ok()
    }

    /// Takes one of the caller's long-lived connections until the permit is dropped.
    pub fn open(&self, caller: Uuid, resource: Resource) -> Result<OwnedSemaphorePermit, ErrorResponse> {
        self.permits(caller, resource).try_acquire_owned().map_err(|_| {
            let limit = u32::from(resource.limit());
            let what = if resource == Resource::EventStreams {
                "event streams"
            } else {
                "consoles and displays"
            };
            let message = format!(
                "the limit of {limit} open {what} per user or token is reached; close one and try again"
            );
            let error = ApiError::new(ErrorCode::OutOfRange, message).with("field", "streams");
            let error = error.with("value", limit + 1).with("min", 0).with("max", limit);
            ErrorResponse::with_status(StatusCode::TOO_MANY_REQUESTS, error)
        })
    }

    /// Counts a refused request, and returns whether the audit log has room for it.
    pub fn count_refusal(&self, caller: Uuid, now: Instant) -> bool {
        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        refusals.retain(|_, (since, _)| now.duration_since(*since) < REFUSAL_WINDOW);
        let (_, count) = refusals.entry(caller).or_insert((now, 0));
        *count = count.saturating_add(1);
        *count <= AUDITED_REFUSALS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_leaves_room_for_the_others() {
        let (share, mei, omar) = (FairShare::default(), Uuid::nil(), Uuid::max());
        let open = |caller| share.open(caller, Resource::EventStreams).ok();
        let mut held: Vec<_> = (0..100).filter_map(|_| open(mei)).collect();
        assert_eq!(held.len(), usize::from(EVENT_STREAMS_MAX));
        assert!(open(omar).is_some());
        held.pop();
        assert!(open(mei).is_some());

        let now = Instant::now();
        assert_eq!((0..100).filter(|_| share.count_refusal(mei, now)).count(), 30);
        assert!(share.count_refusal(omar, now) && share.count_refusal(mei, now + REFUSAL_WINDOW));
    }
}
