//! Joins hosts to the cluster network (WireGuard). Each host generates its own keys; the public keys reach
//! the other hosts through the cluster configuration.

use api::client::RequestContext;
use ssh_client::SshAddress;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::membership;
use crate::contract::{HostAddress, HostOutcome};
use crate::error::AppError;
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

/// Returns the SSH address of a host if other hosts can also use it as an endpoint.
pub(crate) fn shareable_endpoint(address: &HostAddress) -> Option<String> {
    let HostAddress::Ssh { host: hostname, .. } = address else {
        return None;
    };
    SshAddress::shareable_endpoint(hostname)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_usable_by_other_hosts_are_shared() {
        let endpoint = |text: &str| {
            shareable_endpoint(&HostAddress::Ssh {
                host: text.to_owned(),
                user: None,
                port: None,
                identity_file: None,
            })
        };
        for shareable in ["atlas.example.org", "203.0.113.9", "2001:db8::9"] {
            assert_eq!(endpoint(shareable).as_deref(), Some(shareable));
        }
        for local_only in ["atlas", "atlas.local", "127.0.0.1", "::1"] {
            assert_eq!(endpoint(local_only), None, "{local_only}");
        }
        assert_eq!(shareable_endpoint(&HostAddress::Local), None);
    }
}
