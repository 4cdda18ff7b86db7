//! Which routes of the pool API each caller may use. Performs no I/O.
//!
//! The table of operations is the only place that grants a role a route. Which instances a route then reaches is up to
//! [`Principal::covers`](super::principal::Principal::covers).

use api::{ApiError, ErrorCode, PoolToken, TokenRight, UserRole, operations};
use axum::http::Method;

/// Checks that a role may use a route. `path` has the segments of the request's path.
pub fn check_role(role: UserRole, method: &Method, path: &[&str]) -> Result<(), ApiError> {
    if matching_operations(method, path).any(|operation| operation.roles.contains(&role)) {
        return Ok(());
    }
    let message = format!(
        "your role does not allow {method} /{}; ask an administrator",
        path.join("/")
    );
    Err(ApiError::new(ErrorCode::NotAllowed, message))
}

/// Returns the operations of the pool API and of a host that have this route.
pub fn matching_operations(
    method: &Method,
    path: &[&str],
) -> impl Iterator<Item = &'static operations::Operation> {
    let all = operations::POOL.iter().chain(operations::ADMINISTRATOR).copied();
    all.filter(move |operation| operation.method == method && is_match(operation.path, path))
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
        (_, ["v1", "instances", _, below @ ..]) if exposes_guest(below) => TokenRight::Change,
        (&Method::GET | &Method::HEAD, _) => TokenRight::Look,
        (&Method::POST, ["v1", "instances", _, "start" | "stop" | "restart"]) => TokenRight::Switch,
        _ => TokenRight::Change,
    }
}

/// Returns whether a route below an instance gives full control of the guest, or reveals its secrets.
fn exposes_guest(below_instance: &[&str]) -> bool {
    matches!(
        below_instance,
        ["console-login" | "console" | "screen" | "guest-session"] | ["exports", ..] | ["app", "project"]
    )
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
    use api::UserRole::{Admin, Owner};

    use super::*;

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
            (Method::GET, "v1/instances/7/guest-session", TokenRight::Change),
            (Method::GET, "v1/instances/7/app/project", TokenRight::Change),
            (Method::GET, "v1/instances/7/app/containers", TokenRight::Look),
            (Method::HEAD, "v1/instances/7/guest-session", TokenRight::Change),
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
