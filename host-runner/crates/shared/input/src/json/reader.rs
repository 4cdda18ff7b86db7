//! Reads a [`LenientValue`] as a type: coerces its values, and keeps track of where in the document it is.
//!
//! Each method that takes a visitor or a seed is compiled once per field of every request. These methods therefore only
//! hand over, and the work is done in functions without type parameters. Wrapping a plain deserializer in
//! `serde_path_to_error` and `serde_ignored` instead makes the agent a quarter larger.

use std::cell::{Cell, RefCell};
use std::slice;

use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Expected, MapAccess, SeqAccess, Visitor,
};
use serde_json::Number;

use super::lenient_value::LenientValue;
use super::location::{Path, Segment};
use super::value_error::ValueError;
use crate::words::normalize;

type Member = (String, LenientValue);

/// A value of a document that does not fit its type.
#[derive(Debug)]
pub struct Mismatch<'a> {
    /// Where the value is.
    pub path: Path<'a>,
    /// What is wrong with it.
    pub error: ValueError,
}

impl LenientValue {
    /// Reads the document as a `T`. Also returns the first member that `T` has no field for.
    ///
    /// # Errors
    /// Fails on a value that cannot be coerced to its type.
    pub fn read<T: DeserializeOwned>(&self) -> Result<(T, Option<Path<'_>>), Mismatch<'_>> {
        let trail = Trail::default();
        let reader = Reader {
            value: self,
            trail: &trail,
        };

        match T::deserialize(reader) {
            Ok(value) => Ok((value, trail.first_ignored.take())),
            Err(error) => Err(trail.locate(error)),
        }
    }
}

/// What the readers of one document have passed. An error ends the reading, and so leaves it at the error's place.
#[derive(Default)]
struct Trail<'a> {
    path: RefCell<Vec<Segment<'a>>>,
    first_ignored: RefCell<Option<Path<'a>>>,
    /// The object that has ended last. Its missing fields are reported right after its end.
    last_object: Cell<&'a [Member]>,
}

impl<'a> Trail<'a> {
    fn depth(&self) -> usize {
        self.path.borrow().len()
    }

    /// Moves to a child of the list or object at `depth`, or with `None` back to that container.
    fn step(&self, depth: usize, child: Option<Segment<'a>>) {
        let mut path = self.path.borrow_mut();
        path.truncate(depth);
        path.extend(child);
    }

    fn note_ignored(&self) {
        let mut first = self.first_ignored.borrow_mut();
        first.get_or_insert_with(|| Path(self.path.borrow().clone()));
    }

    fn locate(&self, error: ValueError) -> Mismatch<'a> {
        let members = self.last_object.get().iter();
        let nulls = members.filter(|(_, value)| *value == LenientValue::Null);
        let null_fields: Vec<&str> = nulls.map(|(name, _)| name.as_str()).collect();

        Mismatch {
            path: Path(self.path.take()),
            error: error.with_null_fields(&null_fields),
        }
    }
}

/// Deserializes one value.
#[derive(Clone, Copy)]
struct Reader<'a, 't> {
    value: &'a LenientValue,
    trail: &'t Trail<'a>,
}

impl<'a, 't> Reader<'a, 't> {
    fn mismatch(self, expected: &dyn Expected) -> ValueError {
        ValueError::invalid_type(self.value.unexpected(), expected)
    }

    fn integer(self) -> Option<Integer> {
        to_integer(&self.value.number()?)
    }

    fn float(self) -> Option<f64> {
        self.value.number()?.as_f64()
    }

    fn boolean(self) -> Option<bool> {
        match self.value {
            LenientValue::Bool(value) => Some(*value),
            LenientValue::Text(text) => match normalize(text).as_str() {
                "true" | "yes" => Some(true),
                "false" | "no" => Some(false),
                _ => None,
            },
            _ => None,
        }
    }

