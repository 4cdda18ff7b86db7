//! The firewall rules of groups.

use api::client::RequestContext;
use api::{GroupFirewall, SavedGroupFirewall, SetFirewall};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::pool_sync::managed_hosts;
use crate::cluster::relay::{self, Synced};
use crate::error::AppError;

/// Returns the latest rules of the groups that have any.
pub(crate) async fn list_groups(app: &App, context: &RequestContext) -> Result<Vec<GroupFirewall>, AppError> {
    let mut groups = sync(app, context, &managed_hosts(app)).await?.merged;
    groups.retain(|group| !group.firewall.is_default());
    Ok(groups)
}

/// Replaces a group's rules on all connected hosts, and names the hosts that do not have them.
pub(crate) async fn set_group(
    app: &App,
    context: &RequestContext,
    group: &str,
    request: &SetFirewall,
) -> Result<SavedGroupFirewall, AppError> {
    let hosts = managed_hosts(app);
    // The host must have the latest version to detect a conflict with it.
    let up_to_date = sync(app, context, &hosts).await?.up_to_date;
    let host = *up_to_date.first().ok_or(AppError::NoConnectedHost)?;
    let response = app
        .hosts()
        .client(host)?
        .set_group_firewall(context, group, request)
        .await;
    let saved = response.map_err(|err| app.agent_error(host, err))?.saved;
    let synced = sync(app, context, &hosts).await;
    let confirmed = synced.map_or_else(|_| vec![host], |synced| synced.up_to_date);
    let unconfirmed_hosts = app.pool().read(|view| {
        let others = view.hosts().filter(|other| !confirmed.contains(&other.id));
        let members = others.filter(|other| other.info.as_ref().is_none_or(|info| info.door.is_none()));
        members.map(|other| other.name.clone()).collect()
    });
    Ok(SavedGroupFirewall {
        saved,
        unconfirmed_hosts,
    })
}

/// Updates the hosts whose group rules are out of date, and only logs a failure.
pub(crate) async fn sync_quietly(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    if let Err(error) = sync(app, context, hosts).await {
        tracing::debug!(%error, "cannot synchronize the groups' firewall rules");
    }
}

/// Sends each of `hosts` the versions that it lacks. Fails if all fail.
async fn sync(
    app: &App,
    context: &RequestContext,
    hosts: &[Uuid],
) -> Result<Synced<Vec<GroupFirewall>>, AppError> {
    relay::sync(app, context, hosts).await
}
