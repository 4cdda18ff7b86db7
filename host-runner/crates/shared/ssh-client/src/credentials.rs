//! User-supplied credentials: keyboard-interactive prompts, passwords and passphrases.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use zeroize::Zeroizing;

/// A keyboard-interactive request from the server. Source: RFC 4256.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthChallenge {
    /// The login being authenticated, as `user@host:port`.
    pub login: String,
    /// Text to display before the prompts; often empty.
    pub instructions: String,
    /// The prompts; never empty.
    pub prompts: Vec<LoginPrompt>,
}

/// One keyboard-interactive prompt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginPrompt {
    /// The prompt text, such as `Verification code: `.
    pub text: String,
    /// Whether the user's input may be displayed as it is typed.
    pub echo: bool,
}

/// Prompts the user during keyboard-interactive authentication.
#[async_trait]
pub trait AuthPrompter: fmt::Debug + Send + Sync {
    /// Returns one response per prompt, or `None` to abort authentication.
    async fn answer(&self, challenge: AuthChallenge) -> Option<Vec<Zeroizing<String>>>;
}

/// Passwords keyed by login (`user@host:port`), passphrases keyed by identity file path, and the contents of identity
/// files that are not on this computer.
///
/// The values are zeroed on drop and never appear in `Debug` output.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets(HashMap<String, Zeroizing<String>>);

impl Secrets {
    /// Precedes the name of an identity file in the key of its contents.
    #[doc(hidden)]
    pub const IDENTITY_PREFIX: &str = "identity:";

    /// Returns the contents that stand in for an identity file.
    #[doc(hidden)]
    pub fn identity(&self, name: &str) -> Option<&Zeroizing<String>> {
        self.get(&format!("{}{name}", Self::IDENTITY_PREFIX))
    }

    /// Returns the secret for a login or an identity file.
    pub fn get(&self, key: &str) -> Option<&Zeroizing<String>> {
        self.0.get(key)
    }

    /// Adds the secrets from `newer`, replacing any with the same key.
    pub fn merge(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }
}

impl<K: Into<String>, S: Into<String>> FromIterator<(K, S)> for Secrets {
    fn from_iter<I: IntoIterator<Item = (K, S)>>(secrets: I) -> Self {
        let secrets = secrets.into_iter();
        Self(
            secrets
                .map(|(key, secret)| (key.into(), Zeroizing::new(secret.into())))
                .collect(),
        )
    }
}

impl fmt::Debug for Secrets {
    /// Prints only the keys, because logs persist.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Tracks whether the user is being prompted, so that this time does not count towards the authentication
/// timeout.
#[derive(Debug, Default)]
pub(super) struct PromptActivity {
    active: AtomicBool,
    recently_active: AtomicBool,
}

impl PromptActivity {
    /// Returns whether a prompt has been open at any time since the previous call.
    pub(super) fn active_since_last_check(&self) -> bool {
        self.recently_active.swap(false, Ordering::Relaxed) || self.active.load(Ordering::Relaxed)
    }

    pub(super) fn set_active(&self, active: bool) {
        self.active.store(active, Ordering::Relaxed);
        self.recently_active.store(true, Ordering::Relaxed);
    }
}
