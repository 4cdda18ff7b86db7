//! Plans a change from a resource's schema, state and configuration. Performs no I/O.

use super::schema::{Attribute, Schema, Source};
use super::value::{Object, has_unknown, unknown};

#[derive(Debug)]
pub struct Plan {
    /// The state after apply. It equals the prior state if there is nothing to do.
    pub state: Object,
    /// The changed attributes that force a replacement.
    pub replaced_by: Vec<&'static str>,
}

impl Plan {
    /// Plans an update, or a creation if there is no prior state.
    pub fn new(schema: &Schema, prior: Option<&Object>, config: &Object) -> Self {
        let nothing = Object::default();
        let before = prior.unwrap_or(&nothing);
        let planned = |is_changing: bool| -> Object {
            let value = |attribute: &Attribute| {
                let (configured, current) = (config.get(attribute.name), before.get(attribute.name));
                match &attribute.source {
                    Source::Default(default) if configured.is_nil() => default.clone(),
                    Source::Retained(default) if configured.is_nil() && current.is_nil() => default.clone(),
                    Source::Retained(_) if configured.is_nil() => current.clone(),
                    Source::Required | Source::Optional | Source::Default(_) | Source::Retained(_) => {
                        configured.clone()
                    }
                    Source::Computed if is_changing => unknown(),
                    Source::Stable if is_changing && current.is_nil() => unknown(),
                    Source::Computed | Source::Stable => current.clone(),
                    Source::Expected(expected) => expected.clone(),
                }
            };
            (schema.0.iter())
                .map(|attribute| (attribute.name, value(attribute)))
                .collect()
        };
        let state = planned(prior != Some(&planned(false)));
        let replaced_by = (schema.0.iter())
            .filter(|attribute| {
                prior.is_some_and(|prior| {
                    let values = [prior, &state].map(|object| object.get(attribute.name));
                    values[0] != values[1] && values.into_iter().any(attribute.forces_replacement)
                })
            })
            .map(|attribute| attribute.name)
            .collect();
        Self { state, replaced_by }
    }
}

/// Fills in the unknown values of a plan from the result of applying it. The protocol forbids any other
/// difference between the two; the next refresh reports it.
pub fn complete(planned: &Object, applied: &Object) -> Object {
    let resolve = |(name, value)| {
        (
            name,
            if has_unknown(value) {
                applied.get(name)
            } else {
                value
            }
            .clone(),
        )
    };
    planned.iter().map(resolve).collect()
}

#[cfg(test)]
mod tests {
    use rmpv::Value;
    use serde_json::json;

    use super::super::Type;
    use super::*;

    fn object(value: &serde_json::Value) -> Object {
        Object::from_typed(value).unwrap()
    }

    fn prior() -> Object {
        object(
            &json!({"id": "a", "host": "atlas", "image": "tiny", "user": "ada", "vcpus": 1, "missing": []}),
        )
    }

    fn plan(prior: Option<&Object>, config: &Object) -> Plan {
        let schema = Schema(vec![
            Attribute::new("id", Type::String, "").stable(),
            Attribute::new("host", Type::String, "").computed(),
            Attribute::new("image", Type::String, "")
                .required()
                .forces_replacement(),
            Attribute::new("user", Type::String, "")
                .retained()
                .forces_replacement(),
            Attribute::new("vcpus", Type::Number, "").default(1),
            Attribute::new("missing", Type::List(&Type::String), "").expected_empty(),
        ]);
        Plan::new(&schema, prior, config)
    }

    #[test]
    fn omitted_defaults_and_retained_values_are_no_change() {
        let plan = plan(Some(&prior()), &object(&json!({"image": "tiny"})));
        assert_eq!((plan.state, plan.replaced_by), (prior(), vec![]));
    }

    #[test]
    fn update_keeps_stable_values_and_recomputes_the_others() {
        let plan = plan(Some(&prior()), &object(&json!({"image": "tiny", "vcpus": 2})));
        assert!(plan.replaced_by.is_empty());
        assert_eq!(
            (plan.state.get("id"), plan.state.get("host")),
            (&"a".into(), &unknown())
        );
        let applied = complete(&plan.state, &object(&json!({"host": "borea", "vcpus": 3})));
        assert_eq!(
            (applied.get("host"), applied.get("vcpus")),
            (&"borea".into(), &2.into())
        );
    }

    #[test]
    fn changed_or_unknown_values_force_a_replacement_but_not_a_creation() {
        let config = Object::from_iter([("image", unknown()), ("user", "bob".into())]);
        assert_eq!(plan(Some(&prior()), &config).replaced_by, ["image", "user"]);
        let creation = plan(None, &config);
        assert!(creation.replaced_by.is_empty());
        assert_eq!(creation.state.get("id"), &unknown());
    }

    #[test]
    fn unexpected_value_plans_an_update() {
        let drifted = object(
            &json!({"id": "a", "host": "atlas", "image": "tiny", "user": null, "vcpus": 1, "missing": ["borea"]}),
        );
        let plan = plan(Some(&drifted), &object(&json!({"image": "tiny"})));
        assert_eq!(plan.state.get("missing"), &Value::Array(Vec::new()));
        assert!(plan.replaced_by.is_empty());
    }
}
