//! Lenient parsers for hand-written and exported input: JSON, YAML, CSV, numbers and text encodings.
//!
//! Unambiguous input is accepted in any notation. Ambiguous input is rejected with its location and a remedy,
//! because a wrong guess does more harm than an error.

pub mod json;
pub mod number;
pub mod table;
pub mod text;
pub mod words;
pub mod yaml;
