//! Tries a directory's settings for the agent, before it stores them.

use std::collections::BTreeMap;

use api::{ApiError, LdapSettings, UserRole};
use futures::future::join_all;

use super::directory::Directory;
use crate::web_console::identity::highest_role;

/// Takes [`LdapSettings`] as JSON, and returns as JSON either their roles by the DN of each group, or an [`ApiError`].
pub async fn check_ldap(request: &str) -> serde_json::Result<String> {
    let settings: LdapSettings = serde_json::from_str(request)?;
    serde_json::to_string(&check(&settings).await)
}

/// Every server must work, or a mistake in the second would show only when the first is down.
async fn check(settings: &LdapSettings) -> Result<BTreeMap<String, UserRole>, ApiError> {
    let checks = settings
        .servers
        .iter()
        .map(|server| check_server(server, settings));
    let outcomes: Result<Vec<_>, _> = join_all(checks).await.into_iter().collect();
    Ok(outcomes?.pop().unwrap_or_default())
}

/// Only DNs are stored, so that whoever later creates a group of the same name elsewhere gains nothing.
async fn check_server(server: &str, settings: &LdapSettings) -> Result<BTreeMap<String, UserRole>, ApiError> {
    let opened = Directory::open(server, settings).await;
    let mut directory = opened.map_err(|fault| fault.to_api(server))?;

    let mut roles = BTreeMap::new();
    for (group, role) in &settings.roles {
        let dn = directory.resolve_group(group.trim()).await;
        let stored = roles
            .entry(dn.map_err(|fault| fault.to_api(server))?)
            .or_insert(*role);

        // A group may be given both by name and by DN.
        *stored = highest_role([*stored, *role]).unwrap_or(*role);
    }
    Ok(roles)
}
