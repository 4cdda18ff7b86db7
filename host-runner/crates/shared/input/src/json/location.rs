//! Locates a deserialization error in the source text.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::value::RawValue;
use serde_path_to_error::{Path, Segment, Segments};

/// Formats a path such as `machines[0].threads`.
pub(super) fn format_path(path: Segments<'_>) -> String {
    let mut formatted = String::new();
    for segment in path {
        // Writing to a String cannot fail.
        let _ = match segment {
            Segment::Seq { index } => write!(formatted, "[{index}]"),
            Segment::Map { key } if formatted.is_empty() => write!(formatted, "{key}"),
            Segment::Map { key } => write!(formatted, ".{key}"),
            // An enum variant is not a location in the document.
            Segment::Enum { .. } | Segment::Unknown => Ok(()),
        };
    }
    formatted
}

/// Returns the line number (starting at 1) of the value at `path`, or of its nearest enclosing value.
pub(super) fn line_of(text: &str, path: &Path) -> Option<usize> {
    let mut value: &RawValue = serde_json::from_str(text).ok()?;
    for segment in path {
        let next = match segment {
            Segment::Seq { index } => serde_json::from_str::<Vec<&RawValue>>(value.get())
                .ok()
                .and_then(|values| values.get(*index).copied()),
            Segment::Map { key } => serde_json::from_str::<BTreeMap<String, &RawValue>>(value.get())
                .ok()
                .and_then(|fields| fields.get(key).copied()),
            Segment::Enum { .. } | Segment::Unknown => None,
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
