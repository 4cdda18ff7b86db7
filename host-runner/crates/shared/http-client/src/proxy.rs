//! Finds the host's system-wide HTTP proxy.
//!
//! A program started from a login has the proxy in its environment. A system service does not, so it reads
//! `/etc/environment` instead.

use std::collections::BTreeMap;
use std::path::Path;

use reqwest::{ClientBuilder, NoProxy, Proxy};

const ENVIRONMENT_FILE: &str = "/etc/environment";

/// Environment variables that name a proxy, in lower or upper case.
const PROXY_VARIABLES: [&str; 3] = ["https_proxy", "all_proxy", "http_proxy"];

/// A proxy for a host that has none of its own.
#[derive(Clone, PartialEq, Eq)]
pub struct FallbackProxy {
    /// Its URL, with any login.
    pub url: String,
    /// What bypasses it, as in `no_proxy`.
    pub no_proxy: String,
}

impl std::fmt::Debug for FallbackProxy {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("FallbackProxy").finish_non_exhaustive()
    }
}

impl FallbackProxy {
    /// Returns the proxy unless the host has its own.
    pub fn unless_overridden(self) -> Option<Self> {
        let in_file = file_settings();
        let has_own =
            is_set_in_environment() || PROXY_VARIABLES.iter().any(|name| in_file.contains_key(*name));
        (!has_own).then_some(self)
    }

    /// Makes a client use the proxy.
    pub fn apply(&self, client: ClientBuilder) -> ClientBuilder {
        let settings = [("all_proxy", &self.url), ("no_proxy", &self.no_proxy)];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.clone()));
        proxies(&settings.into())
            .into_iter()
            .fold(client, ClientBuilder::proxy)
    }
}

/// Returns the proxies in [`ENVIRONMENT_FILE`]. Returns none if the process environment names a proxy,
/// because `reqwest` applies that one automatically.
pub(crate) fn system_proxies() -> Vec<Proxy> {
    proxies(&file_settings())
}

/// Returns the environment variables that make a child process use the same proxies as this crate's clients.
pub fn proxy_environment() -> Vec<(&'static str, String)> {
    let mut settings = file_settings();
    let inherited = ["all_proxy", "ALL_PROXY"].into_iter().flat_map(std::env::var);
    settings.extend(inherited.map(|address| ("all_proxy".to_owned(), address)));
    let is_inherited = |name: &str| {
        std::env::var_os(name).is_some() || std::env::var_os(name.to_ascii_uppercase()).is_some()
    };
    let mut variables = child_variables(&settings);
    variables.retain(|(name, _)| !is_inherited(name));
    variables
}

/// Spells out `all_proxy`, which programs written in Go ignore.
fn child_variables(settings: &BTreeMap<String, String>) -> Vec<(&'static str, String)> {
    let address = |name: &str| settings.get(name).or(settings.get("all_proxy"));
    let variables = [
        ("https_proxy", address("https_proxy")),
        ("http_proxy", address("http_proxy")),
        ("no_proxy", settings.get("no_proxy")),
    ];
    let variables = variables.into_iter();
    variables
        .filter_map(|(name, value)| Some((name, value?.clone())))
        .collect()
}

fn is_set_in_environment() -> bool {
    let is_set = |name: &&str| {
        std::env::var_os(name).is_some() || std::env::var_os(name.to_ascii_uppercase()).is_some()
    };
    PROXY_VARIABLES.iter().any(is_set)
}

fn file_settings() -> BTreeMap<String, String> {
    if is_set_in_environment() || !Path::new(ENVIRONMENT_FILE).exists() {
        return BTreeMap::new();
    }
    match std::fs::read_to_string(ENVIRONMENT_FILE) {
        Ok(text) => parse_environment(&text),
        Err(error) => {
            tracing::warn!(%error, "cannot read proxy settings from {ENVIRONMENT_FILE}");
            BTreeMap::new()
        }
    }
}

/// Parses `NAME=VALUE` lines as `pam_env` does, and converts the names to lower case.
fn parse_environment(text: &str) -> BTreeMap<String, String> {
    let setting = |line: &str| {
        let line = line.trim();
        let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
        let value = value.trim().trim_matches(['"', '\'']);
        (!name.starts_with('#') && !value.is_empty())
            .then(|| (name.trim().to_ascii_lowercase(), value.to_owned()))
    };
    text.lines().filter_map(setting).collect()
}

fn proxies(settings: &BTreeMap<String, String>) -> Vec<Proxy> {
    let no_proxy = settings
        .get("no_proxy")
        .and_then(|hosts| NoProxy::from_string(hosts));
    let mut proxies = Vec::new();
    for (name, constructor) in [
        (
            "https_proxy",
            Proxy::https as fn(String) -> reqwest::Result<Proxy>,
        ),
        ("http_proxy", Proxy::http),
        ("all_proxy", Proxy::all),
    ] {
        let Some(address) = settings.get(name) else {
            continue;
        };
        match constructor(address.clone()) {
            Ok(proxy) => proxies.push(proxy.no_proxy(no_proxy.clone())),
            Err(error) => tracing::warn!(name, %error, "ignoring an invalid proxy in {ENVIRONMENT_FILE}"),
        }
    }
    proxies
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_process_gets_the_catch_all_proxy_for_each_scheme_without_one() {
        let settings = parse_environment("all_proxy=http://all\nhttp_proxy=http://plain\nPATH=/bin");
        let expected = [("https_proxy", "http://all"), ("http_proxy", "http://plain")];
        assert_eq!(
            child_variables(&settings),
            expected.map(|(name, value)| (name, value.to_owned()))
        );
    }

    #[test]
    fn proxy_is_parsed_from_environment_file() {
        let text = "# ours\nPATH=\"/usr/bin\"\nexport HTTPS_PROXY=\"http://proxy.example:3128\"\nno_proxy=localhost,.example\nhttp_proxy=\n";
        let variables = parse_environment(text);
        assert_eq!(variables["https_proxy"], "http://proxy.example:3128");
        assert!(!variables.contains_key("http_proxy"));
        assert_eq!(proxies(&variables).len(), 1);
        let invalid = parse_environment("https_proxy=http://[");
        assert!(proxies(&invalid).is_empty());
    }
}
