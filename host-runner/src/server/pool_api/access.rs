//! Which routes of the pool API each caller may use. Performs no I/O.
//!
//! [`RULES`] is the only place that grants a role a route. Which instances a route then reaches is up to
//! [`Principal::covers`](super::principal::Principal::covers).

use api::UserRole::{self, Admin, Operator, Owner, Viewer};
use api::{ApiError, ErrorCode, PoolToken, TokenRight};
use axum::http::Method;

const EVERYONE: &[UserRole] = &[Viewer, Operator, Owner, Admin];
/// For reading what is not tied to one's own instances.
const STAFF: &[UserRole] = &[Viewer, Operator, Admin];
/// For power, consoles and snapshots.
const OPERATE: &[UserRole] = &[Operator, Owner, Admin];
/// For creating, changing and deleting instances.
const MANAGE: &[UserRole] = &[Owner, Admin];
/// For snapshots that no quota bounds.
const SCHEDULE: &[UserRole] = &[Operator, Admin];
const ADMIN: &[UserRole] = &[Admin];

/// The roles that may use each route. A route that is not listed is denied to all.
const RULES: &[(&str, &str, &[UserRole])] = &[
    ("GET", "/v1/me", EVERYONE),
    ("GET", "/v1/openapi.json", EVERYONE),
    ("GET", "/v1/events", EVERYONE),
    ("GET", "/v1/machines", STAFF),
    ("GET", "/v1/instances", EVERYONE),
    ("GET", "/v1/instances/{id}", EVERYONE),
    ("PUT", "/v1/instances/{id}", MANAGE),
    ("DELETE", "/v1/instances/{id}", MANAGE),
    ("POST", "/v1/instances/{id}/reset", MANAGE),
    ("PUT", "/v1/instances/{id}/hardware", MANAGE),
    ("DELETE", "/v1/instances/{id}/pending-hardware", MANAGE),
    ("GET", "/v1/instances/{id}/firewall", EVERYONE),
    ("PUT", "/v1/instances/{id}/firewall", MANAGE),
    ("POST", "/v1/instances/{id}/start", OPERATE),
    ("POST", "/v1/instances/{id}/stop", OPERATE),
    ("POST", "/v1/instances/{id}/restart", OPERATE),
    ("GET", "/v1/instances/{id}/console", OPERATE),
    ("GET", "/v1/instances/{id}/console-login", OPERATE),
    ("GET", "/v1/instances/{id}/screen", OPERATE),
    ("PUT", "/v1/instances/{id}/snapshots/{snapshot}", OPERATE),
    ("DELETE", "/v1/instances/{id}/snapshots/{snapshot}", OPERATE),
    ("POST", "/v1/instances/{id}/snapshots/{snapshot}/revert", OPERATE),
    ("POST", "/v1/instances/{id}/snapshots/{snapshot}/clone", MANAGE),
    ("PUT", "/v1/instances/{id}/snapshot-schedule", SCHEDULE),
    ("DELETE", "/v1/instances/{id}/snapshot-schedule", SCHEDULE),
    ("POST", "/v1/instances/{id}/disk-move", ADMIN),
    ("PUT", "/v1/instances/{id}/copy", ADMIN),
    ("DELETE", "/v1/instances/{id}/copy", ADMIN),
    ("PUT", "/v1/instances/{id}/move", ADMIN),
    ("DELETE", "/v1/instances/{id}/move", ADMIN),
    ("PUT", "/v1/instances/{id}/exports/{export}", ADMIN),
    ("GET", "/v1/instances/{id}/exports/{export}", ADMIN),
    ("DELETE", "/v1/instances/{id}/exports/{export}", ADMIN),
    ("GET", "/v1/instances/{id}/exports/{export}/content", ADMIN),
    ("GET", "/v1/tasks", EVERYONE),
    ("GET", "/v1/tasks/{id}", EVERYONE),
    ("DELETE", "/v1/tasks/{id}", ADMIN),
    ("POST", "/v1/tasks/{id}/retry", ADMIN),
    ("GET", "/v1/services", STAFF),
    ("PUT", "/v1/services/{id}", ADMIN),
    ("PATCH", "/v1/services/{id}", ADMIN),
    ("DELETE", "/v1/services/{id}", ADMIN),
    ("PUT", "/v1/stacks/{name}", ADMIN),
    ("DELETE", "/v1/stacks/{name}", ADMIN),
    ("POST", "/v1/stacks/{name}/plan", ADMIN),
    ("GET", "/v1/users", STAFF),
    ("POST", "/v1/users", ADMIN),
    ("DELETE", "/v1/users/{id}", ADMIN),
    ("POST", "/v1/users/{id}/secret", ADMIN),
];

/// Checks that a role may use a route. `path` has the segments of the request's path.
pub fn check_role(role: UserRole, method: &Method, path: &[&str]) -> Result<(), ApiError> {
    let is_allowed = RULES.iter().any(|(rule_method, route, roles)| {
        method.as_str() == *rule_method && is_match(route, path) && roles.contains(&role)
    });
    if is_allowed {
        return Ok(());
    }
    let message = format!(
        "your role does not allow {method} /{}; ask an administrator",
        path.join("/")
    );
    Err(ApiError::new(ErrorCode::NotAllowed, message))
}

