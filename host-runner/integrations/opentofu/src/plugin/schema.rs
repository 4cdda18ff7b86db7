//! Schemas: the attributes of a type, and how each one is validated and planned.

use rmpv::Value;
use serde_json::json;

use super::proto;
use super::value::{Object, ValueError};

#[derive(Debug, Clone)]
pub enum Type {
    String,
    /// A string from a fixed set.
    OneOf(&'static [&'static str]),
    Bool,
    /// A whole number that fits into 32 bits.
    Number,
    Port,
    List(&'static Self),
    Map(&'static Self),
    /// A list of objects.
    Objects(Vec<Attribute>),
}

/// Where an attribute's value comes from.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Source {
    Required,
    Optional,
    /// The configuration, or else this value.
    Default(Value),
    /// The configuration, or else the current value, or else this one.
    Retained(Value),
    /// The provider. Any change to the resource may change it.
    Computed,
    /// The provider. It never changes once it is set.
    Stable,
    /// The provider. Any other value than this one is drift, which an update repairs.
    Expected(Value),
}

#[derive(Debug, Clone)]
pub struct Attribute {
    pub name: &'static str,
    kind: Type,
    description: &'static str,
    pub(super) source: Source,
    /// Whether a change from or to this value replaces the resource.
    pub(super) forces_replacement: fn(&Value) -> bool,
    is_sensitive: bool,
}

impl Attribute {
    /// Creates an optional attribute that can be changed in place.
    pub fn new(name: &'static str, kind: Type, description: &'static str) -> Self {
        Self {
            name,
            kind,
            description,
            source: Source::Optional,
            forces_replacement: |_| false,
            is_sensitive: false,
        }
    }

    fn with_source(self, source: Source) -> Self {
        Self { source, ..self }
    }

    pub fn required(self) -> Self {
        self.with_source(Source::Required)
    }

    pub fn default(self, value: impl Into<Value>) -> Self {
        self.with_source(Source::Default(value.into()))
    }

    pub fn default_empty(self) -> Self {
        self.default(Value::Array(Vec::new()))
    }

    pub fn retained(self) -> Self {
        self.retained_or(Value::Nil)
    }

    pub fn retained_or(self, default: impl Into<Value>) -> Self {
        self.with_source(Source::Retained(default.into()))
    }

    pub fn computed(self) -> Self {
        self.with_source(Source::Computed)
    }

    pub fn stable(self) -> Self {
        self.with_source(Source::Stable)
    }

    pub fn expected_empty(self) -> Self {
        self.with_source(Source::Expected(Value::Array(Vec::new())))
    }

    pub fn forces_replacement(self) -> Self {
        self.forces_replacement_if(|_| true)
    }

    pub fn forces_replacement_if(mut self, condition: fn(&Value) -> bool) -> Self {
        self.forces_replacement = condition;
        self
    }

    pub fn sensitive(mut self) -> Self {
        self.is_sensitive = true;
        self
    }

    fn to_proto(&self) -> proto::Attribute {
        let (type_json, nested_type) = match &self.kind {
            Type::Objects(attributes) => {
                let attributes = attributes.iter().map(Self::to_proto).collect();
                (String::new(), Some(proto::NestedType::list(attributes)))
            }
            kind => (kind.constraint().to_string(), None),
        };
        proto::Attribute {
            name: self.name.to_owned(),
            type_json,
            description: self.description.to_owned(),
            required: self.source == Source::Required,
            optional: matches!(
                self.source,
                Source::Optional | Source::Default(_) | Source::Retained(_)
            ),
            computed: !matches!(self.source, Source::Required | Source::Optional),
            sensitive: self.is_sensitive,
            nested_type,
        }
    }
}

impl Type {
    fn constraint(&self) -> serde_json::Value {
        match self {
            Self::String | Self::OneOf(_) => json!("string"),
            Self::Bool => json!("bool"),
            Self::Number | Self::Port => json!("number"),
            Self::List(item) => json!(["list", item.constraint()]),
            Self::Map(item) => json!(["map", item.constraint()]),
            Self::Objects(attributes) => {
                let field = |attribute: &Attribute| (attribute.name.to_owned(), attribute.kind.constraint());
                let fields: serde_json::Map<_, _> = attributes.iter().map(field).collect();
                json!(["list", ["object", fields]])
            }
        }
    }

