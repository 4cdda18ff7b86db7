//! Makes names safe and short enough for a notification.

/// Truncates a name and strips characters that chat services interpret as mentions, links or formatting.
pub fn sanitize(name: &str) -> String {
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

/// Makes the reply of a server or a program fit into an error message.
pub(super) fn one_line(reply: &str) -> String {
    let printable = reply.chars().map(|c| if c.is_control() { ' ' } else { c });
    printable.take(300).collect::<String>().trim().to_owned()
}
