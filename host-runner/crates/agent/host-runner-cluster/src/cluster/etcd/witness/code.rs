//! The join code of a witness container, and the Compose file that carries it.

use std::fmt;
use std::time::Duration;

use api::POOL_TEXT_CHARS_MAX;
use sha2::{Digest as _, Sha256};
use url::Url;
use uuid::Uuid;

use super::WITNESS_PORT;
use crate::host::hex;

pub const CODE_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Lets a new container and the host that invited it recognize each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinCode {
    pub witness: Uuid,
    /// Fingerprint of that host's etcd certificate. The container reveals the code to nobody else.
    pub host_fingerprint: String,
    pub secret: u128,
}

impl JoinCode {
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.trim().split('.').collect();
        let [witness, host_fingerprint, secret] = parts[..] else {
            return None;
        };
        if host_fingerprint.len() != 64 || secret.len() != 32 {
            return None;
        }

        Some(Self {
            witness: Uuid::parse_str(witness).ok()?,
            host_fingerprint: host_fingerprint.to_owned(),
            secret: u128::from_str_radix(secret, 16).ok()?,
        })
    }
}

impl fmt::Display for JoinCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let witness = self.witness.simple();
        write!(f, "{witness}.{}.{:032x}", self.host_fingerprint, self.secret)
    }
}

/// Returns what the pool stores of a code.
pub fn digest(code: &str) -> String {
    hex(&Sha256::digest(code.as_bytes()))
}

/// Parses `HOST` or `HOST:PORT`, where an IPv6 address is in brackets. Returns it with its port, and the port.
pub fn parse_address(text: &str) -> Option<(String, u16)> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.:[]".contains(letter);
    if !text.chars().all(is_plain) {
        return None;
    }

    let url = Url::parse(&format!("tcp://{text}")).ok()?;
    let host = url.host_str().filter(|host| !host.is_empty())?;
    let port = url.port().unwrap_or(WITNESS_PORT);
    let address = format!("{host}:{port}");
    (port != 0 && address.len() <= POOL_TEXT_CHARS_MAX).then_some((address, port))
}

/// Renders the Compose file of a container that the hosts reach at `port`.
pub fn compose_file(code: &JoinCode, port: u16) -> String {
    format!(
        r#"# The witness of a Millpond pool. Import its image first, and keep its volume.
services:
  witness:
    image: millpond-witness:latest
    pull_policy: never
    restart: unless-stopped
    user: "65532:65532"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    ports: ["{port}:{WITNESS_PORT}"]
    volumes: ["millpond-witness:/data"]
    environment:
      MILLPOND_WITNESS_CODE: "{code}"
volumes:
  millpond-witness:
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_read_back_only_if_it_is_complete() {
        let code = JoinCode {
            witness: Uuid::from_u128(7),
            host_fingerprint: "ab".repeat(32),
            secret: 1,
        };
        let text = code.to_string();

        assert_eq!(JoinCode::parse(&format!(" {text}\n")), Some(code));
        assert_eq!(JoinCode::parse(text.strip_suffix('1').unwrap()), None);
        assert_eq!(JoinCode::parse(""), None);
    }

    #[test]
    fn address_is_a_host_with_an_optional_port() {
        assert_eq!(parse_address("nas"), Some(("nas:7777".to_owned(), 7777)));
        assert_eq!(
            parse_address("[fd00::5]:81"),
            Some(("[fd00::5]:81".to_owned(), 81))
        );
        for invalid in [
            "",
            ":81",
            "nas:0",
            "nas:65536",
            "admin@nas",
            "https://nas",
            "nas\n",
        ] {
            assert_eq!(parse_address(invalid), None, "{invalid:?}");
        }
    }
}
