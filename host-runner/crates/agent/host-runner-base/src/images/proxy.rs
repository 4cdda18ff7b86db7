//! Checks the settings of the pool's proxy, and turns them into the usual environment variables.

use api::{ApiError, ErrorCode, ProxySettings};
use http_client::FallbackProxy;
use url::Url;

/// A proxy seldom reaches the LAN, where a registry or a mirror may be.
const DIRECT: &str = "localhost,.local,127.0.0.0/8,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,::1,fc00::/7";
const EXCEPTIONS_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 255;

/// Returns the proxy's URL with its login, and all that bypasses it. Neither has a quote, a space or a backslash.
pub fn resolve(settings: &ProxySettings) -> Result<FallbackProxy, ApiError> {
    let invalid =
        |field, problem: &str| ApiError::new(ErrorCode::MalformedRequest, problem).with("field", field);
    let is_plain = |text: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:/[]".contains(&byte);
        (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
    };

    let text = settings.url.trim();
    if text.contains('@') {
        return Err(invalid(
            "url",
            "give the proxy's user and password separately, not in its URL",
        ));
    }
    if !["http://", "https://"]
        .iter()
        .any(|scheme| text.to_ascii_lowercase().starts_with(scheme))
    {
        return Err(invalid(
            "url",
            "a proxy's URL starts with http:// or https://, as in http://proxy.example:3128",
        ));
    }

    let url = Url::parse(text)
        .ok()
        .filter(|url| is_plain(text) && url.path() == "/");
    let url = url.ok_or_else(|| {
        invalid(
            "url",
            "a proxy's URL has only a host and a port up to 65535, as in http://proxy.example:3128",
        )
    })?;

    let login = match (&settings.user, &settings.password) {
        (None, None) => String::new(),
        (Some(user), Some(password)) if user.len().max(password.len()) <= TEXT_BYTES_MAX => {
            format!("{}:{}@", percent_encode(user), percent_encode(password))
        }
        _ => {
            return Err(invalid(
                "password",
                "a login needs both a user and a password, of at most 255 bytes each",
            ));
        }
    };

    // Other programs accept `*.example.com` for what all of them spell `.example.com`.
    let exceptions: Vec<&str> = (settings.exceptions.iter())
        .map(|name| name.trim_start_matches('*'))
        .collect();
    if exceptions.len() > EXCEPTIONS_MAX || !exceptions.iter().copied().all(is_plain) {
        let problem = "an exception is one domain, address or network, such as example.com; there can be 100";
        return Err(invalid("exceptions", problem));
    }

    Ok(FallbackProxy {
        url: format!("{}://{login}{}", url.scheme(), url.authority()),
        no_proxy: [&[DIRECT], exceptions.as_slice()].concat().join(","),
    })
}

fn percent_encode(text: &str) -> String {
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    text.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(url: &str) -> ProxySettings {
        ProxySettings {
            url: url.to_owned(),
            ..ProxySettings::default()
        }
    }

    #[test]
    fn login_and_exceptions_stay_text() {
        let proxy = resolve(&ProxySettings {
            user: Some(r"OFFICE\ada".to_owned()),
            password: Some("p@ss \"%1".to_owned()),
            exceptions: vec!["*.example.com".to_owned()],
            ..settings("http://proxy.example:3128/")
        })
        .unwrap();

        assert_eq!(
            proxy.url,
            "http://OFFICE%5Cada:p%40ss%20%22%251@proxy.example:3128"
        );
        assert!(proxy.no_proxy.ends_with(",.example.com"));
    }

    #[test]
    fn malformed_settings_name_their_field() {
        let field = |settings| resolve(&settings).unwrap_err().details["field"].clone();

        for url in [
            "",
            "proxy:3128",
            "socks5://proxy",
            "http://a:b@proxy",
            "http://proxy/wpad.dat",
        ] {
            assert_eq!(field(settings(url)), "url".into(), "{url}");
        }

        let two_in_one = ProxySettings {
            exceptions: vec!["a.example b.example".to_owned()],
            ..settings("http://proxy")
        };
        assert_eq!(field(two_in_one), "exceptions".into());
    }
}
