//! Discovers hosts that the user could add: other members of the pool, and entries in the user's SSH
//! configuration.

use std::collections::BTreeSet;

use api::client::RequestContext;

use crate::app::App;
use crate::contract::{ConnectionState, HostAddress, HostSuggestion, SuggestionSource};
use crate::ssh_config::ssh_config_hosts;

/// Maximum number of suggestions; more than the UI shows at a glance.
const SUGGESTIONS_MAX: usize = 200;

/// Returns hosts that this app does not manage yet, pool members first.
pub(crate) async fn suggest_hosts(app: &App) -> Vec<HostSuggestion> {
    let view = app.pool().snapshot();
    let agent_ids: BTreeSet<_> = view
        .hosts
        .iter()
        .filter_map(|pool_host| Some(pool_host.info.as_ref()?.id))
        .collect();
    let addresses: BTreeSet<&str> = view
        .hosts
        .iter()
        .filter_map(|pool_host| match &pool_host.address {
            HostAddress::Ssh { host, .. } => Some(host.as_str()),
            HostAddress::Local | HostAddress::Member { .. } => None,
        })
        .collect();
    let mut suggestions = Vec::new();
    let connected = view.hosts.iter().filter(|pool_host| {
        matches!(pool_host.connection, ConnectionState::Connected { .. })
            && pool_host.info.as_ref().is_some_and(|host| host.pool.is_some())
    });
    // Prefer a host on the cluster network: on a second desktop, the local host only learns of the pool after
    // such a host has been added.
    let source =
        connected.min_by_key(|pool_host| pool_host.info.as_ref().is_none_or(|host| host.links.is_none()));
    if let Some(client) = source.and_then(|pool_host| app.hosts().client(pool_host.id).ok())
        && let Ok(cluster) = client.pool(&RequestContext::generate()).await
    {
        let unknown = cluster
            .active_members()
            .filter(|member| !agent_ids.contains(&member.machine));
        suggestions.extend(unknown.filter_map(|member| {
            Some(HostSuggestion {
                host: member.address.clone()?,
                name: member.name.clone(),
                source: SuggestionSource::Pool,
            })
        }));
    }
    let home = std::env::home_dir();
    let ssh_hosts =
        tokio::task::spawn_blocking(move || home.map(|home| ssh_config_hosts(&home)).unwrap_or_default());
    let ssh_hosts = ssh_hosts.await.unwrap_or_default().into_iter();
    suggestions.extend(
        ssh_hosts
            .filter(|host| !addresses.contains(host.as_str()))
            .map(|host| HostSuggestion {
                name: host.clone(),
                host,
                source: SuggestionSource::SshConfig,
            }),
    );
    suggestions.truncate(SUGGESTIONS_MAX);
    suggestions
}
