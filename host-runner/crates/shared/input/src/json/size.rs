//! Measures a JSON document before it is parsed.
//!
//! A limit on bytes alone does not bound memory well: `0,` takes two bytes in the text, and 32 once it is parsed.

/// Returns whether a document in UTF-8 has more than `values_max` values. Allocates nothing, and checks no syntax.
/// An empty list or object counts twice.
pub fn has_more_values(text: &[u8], values_max: usize) -> bool {
    let mut values = 1;
    let mut is_in_string = false;

    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => {
                bytes.next();
            }
            (b'[' | b'{' | b',', false) => values += 1,
            _ => {}
        }
        if values > values_max {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_counted_at_any_depth_but_not_in_strings() {
        for (text, values) in [
            ("7", 1),
            ("[1, 2, 3]", 4),
            ("[[[0]]]", 4),
            (r#"{"a": {"b": 1, "c": null}}"#, 4),
            (r#"["[,{", "\",,,"]"#, 3),
            (r#"["\\", 1, 2]"#, 4),
        ] {
            assert!(!has_more_values(text.as_bytes(), values), "{text}");
            assert!(has_more_values(text.as_bytes(), values - 1), "{text}");
        }
    }
}
