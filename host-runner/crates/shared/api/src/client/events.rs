//! Client side of the agent's event stream (`GET /v1/events`).

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tracing::debug;

use super::error::{BrokenConnection, ClientError};
use super::http::{HttpConnection, connection_error};
use super::sse::{EVENT_BYTES_MAX, RawEvent, SseParser};
use crate::{Event, EventBody, EventCursor, PoolEvent, PoolEventBody};

/// The agent sends a usage sample every 2 s, and the pool API a comment every 5 s, so this long without data
/// means that it is unreachable.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const OPERATION: &str = "read events";

/// Live stream of one agent's events.
///
/// The last item is always an error: for example [`BrokenConnection::Ended`] if the agent restarts, or
/// [`ClientError::DeadlineExceeded`] if it sends nothing for 15 s.
pub struct EventStream<T = Event> {
    events: BoxStream<'static, Result<T, ClientError>>,
}

impl<T> fmt::Debug for EventStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventStream").finish_non_exhaustive()
    }
}

impl<T> Stream for EventStream<T> {
    type Item = Result<T, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.events.poll_next_unpin(cx)
    }
}

/// Decodes an event, or returns `None` for one that is skipped.
type Decoder<T> = fn(&RawEvent) -> Result<Option<T>, ClientError>;

struct EventReader<T> {
    decode: Decoder<T>,
    body: Incoming,
    /// Keeps the connection open until the stream is dropped.
    _connection: HttpConnection,
    parser: SseParser,
    pending: std::vec::IntoIter<RawEvent>,
    failed: bool,
}

impl EventStream {
    pub(super) fn new(connection: HttpConnection, body: Incoming) -> Self {
        Self::with_decoder(connection, body, decode)
    }
}

impl EventStream<PoolEvent> {
    pub(super) fn for_pool(connection: HttpConnection, body: Incoming) -> Self {
        Self::with_decoder(connection, body, decode_pool_event)
    }
}

impl<T: Send + 'static> EventStream<T> {
    fn with_decoder(connection: HttpConnection, body: Incoming, decode: Decoder<T>) -> Self {
        let reader = EventReader {
            decode,
            body,
            _connection: connection,
            parser: SseParser::default(),
            pending: Vec::new().into_iter(),
            failed: false,
        };
        let events = futures::stream::unfold(reader, |mut reader| async move {
            if reader.failed {
                return None;
            }
            let item = reader.next_event().await;
            reader.failed = item.is_err();
            Some((item, reader))
        });
        Self {
            events: events.boxed(),
        }
    }
}

impl<T> EventReader<T> {
    async fn next_event(&mut self) -> Result<T, ClientError> {
        loop {
            for raw in self.pending.by_ref() {
                if let Some(event) = (self.decode)(&raw)? {
                    return Ok(event);
                }
            }
            let chunk = self.next_chunk().await?;
            let events = self
                .parser
                .push(&chunk)
                .map_err(|_| ClientError::AnswerTooLarge {
                    operation: OPERATION,
                    limit_bytes: EVENT_BYTES_MAX,
                })?;
            self.pending = events.into_iter();
        }
    }

    async fn next_chunk(&mut self) -> Result<bytes::Bytes, ClientError> {
        loop {
            let frame = tokio::time::timeout(IDLE_TIMEOUT, self.body.frame()).await;
            let frame = frame.map_err(|_| ClientError::DeadlineExceeded {
                operation: OPERATION,
                deadline: IDLE_TIMEOUT,
            })?;
            match frame {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(data);
                    }
                }
                Some(Err(err)) => return Err(connection_error(OPERATION, err)),
                None => {
                    return Err(ClientError::Broken {
                        operation: OPERATION,
                        err: BrokenConnection::Ended,
                    });
                }
            }
        }
    }
}

/// Decodes an event. Returns `None` for an unknown kind, which a newer agent may send.
fn decode(raw: &RawEvent) -> Result<Option<Event>, ClientError> {
    let invalid = |reason: String| ClientError::BadAnswer {
        operation: OPERATION,
        reason,
    };
    let cursor: EventCursor = raw
        .id
        .parse()
        .map_err(|err| invalid(format!("invalid event id: {err}")))?;
    match serde_json::from_str::<EventBody>(&raw.data) {
        Ok(EventBody::Unknown) => {
            debug!(%cursor, "ignoring event of unknown kind");
            Ok(None)
        }
        Ok(body) => Ok(Some(Event { cursor, body })),
        Err(err) => Err(invalid(format!("invalid event data: {err}"))),
    }
}

fn decode_pool_event(raw: &RawEvent) -> Result<Option<PoolEvent>, ClientError> {
    let event: PoolEvent = serde_json::from_str(&raw.data).map_err(|err| ClientError::BadAnswer {
        operation: OPERATION,
        reason: format!("invalid event data: {err}"),
    })?;
    Ok(Some(event).filter(|event| event.body != PoolEventBody::Unknown))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(id: &str, data: &str) -> RawEvent {
        RawEvent {
            id: id.into(),
            data: data.into(),
        }
    }

    #[test]
    fn decodes_event_with_its_cursor() {
        let data = r#"{"kind":"instance_deleted","id":"01900000-0000-7000-8000-000000000000"}"#;
        let event = decode(&raw("5-9", data))
            .expect("valid event")
            .expect("known event kind");
        assert_eq!(event.cursor.to_string(), "5-9");
        assert!(matches!(event.body, EventBody::InstanceDeleted { .. }));
    }

    #[test]
    fn skips_unknown_kinds_and_rejects_malformed_events() {
        assert!(
            decode(&raw("1-1", r#"{"kind":"comet_seen","by":[{}]}"#))
                .expect("valid event")
                .is_none()
        );
        for kind in [
            "instance_changed",
            "instance_deleted",
            "usage_sampled",
            "images_changed",
        ] {
            let malformed = format!(r#"{{"kind":"{kind}","id":1,"images":1,"instance":1,"host":1}}"#);
            assert!(
                matches!(
                    decode(&raw("1-1", &malformed)),
                    Err(ClientError::BadAnswer { .. })
                ),
                "{kind}"
            );
        }
        assert!(decode(&raw("1-1", "x")).is_err());
        assert!(decode(&raw("x", r#"{"kind":"comet_seen"}"#)).is_err());
    }
}
