//! An in-memory JSON document that coerces values while they are deserialized.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer, StringDeserializer};
use serde::de::{
    Deserialize, Deserializer, Error as _, IntoDeserializer, MapAccess, SeqAccess, Unexpected, Visitor,
};
use serde_json::Number;

use super::SyntaxError;
use super::value_error::ValueError;
use crate::words::normalize;

/// A JSON value that preserves field order and duplicate fields.
#[derive(Debug, Clone, PartialEq)]
pub enum LenientValue {
    /// JSON `null`.
    Null,
    /// A boolean.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    Text(String),
    /// An array.
    List(Vec<Self>),
    /// An object.
    Object(Vec<(String, Self)>),
}

impl<'de> Deserialize<'de> for LenientValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = LenientValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<LenientValue, E> {
        Ok(LenientValue::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<LenientValue, E> {
        Ok(LenientValue::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<LenientValue, E> {
        Ok(LenientValue::Number(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<LenientValue, E> {
        Ok(LenientValue::Number(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<LenientValue, E> {
        // JSON numbers are always finite.
        Ok(Number::from_f64(value).map_or(LenientValue::Null, LenientValue::Number))
    }

    fn visit_str<E>(self, text: &str) -> Result<LenientValue, E> {
        Ok(LenientValue::Text(text.to_owned()))
    }

    fn visit_string<E>(self, text: String) -> Result<LenientValue, E> {
        Ok(LenientValue::Text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<LenientValue, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = list.next_element()? {
            values.push(value);
        }
        Ok(LenientValue::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<LenientValue, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = object.next_entry()? {
            fields.push(field);
        }
        Ok(LenientValue::Object(fields))
    }
}

impl LenientValue {
    /// Parses a JSON document.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        serde_json::from_str(text).map_err(|err| SyntaxError::new(text, &err))
    }

    /// Describes the value for a type mismatch error.
    fn unexpected(&self) -> Unexpected<'_> {
        match self {
            Self::Null => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(*value),
            Self::Text(text) => Unexpected::Str(text),
            Self::List(_) => Unexpected::Seq,
            Self::Object(_) => Unexpected::Map,
            Self::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(value), _) => Unexpected::Unsigned(value),
                (None, Some(value)) => Unexpected::Signed(value),
                (None, None) => Unexpected::Float(number.as_f64().unwrap_or(f64::NAN)),
            },
        }
    }

    /// Returns the value as a number, parsing it first if it is a string.
    fn number(&self) -> Option<Number> {
        match self {
            Self::Number(number) => Some(number.clone()),
            Self::Text(text) => text.trim().parse().ok(),
            Self::Null | Self::Bool(_) | Self::List(_) | Self::Object(_) => None,
        }
    }

    fn read_integer<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.number().as_ref().and_then(to_integer) {
            Some(Integer::Unsigned(value)) => visitor.visit_u64(value),
            Some(Integer::Signed(value)) => visitor.visit_i64(value),
            None => Err(ValueError::invalid_type(self.unexpected(), &visitor)),
        }
    }

    fn read_float<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.number().and_then(|number| number.as_f64()) {
            Some(value) => visitor.visit_f64(value),
            None => Err(ValueError::invalid_type(self.unexpected(), &visitor)),
        }
    }
}

enum Integer {
    Unsigned(u64),
    Signed(i64),
}

/// Converts a number without a fractional part, such as `4096` or `4096.0`.
fn to_integer(number: &Number) -> Option<Integer> {
    /// 2^53, up to which `f64` represents every integer exactly.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    if let Some(value) = number.as_u64() {
        return Some(Integer::Unsigned(value));
    }
    if let Some(value) = number.as_i64() {
        return Some(Integer::Signed(value));
    }
    let value = number.as_f64()?;
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the value is an integer within the range of both types"
    )]
    let integer = (value.fract() == 0.0 && value.abs() <= EXACT_MAX).then_some(value as i64);
    integer.map(|value| u64::try_from(value).map_or(Integer::Signed(value), Integer::Unsigned))
}

fn read_list<'de, V: Visitor<'de>>(values: Vec<LenientValue>, visitor: V) -> Result<V::Value, ValueError> {
    let mut list = SeqDeserializer::new(values.into_iter());
    let value = visitor.visit_seq(&mut list)?;
    list.end()?;
    Ok(value)
}

fn read_object<'de, V: Visitor<'de>>(
    fields: Vec<(String, LenientValue)>,
    visitor: V,
) -> Result<V::Value, ValueError> {
    let mut object = MapDeserializer::new(fields.into_iter());
    let value = visitor.visit_map(&mut object)?;
    object.end()?;
    Ok(value)
}

impl IntoDeserializer<'_, ValueError> for LenientValue {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! read_by {
    ($read:ident: $($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
            self.$read(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for LenientValue {
    type Error = ValueError;

    read_by!(read_integer: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    read_by!(read_integer: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    read_by!(read_float: deserialize_f32 deserialize_f64);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self {
            Self::Null => visitor.visit_unit(),
            Self::Bool(value) => visitor.visit_bool(value),
            Self::Text(text) => visitor.visit_string(text),
            Self::List(values) => read_list(values, visitor),
            Self::Object(fields) => read_object(fields, visitor),
            // Prefer integers: a float visitor accepts them, but an integer visitor rejects floats.
            Self::Number(number) => match to_integer(&number) {
                Some(Integer::Unsigned(value)) => visitor.visit_u64(value),
                Some(Integer::Signed(value)) => visitor.visit_i64(value),
                None => visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN)),
            },
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        let parsed = match &self {
            Self::Bool(value) => Some(*value),
            Self::Text(text) => match normalize(text).as_str() {
                "true" | "yes" => Some(true),
                "false" | "no" => Some(false),
                _ => None,
            },
            Self::Null | Self::Number(_) | Self::List(_) | Self::Object(_) => None,
        };
        match parsed {
            Some(value) => visitor.visit_bool(value),
            None => Err(ValueError::invalid_type(self.unexpected(), &visitor)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self {
            Self::Text(text) => visitor.visit_string(text),
            // Do not coerce numbers to strings: 0123 and 1e3 would not keep their spelling.
            other => Err(ValueError::invalid_type(other.unexpected(), &visitor)),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self {
            Self::Null => visitor.visit_none(),
            some => visitor.visit_some(some),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self {
            Self::List(values) => read_list(values, visitor),
            other => Err(ValueError::invalid_type(other.unexpected(), &visitor)),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self {
            Self::Object(entries) => read_object(entries, visitor),
            other => Err(ValueError::invalid_type(other.unexpected(), &visitor)),
        }
    }

    /// Treats a `null` field as absent, so that its default applies.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        let Self::Object(entries) = self else {
            return self.deserialize_map(visitor);
        };
        let is_null =
            |(name, value): &(String, Self)| *value == Self::Null && fields.contains(&name.as_str());
        let (nulls, entries): (Vec<_>, Vec<_>) = entries.into_iter().partition(is_null);
        read_object(entries, visitor).map_err(|error| {
            let names: Vec<String> = nulls.into_iter().map(|(name, _)| name).collect();
            error.with_null_fields(&names)
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        match self {
            Self::Text(text) => visitor.visit_enum(StringDeserializer::new(match_variant(text, variants))),
            Self::Object(fields) => {
                let object = MapDeserializer::new(fields.into_iter());
                visitor.visit_enum(MapAccessDeserializer::new(object))
            }
            other => Err(ValueError::invalid_type(other.unexpected(), &"a quoted keyword")),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

/// Returns the variant that matches `written`, ignoring case, surrounding whitespace and the difference
/// between `-` and `_`.
fn match_variant(written: String, variants: &[&str]) -> String {
    let canonical = |word: &str| normalize(word).replace('_', "-");
    let is_match = |known: &&&str| canonical(known) == canonical(&written);
    match variants.iter().find(is_match) {
        Some(known) if !variants.contains(&written.as_str()) => (*known).to_owned(),
        Some(_) | None => written,
    }
}
