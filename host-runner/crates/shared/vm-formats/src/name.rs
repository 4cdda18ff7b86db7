//! Turns free-form names into instance names.

/// Maximum length of a host name label (RFC 1123).
const NAME_BYTES_MAX: usize = 63;

/// Returns a valid instance name that resembles `source_name`. Other scripts are transliterated, Chinese to
/// pinyin.
pub fn instance_name(source_name: &str) -> String {
    label(source_name).unwrap_or_else(|| "imported-vm".to_owned())
}

/// Returns `text` as a host name label, or `None` if it has no letters or digits.
pub(crate) fn label(text: &str) -> Option<String> {
    let ascii = deunicode::deunicode_with_tofu(text, " ").to_ascii_lowercase();
    let words: Vec<&str> = ascii
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty())
        .collect();
    let joined: String = words.join("-").chars().take(NAME_BYTES_MAX).collect();
    Some(joined.trim_end_matches('-').to_owned()).filter(|name| !name.is_empty())
}
