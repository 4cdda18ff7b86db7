//! OpenAPI document of the pool API: its own routes, plus those that it forwards to a host.

use api::{ApiError, PoolEvent, PooledHost, PooledInstance, PooledTask, UserStatus};
use utoipa::OpenApi;
use utoipa::openapi::OpenApi as Document;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};

use crate::server::extract::InstanceFilter;
use crate::server::openapi::DOCUMENT;
use crate::server::peer_endpoints;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Millpond pool API",
        description = "Manages all hosts of a pool through any one of them: HTTP/1.1 and JSON on the Unix socket `pool.sock`. A request without a valid \
            token or personal secret gets status 401, and one that the token or the role does not permit gets 403. Each instance in a response has `machine` and `machine_name`.",
        version = "2",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    paths(me, hosts, instances, tasks, events, description),
    security(("token" = []))
)]
struct PoolApiDoc;

/// Returns the calling user and their usage. Not available to tokens.
#[utoipa::path(get, path = "/v1/me", responses((status = 200, body = UserStatus)))]
#[expect(dead_code, reason = "exists only to document the route")]
fn me() {}

/// Returns this OpenAPI document.
#[utoipa::path(get, path = "/v1/openapi.json", responses((status = 200, description = "An OpenAPI 3.1 document")))]
#[expect(dead_code, reason = "exists only to document the route")]
fn description() {}

/// Lists all hosts. Unreachable hosts have only an ID and a name.
#[utoipa::path(get, path = "/v1/machines",
    operation_id = "machines", responses((status = 200, body = [PooledHost])))]
#[expect(dead_code, reason = "exists only to document the route")]
fn hosts() {}

/// Lists the instances of all reachable hosts, oldest first.
#[utoipa::path(get, path = "/v1/instances", params(InstanceFilter), responses((status = 200, body = [PooledInstance])))]
#[expect(dead_code, reason = "exists only to document the route")]
fn instances() {}

/// Lists the tasks of the caller's instances on all reachable hosts, newest first.
#[utoipa::path(get, path = "/v1/tasks", operation_id = "list_tasks", responses((status = 200, body = [PooledTask])))]
#[expect(dead_code, reason = "exists only to document the route")]
fn tasks() {}

/// Streams the current state of all hosts' instances, followed by their changes.
#[utoipa::path(
    get, path = "/v1/events",
    responses(
        (status = 200, body = PoolEvent, content_type = "text/event-stream", description = "Each event's data is a PoolEvent"),
        (status = 429, body = ApiError, description = "Too many event streams are open"),
    )
)]
#[expect(dead_code, reason = "exists only to document the route")]
fn events() {}

/// Builds the pool API's OpenAPI document.
pub fn document() -> Document {
    let mut forwarded = peer_endpoints().into_openapi();
    let is_forwarded = |path: &str| {
        [
            "/v1/instances/",
            "/v1/services",
            "/v1/stacks/",
            "/v1/tasks/",
            "/v1/users",
        ]
        .iter()
        .any(|prefix| path.starts_with(prefix))
    };
    forwarded.paths.paths.retain(|path, _| is_forwarded(path));
    forwarded.components.clone_from(&DOCUMENT.components);
    let mut document = PoolApiDoc::openapi().merge_from(forwarded);
    let token = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    document
        .components
        .get_or_insert_default()
        .add_security_scheme("token", token);
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_token_routes_and_defines_referenced_schemas() {
        let document = document();
        let has = |path| document.paths.paths.contains_key(path);
        assert!(has("/v1/machines") && has("/v1/instances/{id}/stop") && has("/v1/services/{id}"));
        assert!(!has("/v1/neighbours") && !has("/v1/tokens"));
        let text = document.to_json().unwrap();
        let schemas = document.components.unwrap().schemas;
        for reference in text.split("#/components/schemas/").skip(1) {
            let (name, _) = reference.split_once('"').unwrap();
            assert!(schemas.contains_key(name), "{name}");
        }
    }
}
