//! Validates the address of a storage server before it is passed to another program.

use std::net::Ipv6Addr;

const HOST_NAME_BYTES_MAX: usize = 253;

/// Returns a host name, IPv4 address or IPv6 address in normal form, the latter without brackets. The result
/// cannot be mistaken for an option or a list.
pub fn parse(text: &str) -> Option<String> {
    let unbracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if let Ok(address) = unbracketed.unwrap_or(text).parse::<Ipv6Addr>() {
        return Some(address.to_string());
    }
    let is_valid = text.len() <= HOST_NAME_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    is_valid.then(|| text.to_ascii_lowercase())
}

/// Puts an IPv6 address in brackets, so that a colon can follow it.
pub fn bracketed(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}
