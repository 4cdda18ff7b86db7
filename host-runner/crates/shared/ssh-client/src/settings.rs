//! Per-host SSH settings, and expansion of the tokens, environment variables and `~` in them.
//!
//! Source: `ssh_config(5)`, "TOKENS" and "ENVIRONMENT VARIABLES".

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The configured settings for one host, before tokens and `~` are expanded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HostSettings {
    pub host_name: Option<String>,
    pub user: Option<String>,
    pub port: Option<u16>,
    /// Every `IdentityFile`, in order. Unlike most keywords, it accumulates.
    pub identity_files: Vec<String>,
    /// Every `CertificateFile`, in order.
    pub certificate_files: Vec<String>,
    pub identities_only: Option<bool>,
    pub identity_agent: Option<String>,
    pub proxy_jump: Option<String>,
    pub proxy_command: Option<String>,
    pub known_hosts_files: Option<Vec<String>>,
    pub global_known_hosts_files: Vec<String>,
    pub host_key_alias: Option<String>,
    /// `no`, `accept-new`, `ask` or `yes`.
    pub strict_host_key_checking: Option<String>,
}

/// Expands `%` tokens, environment variables and `~`.
#[derive(Debug, Clone, Default)]
pub(super) struct TokenExpander {
    /// The value of each token, keyed by its letter.
    pub tokens: BTreeMap<char, String>,
    pub home: Option<PathBuf>,
}

impl TokenExpander {
    /// Expands `%` tokens. Returns `None` for an unknown token, because a guess could select the wrong file.
    pub(super) fn expand_tokens(&self, text: &str) -> Option<String> {
        let mut expanded = String::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            if c != '%' {
                expanded.push(c);
                continue;
            }
            match chars.next()? {
                '%' => expanded.push('%'),
                token => expanded.push_str(self.tokens.get(&token)?),
            }
        }
        Some(expanded)
    }

    /// Expands text to an absolute path. Returns `None` if a token or variable is undefined, or the path is
    /// relative.
    pub(super) fn expand_path(&self, text: &str) -> Option<PathBuf> {
        self.expand_path_with(text, |name| std::env::var(name).ok())
    }

    fn expand_path_with(
        &self,
        text: &str,
        lookup_variable: impl Fn(&str) -> Option<String>,
    ) -> Option<PathBuf> {
        let text = expand_variables(&self.expand_tokens(text)?, lookup_variable)?;
        let path = expand_home(&text, self.home.as_deref());
        // A relative path depends on the directory in which `ssh` is run, which the desktop app cannot know.
        path.is_absolute().then_some(path)
    }
}

/// Expands each `${NAME}`. Returns `None` if a variable is unset.
fn expand_variables(text: &str, lookup_variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let (name, after) = after.split_once('}')?;
        expanded.push_str(before);
        expanded.push_str(&lookup_variable(name)?);
        rest = after;
    }
    expanded.push_str(rest);
    Some(expanded)
}

/// Expands a leading `~` or `~/` to the home directory; other text is unchanged.
pub(super) fn expand_home(text: &str, home: Option<&Path>) -> PathBuf {
    match (text.strip_prefix('~'), home) {
        (Some(""), Some(home)) => home.to_owned(),
        (Some(rest), Some(home)) if rest.starts_with(['/', std::path::MAIN_SEPARATOR]) => {
            home.join(rest.trim_start_matches(['/', std::path::MAIN_SEPARATOR]))
        }
        _ => PathBuf::from(text),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn expander() -> TokenExpander {
        TokenExpander {
            tokens: BTreeMap::from([('h', "10.0.0.7".into()), ('r', "admin".into())]),
            home: Some("/home/me".into()),
        }
    }

    fn expand(text: &str) -> Option<PathBuf> {
        expander().expand_path_with(text, |name| (name == "KEYS").then(|| "/keys".to_owned()))
    }

    #[test]
    fn expands_tokens_variables_and_home_directory() {
        for (text, expected) in [
            ("~/.ssh/%r@%h", "/home/me/.ssh/admin@10.0.0.7"),
            ("${KEYS}/100%%", "/keys/100%"),
            ("/etc/~", "/etc/~"),
            ("~", "/home/me"),
        ] {
            assert_eq!(expand(text).as_deref(), Some(Path::new(expected)), "{text}");
        }
    }

    #[test]
    fn unresolvable_or_relative_path_yields_none() {
        for text in ["~/%x", "${NOT_SET}/key", "${KEYS", "key", "/a%"] {
            assert_eq!(expand(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in "[%${}~/a-z]{0,40}") {
            let _ = expand(&text);
        }
    }
}
