//! Joins hosts to the cluster network (WireGuard). Each host generates its own keys; the public keys reach
//! the other hosts through the cluster configuration.

use api::client::RequestContext;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::membership;
use crate::contract::HostOutcome;
use crate::error::AppError;
use crate::hosts::addresses::shareable_endpoint;
use crate::hosts::members;

/// Joins hosts to the cluster network, then synchronizes the cluster configuration on all hosts.
pub(crate) async fn join_cluster_network(
    app: &App,
    context: &RequestContext,
    hosts: &[Uuid],
) -> Vec<HostOutcome> {
    let requests = hosts.iter().map(async |&host| HostOutcome {
        host,
        error: join_host(app, context, host)
            .await
            .err()
            .map(|error| error.to_api()),
    });
    let outcomes = futures::future::join_all(requests).await;
    membership::sync_cluster_config(app).await;
    outcomes
}

async fn join_host(app: &App, context: &RequestContext, host: Uuid) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let address = app
        .pool()
        .read(|view| view.host(host).map(|host| host.address.clone()));
    let endpoints = address.iter().filter_map(shareable_endpoint).collect();
    let result = pool_ops::membership::join_cluster_network(&client, context, endpoints).await;
    result.map(drop).map_err(|err| app.agent_error(host, err))
}

/// Removes a host from the cluster network and notifies the other hosts.
pub(crate) async fn leave_cluster_network(
    app: &App,
    context: &RequestContext,
    host: Uuid,
) -> Result<(), AppError> {
    if let Some(serving) = app.serving_host() {
        return members::leave_cluster_network(app, serving, context, host).await;
    }

    let client = app.hosts().client(host)?;
    let result = client.leave_cluster_network(context).await;
    result.map_err(|err| app.agent_error(host, err))?;
    membership::sync_cluster_config(app).await;
    Ok(())
}
