//! Text in the commands that clients and agents give to a shell.

/// Quotes text as a single word for a POSIX shell.
pub fn shell_quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
