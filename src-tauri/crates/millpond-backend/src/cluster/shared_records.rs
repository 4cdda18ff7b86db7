//! Exchanges the templates and the shared settings with the hosts, so that every desktop and web console has the same.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use api::client::RequestContext;
use api::{PoolRecord, RecordSet};
use futures::future::join_all;
use planner::placement::PolicyName;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::pool_sync::managed_hosts;
use crate::contract::{SavedImportServer, Settings, UiEvent};
use crate::error::AppError;

const PREFIX: &str = "shared/";
const SETTINGS_KEY: &str = "shared/settings";
const SYNC_INTERVAL: Duration = Duration::from_secs(2);
/// Keeps a request within an agent's size limit.
const RECORDS_PER_REQUEST: usize = 16;

/// The settings that belong to the pool. The others belong to one computer or browser.
#[derive(PartialEq, Serialize, Deserialize)]
struct SharedSettings {
    placement: PolicyName,
    import_servers: Vec<SavedImportServer>,
}

impl From<&Settings> for SharedSettings {
    fn from(settings: &Settings) -> Self {
        Self {
            placement: settings.placement,
            import_servers: settings.import_servers.clone(),
        }
    }
}

/// Returns this computer's settings, with those of the pool once anyone has changed them.
pub(crate) async fn settings(app: &App) -> Result<Settings, AppError> {
    let mut settings = app.pools().settings.settings().await?;
    let shared = app.history().shared_records(SETTINGS_KEY).await?;
    if let Some(SharedSettings {
        placement,
        import_servers,
    }) = shared.first().and_then(PoolRecord::parse)
    {
        (settings.placement, settings.import_servers) = (placement, import_servers);
    }
    Ok(settings)
}

pub(crate) async fn share_settings(app: &App, changed: &Settings) -> Result<(), AppError> {
    let shared = SharedSettings::from(changed);
    if shared != SharedSettings::from(&settings(app).await.unwrap_or_default()) {
        app.history().edit_shared_record(SETTINGS_KEY, &shared).await?;
    }
    Ok(())
}

/// Runs until the app has gone.
pub(crate) async fn run_sync_loop(app: Weak<App>) {
    let mut copies: BTreeMap<Uuid, RecordSet> = BTreeMap::new();
    loop {
        tokio::time::sleep(SYNC_INTERVAL).await;
        let Some(app) = app.upgrade() else { return };
        let mut exchanges = Vec::new();
        for host in managed_hosts(&app) {
            let exchange = exchange(&app, host, copies.remove(&host).unwrap_or_default());
            // The host may be down.
            exchanges.push(async move { Some((host, exchange.await.ok()?)) });
        }
        copies = join_all(exchanges).await.into_iter().flatten().collect();
    }
}

/// Merges in both directions, and returns the host's copy. `known` is the result of the previous call.
async fn exchange(app: &App, host: Uuid, known: RecordSet) -> Result<RecordSet, AppError> {
    let (client, context) = (app.hosts().client(host)?, RequestContext::generate());
    let fetched = client
        .records(&context, PREFIX, Some(&known.revision))
        .await
        .map_err(|err| app.agent_error(host, err))?;
    let remote = if fetched.revision == known.revision {
        known
    } else {
        fetched
    };
    let local = app.history().shared_records(PREFIX).await?;
    let received = news(&remote.records, &local);
    for record in &received {
        app.history().merge_shared_record(record).await?;
    }
    if !received.is_empty() {
        app.pool().publish(UiEvent::SharedRecords);
    }
    for records in news(&local, &remote.records).chunks(RECORDS_PER_REQUEST) {
        client
            .merge_records(&context, &records.to_vec().into())
            .await
            .map_err(|err| app.agent_error(host, err))?;
    }
    Ok(remote)
}

/// Returns the records of `from` that `to` needs. It needs no deletion of something that it does not have.
fn news(from: &[PoolRecord], to: &[PoolRecord]) -> Vec<PoolRecord> {
    let existing: BTreeMap<&str, &PoolRecord> =
        to.iter().map(|record| (record.key.as_str(), record)).collect();
    let is_new = |record: &&PoolRecord| {
        existing
            .get(record.key.as_str())
            .map_or(!record.value.is_null(), |old| record.supersedes(old))
    };
    from.iter()
        .filter(|record| record.key.starts_with(PREFIX))
        .filter(is_new)
        .cloned()
        .collect()
}
