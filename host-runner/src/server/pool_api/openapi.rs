//! OpenAPI document of the pool API: its own routes, plus those that it forwards to a host.

use api::operations::{self, Operation};
use utoipa::OpenApi;
use utoipa::openapi::OpenApi as Document;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};

use crate::server::openapi::with_operations;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Millpond pool API",
        description = "Manages all hosts of a pool through any one of them: HTTP/1.1 and JSON on the Unix socket `pool.sock`. A request without a valid \
            token or personal secret gets status 401, and one that the token or the role does not permit gets 403. Each instance in a response has `machine` and `machine_name`.",
        version = "2",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    security(("token" = []))
)]
struct PoolApiDoc;

/// Builds the pool API's OpenAPI document.
pub fn document() -> Document {
    let all = operations::POOL.iter().chain(operations::ADMINISTRATOR).copied();
    let served: Vec<&Operation> = all.filter(|operation| !operation.roles.is_empty()).collect();
    let mut document = with_operations(PoolApiDoc::openapi(), &served);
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
