//! The pool's registries and proxy. One request changes them on the whole cluster network, and the app relays the result
//! to the other hosts: at once, and again periodically if that is interrupted.

use api::client::RequestContext;
use api::{PROXY_RECORD, ProxySettings, REGISTRY_RECORDS, Registry};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::pool_sync::pool_members;
use crate::cluster::relay::{RecordPrefix, Records, sync_quietly};
use crate::error::AppError;

#[derive(Clone, Default, PartialEq)]
struct RegistryRecords;

impl RecordPrefix for RegistryRecords {
    const PREFIX: &str = REGISTRY_RECORDS;
}

#[derive(Clone, Default, PartialEq)]
struct ProxyRecord;

impl RecordPrefix for ProxyRecord {
    const PREFIX: &str = PROXY_RECORD;
}

/// Gives the latest settings to those of `hosts` that gossip does not reach.
pub(crate) async fn sync(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    Box::pin(sync_quietly::<Records<RegistryRecords>>(app, context, hosts)).await;
    Box::pin(sync_quietly::<Records<ProxyRecord>>(app, context, hosts)).await;
}

/// Changes or removes the settings for a registry by way of `host`, and relays that to the other hosts of its pool.
pub(crate) async fn save_registry(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    name: &str,
    registry: Option<&Registry>,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let saved = match registry {
        Some(registry) => client.set_registry(context, name, registry).await,
        None => client.remove_registry(context, name).await,
    };
    saved.map_err(|err| app.agent_error(host, err))?;

    sync(app, context, &pool_members(app, host)).await;
    Ok(())
}

/// Like [`save_registry`], for the proxy.
pub(crate) async fn save_proxy(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    proxy: Option<&ProxySettings>,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let saved = match proxy {
        Some(proxy) => client.set_proxy(context, proxy).await,
        None => client.remove_proxy(context).await,
    };
    saved.map_err(|err| app.agent_error(host, err))?;

    sync(app, context, &pool_members(app, host)).await;
    Ok(())
}
