//! Parses and validates notification targets: a webhook URL or an email address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use api::NOTIFICATION_TARGET_CHARS_MAX;
use url::{Host, Url};

/// Maximum length of an email address. Source: RFC 5321, section 4.5.3.1.3.
const EMAIL_CHARS_MAX: usize = 254;
/// Number of trailing characters of a webhook URL that stay visible, so that users can distinguish two
/// webhooks.
const VISIBLE_SUFFIX_CHARS: usize = 4;

/// A validated notification target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DeliveryTarget {
    /// Receives a JSON `POST` request.
    Webhook(Url),
    /// Receives email through the pool's mail server, or else the host's `sendmail`.
    Email(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum ParseTargetError {
    #[error("the address exceeds {NOTIFICATION_TARGET_CHARS_MAX} characters")]
    TooLong,
    #[error("expected a webhook URL starting with https://, or an email address")]
    Malformed,
    /// Plain HTTP would expose the message outside the local network.
    #[error("http:// is allowed only on the local network; use an https:// URL")]
    InsecureHttp,
}

impl DeliveryTarget {
    /// Parses user input, ignoring surrounding white space and a `mailto:` prefix.
    pub(super) fn parse(text: &str) -> Result<Self, ParseTargetError> {
        let text = text.trim();
        if text.chars().count() > NOTIFICATION_TARGET_CHARS_MAX {
            return Err(ParseTargetError::TooLong);
        }
        if let Some(url) = Url::parse(text).ok().filter(Url::has_host) {
            let may_be_local = match url.host() {
                Some(Host::Ipv4(address)) => is_local(address.into()),
                Some(Host::Ipv6(address)) => is_local(address.into()),
                // Host names are resolved and checked on each delivery.
                _ => true,
            };
            return match url.scheme() {
                "http" if !may_be_local => Err(ParseTargetError::InsecureHttp),
                "http" | "https" => Ok(Self::Webhook(url)),
                _ => Err(ParseTargetError::Malformed),
            };
        }
        let address = text.strip_prefix("mailto:").unwrap_or(text);
        let is_email = address.split_once('@').is_some_and(|(name, host)| {
            let is_valid_part = |part: &str| {
                !part.is_empty()
                    && !part.starts_with('-')
                    && part
                        .chars()
                        .all(|c| c.is_alphanumeric() || "!#$%&'*+-/=?^_`{|}~.".contains(c))
            };
            is_valid_part(name) && is_valid_part(host)
        });
        if is_email && address.len() <= EMAIL_CHARS_MAX {
            Ok(Self::Email(address.to_owned()))
        } else {
            Err(ParseTargetError::Malformed)
        }
    }

    /// Returns the address in its canonical form.
    pub(super) fn into_address(self) -> String {
        match self {
            Self::Email(address) => address,
            Self::Webhook(url) => url.into(),
        }
    }

    /// Returns the address without the secret parts of a webhook URL.
    pub(super) fn redacted(&self) -> String {
        match self {
            Self::Email(address) => address.clone(),
            Self::Webhook(url) => {
                let last = url.as_str().rsplit(['/', '=']).next().unwrap_or_default();
                let hidden = last.chars().count().saturating_sub(VISIBLE_SUFFIX_CHARS);
                // The suffix of a short secret would reveal too much of it.
                let suffix: String = if hidden < 2 * VISIBLE_SUFFIX_CHARS {
                    String::new()
                } else {
                    last.chars().skip(hidden).collect()
                };
                format!("{}://{}/…{suffix}", url.scheme(), http_client::host_of(url))
            }
        }
    }
}

/// Abbreviates a stored address so that it is safe to show to any user.
pub(super) fn redact(address: &str) -> String {
    DeliveryTarget::parse(address).map_or_else(|_| "…".to_owned(), |target| target.redacted())
}

/// Returns whether an address is on the local network or is a loopback address. Link-local addresses are
/// excluded, because cloud metadata services expose credentials there.
pub(super) fn is_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_private() || address.is_loopback() || is_shared(address),
        IpAddr::V6(address) => address.is_loopback() || is_unique_local(address),
    }
}

/// Matches 100.64.0.0/10, the shared address space that personal overlay networks use. Source: RFC 6598.
fn is_shared(address: Ipv4Addr) -> bool {
    let [first, second, ..] = address.octets();
    first == 100 && (64..128).contains(&second)
}

/// Matches `fc00::/7`. Source: RFC 4193.
fn is_unique_local(address: Ipv6Addr) -> bool {
    address.octets()[0] & 0xfe == 0xfc
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_pasted_webhook_urls_and_email_addresses() {
        for text in [
            " https://hooks.slack.com/services/T0/B0/abcdefgh\n",
            "http://192.168.1.5:8080/hook",
            "http://gotify.lan/message?token=A1",
            "http://[fd00::5]/x",
        ] {
            assert!(
                matches!(DeliveryTarget::parse(text), Ok(DeliveryTarget::Webhook(_))),
                "{text}"
            );
        }
        for text in ["ada@example.org", "mailto:ada+pool@example.org", "root@localhost"] {
            assert!(
                matches!(DeliveryTarget::parse(text), Ok(DeliveryTarget::Email(_))),
                "{text}"
            );
        }
    }

    #[test]
    fn rejects_invalid_targets_with_the_cause() {
        let long = format!("https://example.org/{}", "x".repeat(1000));
        for (text, error) in [
            ("", ParseTargetError::Malformed),
            ("ada", ParseTargetError::Malformed),
            ("-oQ/tmp@example.org", ParseTargetError::Malformed),
            ("ada@example.org, bob@example.org", ParseTargetError::Malformed),
            (
                "ada@example.org\nBcc: bob@example.org",
                ParseTargetError::Malformed,
            ),
            ("file:///etc/passwd", ParseTargetError::Malformed),
            ("ftp://example.org/x", ParseTargetError::Malformed),
            ("http://93.184.216.34/x", ParseTargetError::InsecureHttp),
            ("http://169.254.169.254/latest", ParseTargetError::InsecureHttp),
            ("http://[::ffff:169.254.169.254]/", ParseTargetError::InsecureHttp),
            (long.as_str(), ParseTargetError::TooLong),
        ] {
            assert_eq!(DeliveryTarget::parse(text), Err(error), "{text}");
        }
    }

    #[test]
    fn redacted_webhook_hides_the_secret() {
        let redacted = |text: &str| DeliveryTarget::parse(text).unwrap().redacted();
        assert_eq!(
            redacted("https://hooks.slack.com/services/T0/B0/abcdefghijkl"),
            "https://hooks.slack.com/…ijkl"
        );
        assert_eq!(
            redacted("https://ada:secret@example.org/x"),
            "https://example.org/…"
        );
        assert_eq!(
            redacted("http://gotify.lan/message?token=4711"),
            "http://gotify.lan/…"
        );
        assert_eq!(redacted("ada@example.org"), "ada@example.org");
    }
}