    /// Those of `members` that are `null` and among `fields` count as absent, so that their default applies.
    fn members(self, members: &'a [Member], fields: &'static [&'static str]) -> Members<'a, 't> {
        Members {
            all: members,
            remaining: members.iter(),
            fields,
            depth: self.trail.depth(),
            current: self,
        }
    }

    fn read_integer<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.integer() {
            Some(Integer::Unsigned(value)) => visitor.visit_u64(value),
            Some(Integer::Signed(value)) => visitor.visit_i64(value),
            None => Err(self.mismatch(&visitor)),
        }
    }

    fn read_float<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.float() {
            Some(value) => visitor.visit_f64(value),
            None => Err(self.mismatch(&visitor)),
        }
    }
}

macro_rules! read_by {
    ($read:ident: $($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
            self.$read(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for Reader<'_, '_> {
    type Error = ValueError;

    read_by!(read_integer: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    read_by!(read_integer: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    read_by!(read_float: deserialize_f32 deserialize_f64);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.value {
            LenientValue::Null => visitor.visit_unit(),
            LenientValue::Bool(value) => visitor.visit_bool(*value),
            LenientValue::Text(text) => visitor.visit_str(text),
            LenientValue::List(_) => self.deserialize_seq(visitor),
            LenientValue::Object(members) => visitor.visit_map(self.members(members, &[])),
            // Prefer integers: a float visitor accepts them, but an integer visitor rejects floats.
            LenientValue::Number(_) if self.integer().is_some() => self.read_integer(visitor),
            LenientValue::Number(_) => self.read_float(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.boolean() {
            Some(value) => visitor.visit_bool(value),
            None => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.value {
            LenientValue::Text(text) => visitor.visit_str(text),
            // Do not coerce numbers to strings: 0123 and 1e3 would not keep their spelling.
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.value {
            LenientValue::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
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
        let LenientValue::List(values) = self.value else {
            return Err(self.mismatch(&visitor));
        };
        let mut elements = Elements {
            values,
            count_read: 0,
            depth: self.trail.depth(),
            trail: self.trail,
        };

        let value = visitor.visit_seq(&mut elements)?;
        elements.end()?;
        Ok(value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        self.deserialize_struct("", &[], visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        match self.value {
            LenientValue::Object(members) => visitor.visit_map(self.members(members, fields)),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        match self.value {
            LenientValue::Text(text) => {
                visitor.visit_enum(StrDeserializer::new(match_variant(text, variants)))
            }
            LenientValue::Object(members) => {
                visitor.visit_enum(MapAccessDeserializer::new(self.members(members, &[])))
            }
            _ => Err(self.mismatch(&"a quoted keyword")),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        self.trail.note_ignored();
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

/// Deserializes the elements of a list.
struct Elements<'a, 't> {
    values: &'a [LenientValue],
    count_read: usize,
    depth: usize,
    trail: &'t Trail<'a>,
}

impl<'a, 't> Elements<'a, 't> {
    fn advance(&mut self) -> Option<Reader<'a, 't>> {
        let value = self.values.get(self.count_read);
        self.trail
            .step(self.depth, value.map(|_| Segment::Index(self.count_read)));

        let value = value?;
        self.count_read += 1;
        Some(Reader {
            value,
            trail: self.trail,
        })
    }

    /// Refuses the elements that a tuple or an array has no room for.
    fn end(&self) -> Result<(), ValueError> {
        self.trail.step(self.depth, None);
        if self.count_read == self.values.len() {
            return Ok(());
        }

        let expected = format!("a list of {}", self.count_read);
        Err(ValueError::invalid_length(self.values.len(), &expected.as_str()))
    }
}

impl<'de> SeqAccess<'de> for &mut Elements<'_, '_> {
    type Error = ValueError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, ValueError> {
        match self.advance() {
            Some(element) => seed.deserialize(element).map(Some),
            None => Ok(None),
        }
    }
}

/// Deserializes the members of an object.
struct Members<'a, 't> {
    all: &'a [Member],
    remaining: slice::Iter<'a, Member>,
    fields: &'static [&'static str],
    depth: usize,
    /// The value of the member whose name was read last.
    current: Reader<'a, 't>,
}

impl<'a> Members<'a, '_> {
    fn advance(&mut self) -> Option<&'a str> {
        let (fields, trail) = (self.fields, self.current.trail);
        let is_absent =
            |(name, value): &Member| *value == LenientValue::Null && fields.contains(&name.as_str());
        let member = self.remaining.find(|member| !is_absent(member));
        trail.step(self.depth, member.map(|(name, _)| Segment::Name(name)));

        let Some((name, value)) = member else {
            trail.last_object.set(self.all);
            return None;
        };
        self.current.value = value;
        Some(name)
    }
}

impl<'de> MapAccess<'de> for Members<'_, '_> {
    type Error = ValueError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ValueError> {
        match self.advance() {
            Some(name) => seed.deserialize(StrDeserializer::new(name)).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, ValueError> {
        seed.deserialize(self.current)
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

/// Returns the variant that matches `written`, ignoring case, surrounding whitespace and the difference
/// between `-` and `_`.
fn match_variant<'a>(written: &'a str, variants: &[&'a str]) -> &'a str {
    if variants.contains(&written) {
        return written;
    }

    let canonical = |word: &str| normalize(word).replace('_', "-");
    let known = variants
        .iter()
        .find(|known| canonical(known) == canonical(written));
    known.copied().unwrap_or(written)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "only the errors matter")]
    struct Shelf {
        label: String,
        #[serde(default)]
        boxes: Vec<Shelf>,
        size: Option<(u8, u8)>,
        lock: Option<Lock>,
    }

    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "only the errors matter")]
    enum Lock {
        Code { digits: u8 },
    }

    /// Returns the path of the ignored member, or the error.
    fn read(text: &str) -> Result<Option<String>, String> {
        match LenientValue::parse(text).unwrap().read::<Shelf>() {
            Ok((_, ignored)) => Ok(ignored.map(|path| path.to_string())),
            Err(Mismatch { path, error }) => Err(format!("{path}: {error}")),
        }
    }

    #[test]
    fn error_is_located_after_earlier_values_of_any_depth() {
        let nested = r#""boxes": [{"label": "a", "size": [1, 2], "lock": {"Code": {"digits": 4}}}, "#;
        for (second_box, expected) in [
            ("{}", "boxes[1]: missing field `label`"),
            (
                r#"{"label": null, "boxes": [{"label": "b"}]}"#,
                "boxes[1]: required field `label` is null",
            ),
            (
                r#"{"boxes": [{"label": "b", "size": null}]}"#,
                "boxes[1]: missing field `label`",
            ),
            (
                r#"{"size": [1, 2], "label": 7}"#,
                "boxes[1].label: expected a quoted string, found 7",
            ),
            (
                r#"{"size": [1, 2, 3]}"#,
                "boxes[1].size: expected a list of 2, found 3 values",
            ),
            (
                r#"{"size": [1, "x"]}"#,
                "boxes[1].size[1]: expected an integer from 0 to 255, found \"x\"",
            ),
            (
                r#"{"lock": {"Code": {}}}"#,
                "boxes[1].lock.Code: missing field `digits`",
            ),
        ] {
            assert_eq!(
                read(&format!("{{{nested}{second_box}]}}")),
                Err(expected.to_owned())
            );
        }
    }

    #[test]
    fn first_unknown_member_is_reported_even_if_it_is_null() {
        assert_eq!(read(r#"{"label": "a", "size": null}"#), Ok(None));

        let text = r#"{"boxes": [{"label": "b", "colour": null}], "weight": 3, "label": "a"}"#;
        assert_eq!(read(text), Ok(Some("boxes[0].colour".to_owned())));
    }
}
