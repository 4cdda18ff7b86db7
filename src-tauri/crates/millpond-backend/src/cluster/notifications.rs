//! Relays the pool's notification settings, and tests them on each host.

use api::NOTIFICATION_RECORDS;
use api::client::RequestContext;
use futures::future::join_all;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::pool_sync::managed_hosts;
use crate::cluster::relay::{RecordPrefix, Records, sync_quietly};
use crate::contract::HostOutcome;

#[derive(Clone, Default, PartialEq)]
struct NotificationRecords;

impl RecordPrefix for NotificationRecords {
    const PREFIX: &str = NOTIFICATION_RECORDS;
}

/// Gives the latest settings to those of `hosts` that gossip does not reach.
pub(crate) async fn sync(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    Box::pin(sync_quietly::<Records<NotificationRecords>>(app, context, hosts)).await;
}

/// Makes each connected host of the pool send a test notification.
pub(crate) async fn send_test(app: &App, context: &RequestContext) -> Vec<HostOutcome> {
    // A test usually follows a change, which every host must have by then.
    let hosts = managed_hosts(app);
    sync(app, context, &hosts).await;

    let tests = hosts.into_iter().map(|host| async move {
        let sent = app.call(host, async |agent| agent.test_notifications(context).await);
        HostOutcome {
            host,
            error: sent.await.err().map(|error| error.to_api()),
        }
    });
    join_all(tests).await
}
