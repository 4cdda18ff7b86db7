//! Streams UI events, over a WebSocket or as server-sent events.
//!
//! A browser opens only six HTTP connections to a server, for all tabs together. WebSockets do not count, so the page
//! uses server-sent events only where a WebSocket does not get through.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::response::sse::{Event, KeepAlive};
use axum::response::{Response, Sse};
use futures::{Stream, StreamExt as _};
use millpond_backend::app::App;
use tokio::time::MissedTickBehavior;

use super::sessions::Session;
use super::streams::PROTOCOL;

/// Interval between keep-alive messages on an idle stream.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(4);
/// The page sends only control frames.
const INCOMING_BYTES_MAX: usize = 1024;

pub(super) async fn events(
    Extension(app): Extension<Arc<App>>,
    Extension(session): Extension<Session>,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let stopping = app.shutdown_token().clone();
    let events = futures::stream::unfold(app.pool().subscribe(), |mut subscription| async {
        let event = subscription.next().await?;
        Some((event, subscription))
    });
    let sse_events = events.filter_map(|event| async move {
        match Event::default().json_data(&*event) {
            Ok(sse_event) => Some(Ok(sse_event)),
            Err(error) => {
                tracing::error!(%error, "cannot encode UI event as JSON");
                None
            }
        }
    });
    Sse::new(
        sse_events
            .take_until(stopping.cancelled_owned())
            .take_until(session.ended()),
    )
    .keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL))
}

/// Sends each event as a text message. An empty one keeps the stream alive, because a page cannot see pings.
pub(super) async fn event_socket(
    Extension(app): Extension<Arc<App>>,
    Extension(session): Extension<Session>,
    upgrade: WebSocketUpgrade,
) -> Response {
    let upgrade = upgrade.protocols([PROTOCOL]).max_message_size(INCOMING_BYTES_MAX);
    upgrade.on_upgrade(move |socket| async move {
        tokio::select! {
            () = send_events(socket, &app) => {}
            () = app.shutdown_token().cancelled() => {}
            () = session.ended() => {}
        }
    })
}

async fn send_events(mut socket: WebSocket, app: &App) {
    // As a stream, a wait for the next event survives the other branches below.
    let events = futures::stream::unfold(app.pool().subscribe(), |mut subscription| async {
        Some((subscription.next().await?, subscription))
    });
    let mut events = std::pin::pin!(events);
    let mut keep_alive = tokio::time::interval(KEEP_ALIVE_INTERVAL);
    keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let text = tokio::select! {
            event = events.next() => match event.map(|event| serde_json::to_string(&*event)) {
                Some(Ok(text)) => text,
                Some(Err(error)) => {
                    tracing::error!(%error, "cannot encode UI event as JSON");
                    continue;
                }
                None => return,
            },
            _ = keep_alive.tick() => String::new(),
            message = socket.recv() => match message {
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                Some(Ok(_)) => continue,
            },
        };
        if socket.send(Message::Text(text.into())).await.is_err() {
            return;
        }
    }
}