    /// Checks what the type constraint cannot express. Errors never quote the value, which may be sensitive.
    fn validate(&self, attribute: &'static str, value: &Value) -> Result<(), ValueError> {
        let require = |is_valid: bool, expected: String| {
            is_valid
                .then_some(())
                .ok_or(ValueError::Invalid { attribute, expected })
        };
        let require_range = |min: u32, max: u32| {
            let number = value.as_u64().and_then(|number| u32::try_from(number).ok());
            let is_valid = number.is_some_and(|number| (min..=max).contains(&number));
            require(is_valid, format!("a whole number from {min} to {max}"))
        };
        match (self, value) {
            (_, Value::Nil | Value::Ext(..)) => Ok(()),
            (Self::Number, _) => require_range(0, u32::MAX),
            (Self::Port, _) => require_range(1, u16::MAX.into()),
            (Self::OneOf(choices), _) => require(
                value.as_str().is_some_and(|text| choices.contains(&text)),
                format!("one of {}", choices.join(", ")),
            ),
            (_, Value::Array(items)) if items.contains(&Value::Nil) => {
                require(false, "a list without null".to_owned())
            }
            (Self::List(kind), Value::Array(items)) => {
                items.iter().try_for_each(|item| kind.validate(attribute, item))
            }
            (Self::Objects(fields), Value::Array(items)) => items.iter().try_for_each(|item| {
                (fields.iter()).try_for_each(|field| field.kind.validate(field.name, &item[field.name]))
            }),
            _ => Ok(()),
        }
    }
}

#[derive(Debug, Clone)]
pub struct Schema(pub Vec<Attribute>);

impl Schema {
    pub fn to_proto(&self) -> proto::Schema {
        let attributes = self.0.iter().map(Attribute::to_proto).collect();
        proto::Schema {
            block: Some(proto::Block { attributes }),
        }
    }

    pub fn validate(&self, config: &Object) -> Result<(), ValueError> {
        (self.0.iter()).try_for_each(|attribute| {
            attribute
                .kind
                .validate(attribute.name, config.get(attribute.name))
        })
    }

    /// Adapts a stored state to this version of the provider: new attributes are null, and removed ones are
    /// dropped.
    pub fn upgrade(&self, stored: &Object) -> Object {
        let names = self.0.iter().map(|attribute| attribute.name);
        names.map(|name| (name, stored.get(name).clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::value::unknown;
    use super::*;

    #[test]
    fn validation_names_the_attribute_and_the_allowed_values() {
        let schema = Schema(vec![
            Attribute::new("sizes", Type::List(&Type::Number), ""),
            Attribute::new("mode", Type::OneOf(&["a", "b"]), ""),
            Attribute::new(
                "ports",
                Type::Objects(vec![Attribute::new("guest", Type::Port, "")]),
                "",
            ),
        ]);
        let problem = |name, value| {
            let result = schema.validate(&Object::from_iter([(name, value)]));
            result.err().map(|error| error.to_string()).unwrap_or_default()
        };
        let list = |item: Value| Value::Array(vec![item]);
        let port = |number: u32| list(Value::Map(vec![("guest".into(), number.into())]));
        for size in [Value::from(-1), 1.5.into(), (1_u64 << 32).into()] {
            assert_eq!(
                problem("sizes", list(size)),
                "`sizes` must be a whole number from 0 to 4294967295"
            );
        }
        assert_eq!(
            problem("sizes", list(Value::Nil)),
            "`sizes` must be a list without null"
        );
        assert_eq!(problem("mode", "c".into()), "`mode` must be one of a, b");
        assert_eq!(
            problem("ports", port(65_536)),
            "`guest` must be a whole number from 1 to 65535"
        );
        assert_eq!(problem("ports", port(80)), "");
        assert_eq!(problem("ports", list(unknown())), "");
    }
}
