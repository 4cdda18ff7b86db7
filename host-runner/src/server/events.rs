//! Event stream endpoint (server-sent events).
//!
//! Each client reads from the event ring buffer at its own pace. A client that falls behind is disconnected,
//! and gets an `events_lost` error if it tries to resume.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode, EventCursor};
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, KeepAlive, Sse};
use futures::Stream;
use serde::Deserialize;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::sync::CancellationToken;

use super::error::ErrorResponse;
use super::{ApiState, EVENT_STREAMS_MAX};
use crate::state::events::{EncodedEvent, EventLog, EventsLost};

/// Interval of keep-alive comments on an idle stream, which let both sides detect a dead peer.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Query parameters of the event stream.
#[derive(Debug, Deserialize)]
pub struct EventsQuery {
    after: Option<String>,
}

impl From<EventsLost> for ErrorResponse {
    fn from(lost: EventsLost) -> Self {
        ApiError::new(ErrorCode::EventsLost, lost.to_string()).into()
    }
}

pub async fn stream(
    State(api): State<ApiState>,
    headers: HeaderMap,
    query: Result<Query<EventsQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, ErrorResponse> {
    let Query(EventsQuery { after }) = query.map_err(|rejection| malformed(rejection.body_text()))?;
    let header = match headers.get("last-event-id") {
        None => None,
        Some(value) => Some(
            value
                .to_str()
                .map_err(|_| malformed("the Last-Event-ID header is not valid text".into()))?
                .to_owned(),
        ),
    };
    let cursor = match header.or(after) {
        None => api.events.cursor(),
        Some(text) => text
            .parse::<EventCursor>()
            .map_err(|error| malformed(error.to_string()))?,
    };
    let permit = acquire_stream_permit(&api)?;
    let wake_up = api.events.subscribe();
    // Read now, while lost events can still be reported as an HTTP error.
    let pending = api.events.read(cursor)?.into();
    let subscriber = EventSubscriber {
        log: api.events,
        cursor,
        wake_up,
        pending,
        cancel: api.cancel,
        _permit: permit,
    };
    let events = futures::stream::unfold(subscriber, |mut subscriber| async move {
        let entry = subscriber.next().await?;
        let event = Event::default().id(entry.cursor.to_string()).data(&*entry.json);
        Some((Ok(event), subscriber))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL)))
}

fn malformed(message: String) -> ErrorResponse {
    ApiError::new(ErrorCode::MalformedRequest, message)
        .with("field", "after")
        .into()
}

/// Reserves an event stream slot until the permit is dropped.
pub(super) fn acquire_stream_permit(api: &ApiState) -> Result<OwnedSemaphorePermit, ErrorResponse> {
    Arc::clone(&api.stream_permits)
        .try_acquire_owned()
        .map_err(|_| too_many_streams())
}

fn too_many_streams() -> ErrorResponse {
    let limit = u32::from(EVENT_STREAMS_MAX);
    let message = format!("the limit of {limit} open event streams is reached; close one and try again");
    let error = ApiError::new(ErrorCode::OutOfRange, message)
        .with("field", "streams")
        .with("value", limit + 1)
        .with("min", 0)
        .with("max", limit);
    ErrorResponse::with_status(StatusCode::TOO_MANY_REQUESTS, error)
}

struct EventSubscriber {
    log: Arc<EventLog>,
    cursor: EventCursor,
    wake_up: watch::Receiver<u64>,
    pending: VecDeque<EncodedEvent>,
    cancel: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl EventSubscriber {
    /// Waits for the next event. Returns `None` if the subscriber has fallen behind or the agent is stopping.
    async fn next(&mut self) -> Option<EncodedEvent> {
        loop {
            if let Some(entry) = self.pending.pop_front() {
                self.cursor = entry.cursor;
                return Some(entry);
            }
            self.wake_up.mark_unchanged();
            self.pending = self.log.read(self.cursor).ok()?.into();
            if !self.pending.is_empty() {
                continue;
            }
            tokio::select! {
                () = self.cancel.cancelled() => return None,
                changed = self.wake_up.changed() => changed.ok()?,
            }
        }
    }
}
