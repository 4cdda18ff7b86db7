//! Changes the pool's members from the web console.
//!
//! The desktop app has a list of hosts, and makes the pool follow it. Here it is the reverse: the serving host's agent
//! changes the pool, and [`ServingHost::follow_members`] then updates the list.

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{ClusterConfig, EnterPool, ErrorCode, HostInfo, POOL_TEXT_CHARS_MAX};
use pool_ops::membership::{AdmissionError, HostAdmission, change_member, join_cluster_network};
use tokio::time::Instant;
use uuid::Uuid;

use super::addresses::{choose_name, display_address, shareable_endpoint};
use crate::app::App;
use crate::contract::{ConnectionState, HostAddress, PoolHost};
use crate::dial::ConnectionError;
use crate::dial::serving_host::ServingHost;
use crate::error::{AppError, MembershipError};

/// How long the pool view may take to show a change. A new host must first complete its WireGuard handshake.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Adds the host behind `joiner` to the pool and to its cluster network. For a member that the console cannot reach, this
/// repairs the membership.
pub(super) async fn add(
    app: &App,
    serving: &ServingHost,
    name: Option<String>,
    address: &HostAddress,
    joiner: &Client,
    info: &HostInfo,
) -> Result<PoolHost, AppError> {
    let context = RequestContext::generate();
    let admission = HostAdmission {
        member: &serving.agent,
        joiner,
        context: &context,
    };

    let listed = app.pool().read(|view| view.host(info.id).cloned());
    if let Some(host) = listed.filter(is_connected) {
        return Err(AppError::DuplicateHost {
            address: display_address(address),
            name: host.name,
        });
    }

    // Entering would take the host away from its peers.
    let (own_id, mut pool) = fetch_pool(serving, &context).await?;
    let former = admission.joiner.pool(&context).await;
    let former = former.map_err(ConnectionError::from)?;
    if former.id != pool.id && !former.is_alone(info.id) {
        return Err(MembershipError::MemberOfOtherPool {
            name: info.hostname.clone(),
            pool: former.name,
        }
        .into());
    }

    let others = pool.active_members().filter(|member| member.machine != info.id);
    let taken: Vec<String> = others.map(|member| member.name.clone()).collect();
    let name = choose_name(name, address, &info.hostname, &taken)?;

    if pool.member(own_id).is_some_and(|own| own.link.is_none()) {
        let joined = join_cluster_network(&serving.agent, &context, Vec::new()).await;
        pool = joined.map_err(|err| app.agent_error(own_id, err))?;
    }

    let wrap_error = |error| match error {
        AdmissionError::Member(err) => app.agent_error(own_id, err),
        AdmissionError::Joiner(err) => AppError::Agent {
            host: name.clone(),
            err,
        },
    };
    let request = EnterPool {
        name: Some(name.clone()),
        address: Some(display_address(address)).filter(|text| text.chars().count() <= POOL_TEXT_CHARS_MAX),
        cluster_network: Some(true),
        hosts: shareable_endpoint(address).into_iter().collect(),
        pool,
    };
    let new = admission.enter(&request).await.map_err(wrap_error)?;
    admission.admit(&new).await.map_err(wrap_error)?;

    // A member that was unreachable would otherwise wait for its next retry.
    let _not_listed_yet = app
        .hosts()
        .reconnect(info.id, crate::dial::DialCredentials::default())
        .await;

    // If a firewall keeps the host from connecting, its entry shows that.
    let host = wait_for_entry(app, info.id, |host| host.is_some_and(is_connected)).await;
    host.ok_or(AppError::UnknownHost { id: info.id })
}

/// Removes a host from the pool. As on the desktop, its instances do not prevent that: the UI has listed them.
pub(crate) async fn remove(
    app: &App,
    serving: &ServingHost,
    context: &RequestContext,
    id: Uuid,
) -> Result<(), AppError> {
    let (own_id, _) = fetch_pool(serving, context).await?;
    check_is_other_host(app, own_id, id)?;

    let removed = serving.agent.remove_pool_member(context, id, true).await;
    removed.map_err(|err| app.agent_error(own_id, err))?;

    wait_for_entry(app, id, |host| host.is_none()).await;
    Ok(())
}

/// Takes a host off the cluster network, after which the console cannot reach it.
pub(crate) async fn leave_cluster_network(
    app: &App,
    serving: &ServingHost,
    context: &RequestContext,
    id: Uuid,
) -> Result<(), AppError> {
    let (own_id, pool) = fetch_pool(serving, context).await?;
    if pool
        .active_members()
        .any(|member| member.machine != id && member.link.is_some())
    {
        check_is_other_host(app, own_id, id)?;
    }

    let host = app.hosts().client(id)?;
    let changed = match host.leave_cluster_network(context).await {
        Ok(changed) => Some(changed),
        // The response is lost with the network that would have carried it.
        Err(err) if is_outage(&err) && host.host(context).await.is_err() => {
            change_member(&pool, id, |member| member.link = None)
        }
        Err(err) => return Err(app.agent_error(id, err)),
    };

    let changed = changed.ok_or(AppError::UnknownHost { id })?;
    let merged = serving.agent.join_pool(context, changed).await;
    merged.map(drop).map_err(|err| app.agent_error(own_id, err))
}

/// Returns the serving host's ID, and its cluster configuration.
async fn fetch_pool(
    serving: &ServingHost,
    context: &RequestContext,
) -> Result<(Uuid, ClusterConfig), ConnectionError> {
    let own_id = serving.agent.host(context).await?.id;
    Ok((own_id, serving.agent.pool(context).await?))
}

/// The console would lose the pool along with the serving host, and could not tell the others.
fn check_is_other_host(app: &App, own_id: Uuid, id: Uuid) -> Result<(), AppError> {
    if id != own_id {
        return Ok(());
    }
    let name = app.host_name(id).unwrap_or_default();
    Err(MembershipError::IsServingHost { name }.into())
}

fn is_outage(error: &ClientError) -> bool {
    error.is_connection_error() || error.to_api().code == ErrorCode::Unreachable
}

fn is_connected(host: &PoolHost) -> bool {
    matches!(host.connection, ConnectionState::Connected { .. })
}

/// Returns a host's entry in the pool view once it is as expected, or else after [`FOLLOW_TIMEOUT`].
async fn wait_for_entry(
    app: &App,
    id: Uuid,
    is_expected: impl Fn(Option<&PoolHost>) -> bool,
) -> Option<PoolHost> {
    let deadline = Instant::now() + FOLLOW_TIMEOUT;
    loop {
        let host = app.pool().read(|view| view.host(id).cloned());
        if is_expected(host.as_ref()) || Instant::now() >= deadline {
            return host;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
