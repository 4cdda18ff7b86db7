//! The place of a value in a document, as a path and as a line of the source text.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::value::RawValue;

/// The place of a value. It displays like `machines[0].threads`, and as nothing for the root.
#[derive(Debug)]
pub struct Path<'a>(pub(super) Vec<Segment<'a>>);

#[derive(Debug, Clone, Copy)]
pub(super) enum Segment<'a> {
    Index(usize),
    Name(&'a str),
}

impl<'a> Path<'a> {
    /// Returns whether this is the whole document.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the name of the innermost member that contains the value, or is it.
    pub fn last_name(&self) -> Option<&'a str> {
        self.0.iter().rev().find_map(|segment| match segment {
            Segment::Name(name) => Some(*name),
            Segment::Index(_) => None,
        })
    }

    /// Returns the line number (starting at 1) of the value in `text`, or of its nearest enclosing value.
    pub(super) fn line_in(&self, text: &str) -> Option<usize> {
        let mut value: &RawValue = serde_json::from_str(text).ok()?;
        for segment in &self.0 {
            let next = match *segment {
                Segment::Index(index) => serde_json::from_str::<Vec<&RawValue>>(value.get())
                    .ok()
                    .and_then(|values| values.get(index).copied()),
                Segment::Name(name) => serde_json::from_str::<BTreeMap<String, &RawValue>>(value.get())
                    .ok()
                    .and_then(|fields| fields.get(name).copied()),
            };
            match next {
                Some(next) => value = next,
                None => break,
            }
        }

        // Every raw value borrows from `text`, so the pointer difference is its byte offset.
        let offset = value.get().as_ptr().addr().checked_sub(text.as_ptr().addr())?;
        Some(text.get(..offset)?.matches('\n').count() + 1)
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (depth, segment) in self.0.iter().enumerate() {
            match segment {
                Segment::Index(index) => write!(f, "[{index}]")?,
                Segment::Name(name) if depth == 0 => f.write_str(name)?,
                Segment::Name(name) => write!(f, ".{name}")?,
            }
        }
        Ok(())
    }
}
