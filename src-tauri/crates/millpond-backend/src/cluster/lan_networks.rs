//! Relays the pool's named LAN networks.

use api::LAN_NETWORK_RECORDS;
use api::client::RequestContext;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::relay::{RecordPrefix, Records, sync_quietly};

#[derive(Clone, Default, PartialEq)]
struct LanNetworkRecords;

impl RecordPrefix for LanNetworkRecords {
    const PREFIX: &str = LAN_NETWORK_RECORDS;
}

/// Gives the latest networks to those of `hosts` that gossip does not reach.
pub(crate) async fn sync(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    Box::pin(sync_quietly::<Records<LanNetworkRecords>>(app, context, hosts)).await;
}
