//! Keeps the names of instances unique in the pool. A host checks only its own.

use std::collections::BTreeSet;

use api::client::{ClientError, RequestContext};
use api::{ApiError, ErrorCode, Presence};
use uuid::Uuid;

use crate::app::App;
use crate::contract::ConnectionState;
use crate::error::AppError;
use crate::pool::LivePoolView;

const CONFLICT_STATUS: u16 = 409;

/// Fails if an instance on another host than `host` has the name, as that other host would.
///
/// `id` is the instance that is to get the name, if it may exist already.
pub(crate) async fn ensure_name_is_free(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Option<Uuid>,
    name: &str,
) -> Result<(), AppError> {
    let mut holders = hosts_with_name(app, context, host, id, name).await;
    holders.remove(&host);
    let Some(holder) = holders.pop_first() else {
        return Ok(());
    };

    let message = format!("an instance named {name} already exists");
    let refusal = ClientError::Refused {
        operation: "name an instance",
        status: CONFLICT_STATUS,
        error: ApiError::new(ErrorCode::NameTaken, message).with("name", name),
    };
    Err(app.agent_error(holder, refusal))
}

async fn hosts_with_name(
    app: &App,
    context: &RequestContext,
    asked: Uuid,
    id: Option<Uuid>,
    name: &str,
) -> BTreeSet<Uuid> {
    let is_namesake = |other: Uuid, other_name: &str| other_name == name && Some(other) != id;
    let (mut holders, silent) = app.pool().read(|view| {
        let namesakes = view
            .instances_by_id()
            .filter(|placed| is_namesake(placed.instance.id, &placed.instance.spec.name));
        let holders: BTreeSet<Uuid> = namesakes.map(|placed| placed.host).collect();
        (holders, silent_hosts(view))
    });
    if silent.is_empty() {
        return holders;
    }

    // If the register cannot be read, what those hosts last reported has to do.
    let register = app.call(asked, async |agent| agent.registered_instances(context).await);
    let Ok(register) = register.await else {
        return holders;
    };

    // The view lacks a silent host's instances after a restart of the app, and keeps those that are lost since.
    let host_ids = app.pool().read(LivePoolView::host_ids_by_agent);
    let registered = register
        .iter()
        .filter(|entry| entry.presence == Presence::Existing && is_namesake(entry.id, &entry.name));
    let agents: BTreeSet<Uuid> = registered.map(|entry| entry.host).collect();

    holders.retain(|host| !silent.contains(host));
    let registered_hosts = agents.iter().filter_map(|agent| host_ids.get(agent));
    holders.extend(registered_hosts.filter(|host| silent.contains(host)));
    holders
}

fn silent_hosts(view: &LivePoolView) -> BTreeSet<Uuid> {
    let silent = view
        .hosts()
        .filter(|host| !matches!(host.connection, ConnectionState::Connected { .. }));
    silent.map(|host| host.id).collect()
}
