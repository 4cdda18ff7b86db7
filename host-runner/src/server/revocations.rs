//! Middleware that has all hosts confirm a request which revokes access, and the endpoints for that.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::operations::{self, Operation};
use api::{
    ApiError, ErrorCode, RevocationReceipt, Timestamp, UNCONFIRMED_HOSTS_HEADER, UnconfirmedHost, UserRole,
};
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::middleware::Next;
use axum::response::Response;
use axum::{Extension, Json};
use serde_json::Value;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::PathText;
use crate::cluster::mesh::PeerIdentity;
use crate::cluster::records::{WEB_CONSOLE_LDAP, WEB_CONSOLE_SETTINGS};

/// The operations that always take access away.
static REVOKING: [&Operation; 9] = [
    &operations::REVOKE_TOKEN,
    &operations::REMOVE_USER,
    &operations::ISSUE_USER_SECRET,
    &operations::END_WEB_SESSION,
    &operations::SET_CREDENTIALS,
    &operations::DISABLE_WEB_CONSOLE,
    &operations::REMOVE_WEB_CONSOLE_LDAP,
    &operations::UNSHARE_POOL_IMAGE,
    &operations::REMOVE_MEMBER,
];
/// Those that do so if they change the [`Grants`] that exist.
static EDITING: [&Operation; 3] = [
    &operations::SET_USERS,
    &operations::ENABLE_WEB_CONSOLE,
    &operations::SET_WEB_CONSOLE_LDAP,
];

/// What an edit can take away.
#[derive(Debug, Clone, Default)]
struct Grants {
    /// Each user's role and end date.
    users: BTreeMap<Uuid, (UserRole, Option<Timestamp>)>,
    /// The web console's settings, which have its identity provider and the SSH keys for new instances.
    console: Option<Value>,
    /// Its LDAP directory, with the roles of the groups.
    ldap: Option<Value>,
}

impl Grants {
    fn read(api: &ApiState) -> Self {
        let users = api.users.registry.filter(|_| true).into_iter();
        Self {
            users: users
                .map(|user| (user.id, (user.spec.role, user.spec.ends_at)))
                .collect(),
            console: api.cluster_network.records.get(WEB_CONSOLE_SETTINGS),
            ldap: api.cluster_network.records.get(WEB_CONSOLE_LDAP),
        }
    }

    fn are_kept_in(&self, after: &Self) -> bool {
        let keeps_users = (self.users.iter()).all(|(id, grant)| after.users.get(id) == Some(grant));
        let keeps_record =
            |old: Option<&Value>, new: Option<&Value>| old.is_none_or(Value::is_null) || old == new;

        keeps_users
            && keeps_record(self.console.as_ref(), after.console.as_ref())
            && keeps_record(self.ldap.as_ref(), after.ldap.as_ref())
    }
}

/// Responds to a revocation only once the other hosts have applied it, and names those that have not confirmed.
pub async fn spread(State(api): State<ApiState>, request: Request, next: Next) -> Response {
    let name = request.extensions().get::<&Operation>().map(|found| found.name);
    let is_among = |list: &[&Operation]| list.iter().any(|listed| Some(listed.name) == name);
    let is_revoking = is_among(&REVOKING);
    let before = is_among(&EDITING).then(|| Grants::read(&api));

    let mut response = next.run(request).await;
    let has_revoked = is_revoking || before.is_some_and(|before| !before.are_kept_in(&Grants::read(&api)));
    if !has_revoked || !response.status().is_success() {
        return response;
    }

    // In a task of its own, so that the hosts are marked even if the client disconnects.
    let users = Arc::clone(&api.users);
    let spreading = api
        .tasks
        .spawn(Box::pin(async move { users.spread_revocation().await }));
    drop(spreading.await);

    if let Some(hosts) = to_header(&api.users.unconfirmed_hosts()) {
        response.headers_mut().insert(UNCONFIRMED_HOSTS_HEADER, hosts);
    }
    response
}

fn to_header(hosts: &[UnconfirmedHost]) -> Option<HeaderValue> {
    let label = |host: &UnconfirmedHost| {
        if host.name.is_ascii() && !host.name.contains(',') {
            host.name.clone()
        } else {
            host.machine.to_string()
        }
    };
    let labels: Vec<String> = hosts.iter().map(label).collect();
    HeaderValue::from_str(&labels.join(", "))
        .ok()
        .filter(|value| !value.is_empty())
}

pub async fn unconfirmed_hosts(State(api): State<ApiState>) -> Json<Vec<UnconfirmedHost>> {
    Json(api.users.unconfirmed_hosts())
}

pub async fn confirm(
    State(api): State<ApiState>,
    Extension(caller): Extension<PeerIdentity>,
    PathText(users_digest): PathText,
) -> Result<Json<RevocationReceipt>, ErrorResponse> {
    let peer = api
        .cluster_network
        .caller_host(&caller)
        .ok_or_else(|| ApiError::new(ErrorCode::NotAllowed, "the calling host has left the pool"))?;
    Ok(Json(api.users.confirm_revocations(peer, &users_digest).await?))
}

#[cfg(test)]
mod tests {
    use api::UnconfirmedCause;
    use serde_json::json;

    use super::*;

    #[test]
    fn edit_revokes_only_if_it_changes_what_was_granted() {
        let grants = |users: &[(u128, UserRole, Option<Timestamp>)], console| Grants {
            users: (users.iter())
                .map(|(id, role, end)| (Uuid::from_u128(*id), (*role, *end)))
                .collect(),
            console,
            ldap: None,
        };
        let admin = (1, UserRole::Admin, None);
        let before = grants(&[admin], None);
        let with_key = grants(&[admin], Some(json!({"ssh_keys": ["key"]})));

        assert!(before.are_kept_in(&grants(&[admin, (2, UserRole::Owner, None)], None)));
        assert!(before.are_kept_in(&with_key));
        assert!(!before.are_kept_in(&grants(&[(1, UserRole::Viewer, None)], None)));
        assert!(!before.are_kept_in(&grants(&[(1, UserRole::Admin, Some(Timestamp::default()))], None)));
        assert!(!with_key.are_kept_in(&grants(&[admin], Some(json!({"ssh_keys": []})))));

        let with_group = |role: &str| Grants {
            ldap: Some(json!({"roles": {"cn=it": role}})),
            ..before.clone()
        };
        assert!(before.are_kept_in(&with_group("admin")));
        assert!(!with_group("admin").are_kept_in(&with_group("viewer")));
    }

    #[test]
    fn header_names_every_host_unambiguously() {
        let hosts = ["b", "机房", "x,y"].map(|name| UnconfirmedHost {
            machine: Uuid::nil(),
            name: name.to_owned(),
            cause: UnconfirmedCause::Unreachable,
        });

        assert_eq!(to_header(&[]), None);
        assert_eq!(to_header(&hosts).unwrap(), format!("b, {0}, {0}", Uuid::nil()));
    }
}
