//! Makes names safe and short enough for a notification.

/// Truncates a name and strips characters that chat services interpret as mentions, links or formatting.
pub(super) fn sanitize(name: &str) -> String {
    let is_safe = |c: char| !c.is_control() && !"<>&@*`[]|".contains(c);
    name.chars().filter(|c| is_safe(*c)).take(100).collect()
}

/// Lists the first few instance names and counts the rest.
pub(super) fn list_names(names: &[String]) -> String {
    const NAMES_MAX: usize = 5;
    let listed: Vec<String> = names.iter().take(NAMES_MAX).map(|name| sanitize(name)).collect();
    match names.len().saturating_sub(NAMES_MAX) {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}
