//! JSON Schema of the inventory, derived from the planner's types.

use std::collections::BTreeMap;

use planner::inventory::Inventory;
use serde_json::{Map, Value, json};
use utoipa::OpenApi;

/// `$ref` prefixes in OpenAPI and in JSON Schema.
const OPENAPI_REF_PREFIX: &str = "#/components/schemas/";
const SCHEMA_REF_PREFIX: &str = "#/$defs/";

#[derive(OpenApi)]
#[openapi(components(schemas(Inventory)))]
struct InventorySchemas;

/// Returns the JSON Schema (draft 2020-12), pretty-printed with a trailing newline.
pub(super) fn document() -> Result<String, serde_json::Error> {
    let mut definitions = Map::new();
    if let Some(components) = InventorySchemas::openapi().components {
        // OpenAPI 3.1 uses JSON Schema 2020-12; only the location of the definitions differs.
        for (name, definition) in components.schemas {
            definitions.insert(name, serde_json::to_value(definition)?);
        }
    }
    let schema = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "Millpond pool inventory",
        "description": "Written by `millpondctl pool dump` and read by `millpondctl plan`. Valid ranges are given in the field descriptions.",
        "$ref": format!("{SCHEMA_REF_PREFIX}Inventory"),
        "$defs": definitions,
    });
    let mut text = serde_json::to_string_pretty(&normalize(schema))?;
    text.push('\n');
    Ok(text)
}

/// Points references at `$defs` and sorts object keys. Sorting is explicit because another crate in the build
/// can make `serde_json` preserve insertion order.
fn normalize(schema: Value) -> Value {
    match schema {
        Value::String(text) => match text.strip_prefix(OPENAPI_REF_PREFIX) {
            Some(name) => Value::String(format!("{SCHEMA_REF_PREFIX}{name}")),
            None => Value::String(text),
        },
        Value::Array(items) => items.into_iter().map(normalize).collect(),
        Value::Object(members) => {
            let sorted: BTreeMap<String, Value> = members.into_iter().collect();
            (sorted.into_iter())
                .map(|(name, value)| (name, normalize(value)))
                .collect()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_schema_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/inventory.schema.json");
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            committed == document().unwrap(),
            "docs/inventory.schema.json is out of date; run `make generate`"
        );
    }

    #[test]
    fn every_reference_resolves() {
        fn collect_references(value: &Value, into: &mut Vec<String>) {
            match value {
                Value::Object(members) => {
                    if let Some(Value::String(target)) = members.get("$ref") {
                        into.push(target.clone());
                    }
                    members.values().for_each(|value| collect_references(value, into));
                }
                Value::Array(items) => items.iter().for_each(|value| collect_references(value, into)),
                _ => {}
            }
        }
        let schema: Value = serde_json::from_str(&document().unwrap()).unwrap();
        let mut found = Vec::new();
        collect_references(&schema, &mut found);
        assert!(found.len() > 10, "{found:?}");
        for target in found {
            let name = target.strip_prefix(SCHEMA_REF_PREFIX).unwrap();
            assert!(schema["$defs"].get(name).is_some(), "{target}");
        }
    }
}
