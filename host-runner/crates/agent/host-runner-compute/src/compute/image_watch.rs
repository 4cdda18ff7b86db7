//! Publishes an event when the list of images changes.

use std::sync::Arc;
use std::time::Duration;

use api::EventBody;
use tokio_util::sync::CancellationToken;

use crate::images::ImageStore;
use crate::state::events::EventLog;
use crate::sys::periodic::Periodic;

/// Other processes build and remove images too, which only polling finds.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until `cancel` fires.
pub async fn watch_images(store: Arc<ImageStore>, events: Arc<EventLog>, cancel: CancellationToken) {
    let mut schedule = Periodic::fixed_rate(POLL_INTERVAL, &cancel);
    let mut previous = None;

    while schedule.next_pass_or(store.changed.notified()).await {
        match store.list().await {
            Ok(images) => {
                if previous
                    .replace(images.clone())
                    .is_some_and(|previous| previous != images)
                {
                    events.publish(&EventBody::ImagesChanged { images });
                }
            }
            Err(error) => tracing::warn!(error = &error as &dyn std::error::Error, "cannot list images"),
        }
    }
}
