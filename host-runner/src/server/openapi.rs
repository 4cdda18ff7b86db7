//! OpenAPI document of the agent's API, derived from the table of operations and the wire types.

use std::sync::LazyLock;

use api::operations::{self, Operation};
use api::{Bounds, SPEC_BOUNDS, STOP_DEADLINE_MS};
use axum::response::IntoResponse;
use utoipa::OpenApi;
use utoipa::openapi::schema::Schema;
use utoipa::openapi::{OpenApi as Document, RefOr};

#[derive(OpenApi)]
#[openapi(info(
    title = "host-runner",
    description = "API of the agent on each host of a Millpond pool: HTTP/1.1 and JSON on a Unix socket. \
        Responses can gain fields, so ignore unknown ones. \
        Invalid HTTP gets status 400 with an empty body; every other error has an ApiError body.",
    version = "2",
    license(name = "Apache-2.0", identifier = "Apache-2.0")
))]
struct ApiInfo;

/// Valid ranges to document, as schema name, property name and bounds.
const RANGES: [(&str, &str, Bounds); 12] = [
    ("InstanceSpec", "vcpus", SPEC_BOUNDS.vcpus),
    ("InstanceSpec", "memory_mib", SPEC_BOUNDS.memory_mib),
    ("InstanceSpec", "disks", SPEC_BOUNDS.disks),
    ("InstanceSpec", "networks", SPEC_BOUNDS.networks),
    ("InstanceSpec", "ports", SPEC_BOUNDS.ports),
    ("DiskSpec", "size_mib", SPEC_BOUNDS.disk_mib),
    ("DiskLimit", "mib_per_second", SPEC_BOUNDS.disk_mib_per_second),
    (
        "DiskLimit",
        "requests_per_second",
        SPEC_BOUNDS.disk_requests_per_second,
    ),
    (
        "NetworkLimit",
        "mbit_per_second",
        SPEC_BOUNDS.network_mbit_per_second,
    ),
    (
        "NetworkLimit",
        "frames_per_second",
        SPEC_BOUNDS.network_frames_per_second,
    ),
    ("StopInstance", "deadline_ms", STOP_DEADLINE_MS),
    ("PortRequest", "guest", Bounds { min: 1, max: 65_535 }),
];

static DOCUMENT: LazyLock<Document> =
    LazyLock::new(|| with_operations(ApiInfo::openapi(), operations::ADMINISTRATOR));

pub(super) fn with_operations(mut document: Document, operations: &[&Operation]) -> Document {
    operations::add_to_document(&mut document, operations);
    let schemas = document
        .components
        .as_mut()
        .map(|components| &mut components.schemas);
    for (name, schema) in schemas.into_iter().flatten() {
        let RefOr::T(Schema::Object(object)) = schema else {
            continue;
        };
        for (_, property, range) in RANGES.iter().filter(|(schema_name, ..)| schema_name == name) {
            if let Some(property) = object.properties.get_mut(*property) {
                describe_range(property, *range);
            }
        }
    }
    document
}

/// Appends a valid range to a property's description. Next to a `$ref`, that is the only place that all tools
/// display.
fn describe_range(property: &mut RefOr<Schema>, Bounds { min, max }: Bounds) {
    let description = match property {
        RefOr::Ref(reference) => Some(&mut reference.description),
        RefOr::T(Schema::Object(object)) => object.description.as_mut(),
        RefOr::T(Schema::Array(array)) => array.description.as_mut(),
        RefOr::T(_) => None,
    };
    if let Some(description) = description {
        let range = if min == max {
            format!(" Must be {min}.")
        } else {
            format!(" Range: {min} to {max}.")
        };
        description.push_str(&range);
    }
}

/// Returns the document as pretty-printed JSON with a trailing newline.
pub fn document() -> Result<String, serde_json::Error> {
    let mut text = DOCUMENT.to_pretty_json()?;
    text.push('\n');
    Ok(text)
}

pub async fn serve() -> impl IntoResponse {
    axum::Json(&*DOCUMENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_document_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/openapi.json");
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            committed == document().unwrap(),
            "docs/openapi.json is out of date; run `make generate`"
        );
    }

    #[test]
    fn operation_ids_are_unique() {
        for document in [&*DOCUMENT, &crate::server::pool_api::openapi::document()] {
            let document = serde_json::to_value(document).unwrap();
            let mut seen = std::collections::BTreeSet::new();

            for (path, methods) in document["paths"].as_object().unwrap() {
                for (method, operation) in methods.as_object().unwrap() {
                    let id = operation["operationId"].as_str().unwrap();
                    assert!(seen.insert(id), "{method} {path} repeats the ID {id}");
                }
            }
        }
    }
}
