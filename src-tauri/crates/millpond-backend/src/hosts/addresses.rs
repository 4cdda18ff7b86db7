//! What a host's address yields: its name, its display form and its endpoint on the cluster network.

use api::planner_input::default_host_name;
use ssh_client::SshAddress;

use crate::contract::HostAddress;
use crate::error::AppError;

/// Maximum length of a host name, user name or display name.
pub(super) const NAME_BYTES_MAX: usize = 255;

/// Returns the name that the user wants for a new host, or else one that is derived from its address.
pub(super) fn choose_name(
    wanted: Option<String>,
    address: &HostAddress,
    hostname: &str,
    taken: &[String],
) -> Result<String, AppError> {
    let is_taken = |name: &str| taken.iter().any(|taken| taken == name);
    match wanted {
        Some(name) if is_taken(&name) => Err(AppError::HostNameTaken { name }),
        Some(name) => Ok(name),
        None => Ok(default_host_name(ssh_host(address), hostname, is_taken)),
    }
}

/// Returns the SSH host name, or `None` for this computer.
pub(super) fn ssh_host(address: &HostAddress) -> Option<&str> {
    match address {
        HostAddress::Local | HostAddress::Member { .. } => None,
        HostAddress::Ssh { host, .. } => Some(host),
    }
}

/// Formats an address for display. The address may not have been validated yet, so control characters are
/// removed and the text is truncated.
pub(crate) fn display_address(address: &HostAddress) -> String {
    match address {
        HostAddress::Local => "this computer".to_owned(),
        HostAddress::Member { .. } => "the cluster network".to_owned(),
        HostAddress::Ssh { host, user, port, .. } => {
            let user = user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            let text = format!("{user}{host}{port}");
            text.chars()
                .filter(|character| !character.is_control())
                .take(NAME_BYTES_MAX)
                .collect()
        }
    }
}

/// Returns the SSH address of a host if other hosts can also use it as an endpoint.
pub(crate) fn shareable_endpoint(address: &HostAddress) -> Option<String> {
    let HostAddress::Ssh { host: hostname, .. } = address else {
        return None;
    };
    SshAddress::shareable_endpoint(hostname)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_usable_by_other_hosts_are_shared() {
        let endpoint = |text: &str| {
            shareable_endpoint(&HostAddress::Ssh {
                host: text.to_owned(),
                user: None,
                port: None,
                identity_file: None,
            })
        };
        for shareable in ["atlas.example.org", "203.0.113.9", "2001:db8::9"] {
            assert_eq!(endpoint(shareable).as_deref(), Some(shareable));
        }
        for local_only in ["atlas", "atlas.local", "127.0.0.1", "::1"] {
            assert_eq!(endpoint(local_only), None, "{local_only}");
        }
        assert_eq!(shareable_endpoint(&HostAddress::Local), None);
    }
}
