//! Formats errors and untrusted text for display.

/// Formats an error and all its causes on one line, separated by `: `.
pub fn format_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}

/// Makes text from a remote host safe for terminals and logs: replaces control characters and truncates it.
pub fn sanitize(text: &str, chars_max: usize) -> String {
    text.trim()
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .take(chars_max)
        .collect()
}
