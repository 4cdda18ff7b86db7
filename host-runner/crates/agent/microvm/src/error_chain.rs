//! Formatting of errors for logs and API responses.

use std::error::Error;

/// Formats an error and its chain of sources on one line.
pub fn format_error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