fn is_match(route: &str, path: &[&str]) -> bool {
    let patterns = route.split('/').skip(1);
    patterns.clone().count() == path.len()
        && patterns
            .zip(path)
            .all(|(pattern, segment)| pattern.starts_with('{') || pattern == *segment)
}

/// Checks that a token has the permission that a request requires.
pub fn check_token(token: &PoolToken, method: &Method, path: &[&str]) -> Result<(), ApiError> {
    let right = required_right(method, path);
    if token.rights.contains(&right) {
        return Ok(());
    }
    let message = format!("this token lacks the {} permission", right_name(right));
    Err(ApiError::new(ErrorCode::NotAllowed, message).with("right", right_name(right)))
}

/// Checks the routes below `/v1/instances/{id}` for a token that is restricted to groups. A new route is denied
/// until it has been reviewed.
pub fn check_group_token(method: &Method, below_instance: &[&str], path: &str) -> Result<(), ApiError> {
    match (method, below_instance) {
        (&Method::GET | &Method::HEAD | &Method::DELETE, _)
        | (&Method::POST, ["start" | "stop" | "restart"] | ["snapshots", _, "revert" | "clone"])
        | (&Method::PUT, [] | ["hardware" | "firewall" | "copy" | "move"] | ["snapshots" | "exports", _]) => {
            Ok(())
        }
        _ => {
            let message = format!("a token that is restricted to groups cannot {method} {path}");
            Err(ApiError::new(ErrorCode::NotAllowed, message))
        }
    }
}

/// Returns the permission that a request requires.
fn required_right(method: &Method, path: &[&str]) -> TokenRight {
    match (method, path) {
        // Access to the console or its password gives full control of the guest, and an export has its secrets.
        (&Method::GET, ["v1", "instances", _, "console-login" | "console" | "screen"])
        | (_, ["v1", "instances", _, "exports", ..]) => TokenRight::Change,
        (&Method::GET | &Method::HEAD, _) => TokenRight::Look,
        (&Method::POST, ["v1", "instances", _, "start" | "stop" | "restart"]) => TokenRight::Switch,
        _ => TokenRight::Change,
    }
}

fn right_name(right: TokenRight) -> &'static str {
    match right {
        TokenRight::Look => "look",
        TokenRight::Switch => "switch",
        TokenRight::Change | TokenRight::Unknown => "change",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_documented_route_has_exactly_one_rule() {
        let document = serde_json::to_value(super::super::openapi::document()).unwrap();
        let mut documented = BTreeSet::new();
        for (route, operations) in document["paths"].as_object().unwrap() {
            let methods = operations.as_object().unwrap().keys();
            documented.extend(methods.map(|method| format!("{} {route}", method.to_uppercase())));
        }
        let ruled: BTreeSet<String> = RULES
            .iter()
            .map(|(method, route, _)| format!("{method} {route}"))
            .collect();
        let unmatched: Vec<&String> = documented.symmetric_difference(&ruled).collect();
        assert!(unmatched.is_empty(), "add or remove the rules for {unmatched:?}");
        assert_eq!(ruled.len(), RULES.len(), "a route has two rules");
    }

    #[test]
    fn unlisted_routes_and_unknown_roles_are_denied() {
        assert!(check_role(Admin, &Method::POST, &["v1", "instances", "7", "start"]).is_ok());
        assert!(check_role(Admin, &Method::POST, &["v1", "instances", "7", "start", "now"]).is_err());
        assert!(check_role(Admin, &Method::PATCH, &["v1", "instances", "7"]).is_err());
        // A group's rules can open the isolation, so no user may set them.
        assert!(check_role(Owner, &Method::PUT, &["v1", "firewall-groups", "mei-1"]).is_err());
        assert!(check_role(UserRole::Unknown, &Method::GET, &["v1", "me"]).is_err());

        assert!(check_group_token(&Method::POST, &["snapshots", "8", "clone"], "").is_ok());
        assert!(check_group_token(&Method::POST, &["reset"], "").is_err());
        assert!(check_group_token(&Method::PATCH, &[], "").is_err());
    }

    #[test]
    fn each_request_requires_least_sufficient_right() {
        let right = |method, path: &str| required_right(&method, &path.split('/').collect::<Vec<_>>());
        for (method, path, needed) in [
            (Method::GET, "v1/machines", TokenRight::Look),
            (Method::GET, "v1/instances/7/console-login", TokenRight::Change),
            (Method::GET, "v1/instances/7/console", TokenRight::Change),
            (
                Method::GET,
                "v1/instances/7/exports/8/content",
                TokenRight::Change,
            ),
            (Method::HEAD, "v1/instances/7/exports/8", TokenRight::Change),
            (Method::POST, "v1/instances/7/restart", TokenRight::Switch),
            (
                Method::POST,
                "v1/instances/7/snapshots/8/revert",
                TokenRight::Change,
            ),
            (Method::PUT, "v1/instances/7", TokenRight::Change),
            (Method::DELETE, "v1/instances/7", TokenRight::Change),
            (Method::PATCH, "v1/services/7", TokenRight::Change),
        ] {
            assert_eq!(right(method.clone(), path), needed, "{method} {path}");
        }
    }
}
