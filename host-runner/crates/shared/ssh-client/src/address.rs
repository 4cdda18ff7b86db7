//! The syntax of an SSH address, as users type it.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// SSH address of a host: `[ssh://][USER@]HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshAddress {
    /// Host name, IP address or alias from the SSH configuration.
    pub host: String,
    /// Login name.
    pub user: Option<String>,
    /// TCP port; never 0.
    pub port: Option<u16>,
}

impl SshAddress {
    /// Returns the host of an SSH address if other hosts can also use it as an endpoint on the cluster network.
    ///
    /// A host behind NAT or at a cloud provider cannot discover this address itself. Short names, `.local` names
    /// and loopback addresses are only valid on this computer.
    pub fn shareable_endpoint(host: &str) -> Option<String> {
        let is_routable_ip = host.parse::<IpAddr>().is_ok_and(|address| !address.is_loopback());
        let tld = host.trim_end_matches('.').rsplit_once('.').map(|(_, tld)| tld);
        let is_dns_name =
            tld.is_some_and(|tld| !tld.eq_ignore_ascii_case("local")) && !host.starts_with("127.");
        (is_routable_ip || is_dns_name).then(|| host.to_owned())
    }
}

/// Errors from parsing an [`SshAddress`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SshAddressError {
    /// The host or user is empty or contains an invalid character.
    #[error("expected [ssh://][USER@]HOST[:PORT], with an IPv6 address in brackets")]
    Syntax,
    /// The port is not a number in the valid range.
    #[error("expected a port from 1 to 65535")]
    Port,
}

impl FromStr for SshAddress {
    type Err = SshAddressError;

    fn from_str(text: &str) -> Result<Self, SshAddressError> {
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let text = text.strip_suffix('/').unwrap_or(text);
        let (user, host_port) = match text.rsplit_once('@') {
            Some((user, host_port)) => (Some(user), host_port),
            None => (None, text),
        };
        let (host, port) = split_port(host_port)?;
        let is_valid = |part: &str| {
            !part.is_empty() && !part.contains(|c: char| c.is_whitespace() || c.is_control() || c == '/')
        };
        // A leading dash means that an option was mistaken for the address.
        if !is_valid(host) || host.starts_with('-') || user.is_some_and(|user| !is_valid(user)) {
            return Err(SshAddressError::Syntax);
        }
        Ok(Self {
            host: host.to_owned(),
            user: user.map(str::to_owned),
            port,
        })
    }
}

fn split_port(host_port: &str) -> Result<(&str, Option<u16>), SshAddressError> {
    let (host, port) = if let Some(rest) = host_port.strip_prefix('[') {
        let (host, rest) = rest.split_once(']').ok_or(SshAddressError::Syntax)?;
        match rest.strip_prefix(':') {
            Some(port) => (host, Some(port)),
            None if rest.is_empty() => (host, None),
            None => return Err(SshAddressError::Syntax),
        }
    } else {
        match host_port.split_once(':') {
            // Several colons without brackets: a bare IPv6 address.
            Some((_, rest)) if rest.contains(':') => (host_port, None),
            Some((host, port)) => (host, Some(port)),
            None => (host_port, None),
        }
    };
    let parse_port = |port: &str| match port.parse() {
        Ok(0) | Err(_) => Err(SshAddressError::Port),
        Ok(port) => Ok(port),
    };
    Ok((host, port.map(parse_port).transpose()?))
}

impl fmt::Display for SshAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        match (self.host.contains(':'), self.port) {
            (false, None) => f.write_str(&self.host),
            (false, Some(port)) => write!(f, "{}:{port}", self.host),
            (true, None) => write!(f, "[{}]", self.host),
            (true, Some(port)) => write!(f, "[{}]:{port}", self.host),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_like_ssh() {
        let parse = |text: &str| {
            let address: SshAddress = text.parse().unwrap();
            (
                address.user.clone(),
                address.host.clone(),
                address.port,
                address.to_string(),
            )
        };
        let ada = || Some("ada".to_owned());
        assert_eq!(parse("atlas"), (None, "atlas".into(), None, "atlas".into()));
        assert_eq!(
            parse("ada@atlas.lan:2222"),
            (ada(), "atlas.lan".into(), Some(2222), "ada@atlas.lan:2222".into())
        );
        assert_eq!(
            parse("ssh://ada@atlas/"),
            (ada(), "atlas".into(), None, "ada@atlas".into())
        );
        assert_eq!(
            parse("ada@[fe80::1]:22"),
            (ada(), "fe80::1".into(), Some(22), "ada@[fe80::1]:22".into())
        );
        assert_eq!(parse("::1"), (None, "::1".into(), None, "[::1]".into()));
    }

    #[test]
    fn rejects_malformed_addresses() {
        for text in [
            "",
            "ada@",
            "@atlas",
            "-oProxyCommand=x",
            "a b",
            "a/b",
            "[::1",
            "[::1]x",
            "a\nb",
        ] {
            assert_eq!(
                text.parse::<SshAddress>(),
                Err(SshAddressError::Syntax),
                "{text:?}"
            );
        }
        for text in ["atlas:", "atlas:0", "atlas:65536", "atlas:x", "[::1]:"] {
            assert_eq!(text.parse::<SshAddress>(), Err(SshAddressError::Port), "{text:?}");
        }
    }
}
