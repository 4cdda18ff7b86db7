//! Passwords with their second factor: time-based one-time codes (RFC 6238) and recovery codes. No I/O.

use api::user_secret;
use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use serde::{Deserialize, Serialize};
use totp_rs::{Builder, Secret};
use unicode_normalization::UnicodeNormalization as _;

use super::error::AuthError;

const PASSWORD_CHARS: std::ops::RangeInclusive<usize> = 12..=200;
const RECOVERY_CODES: usize = 10;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PasswordLogin {
    /// Argon2id, as a PHC string. A user of the LDAP directory has none, and so cannot sign in without the directory.
    pub(super) hash: Option<String>,
    totp_secret: String,
    /// The time step of the last code that was accepted. Only later ones are.
    last_step: u64,
    /// Digests of the unused recovery codes.
    pub(super) recovery_codes: Vec<String>,
}

impl PasswordLogin {
    /// Also returns the recovery codes. Blocks while it hashes.
    pub(super) fn new(
        password: &str,
        totp_secret: String,
        code: &str,
        now_unix_s: u64,
    ) -> Result<(Self, Vec<String>), AuthError> {
        if !PASSWORD_CHARS.contains(&password.chars().count()) {
            return Err(AuthError::WeakPassword);
        }
        let hash = Argon2::default()
            .hash_password(normalize(password).as_bytes())
            .map_err(|_| AuthError::WeakPassword)?;
        Self::with_authenticator(Some(hash.to_string()), totp_secret, code, now_unix_s)
    }

    /// Sets up the second factor of a password, and also returns the recovery codes.
    pub(super) fn with_authenticator(
        hash: Option<String>,
        totp_secret: String,
        code: &str,
        now_unix_s: u64,
    ) -> Result<(Self, Vec<String>), AuthError> {
        let last_step = step_of(&totp_secret, code, now_unix_s).ok_or(AuthError::WrongCode)?;
        let codes: Vec<String> = std::iter::repeat_with(user_secret::generate)
            .take(RECOVERY_CODES)
            .collect();
        let recovery_codes = codes.iter().map(|code| user_secret::digest(code)).collect();
        Ok((
            Self {
                hash,
                totp_secret,
                last_step,
                recovery_codes,
            },
            codes,
        ))
    }

    /// Uses up a one-time code or a recovery code, and returns whether it was valid.
    pub(super) fn redeem(&mut self, code: &str, now_unix_s: u64) -> bool {
        if let Some(step) = step_of(&self.totp_secret, code, now_unix_s).filter(|step| *step > self.last_step)
        {
            self.last_step = step;
            return true;
        }
        let (digest, before) = (
            user_secret::digest(normalize(code).trim()),
            self.recovery_codes.len(),
        );
        self.recovery_codes.retain(|unused| *unused != digest);
        self.recovery_codes.len() < before
    }
}

/// Returns whether a password has this hash. Blocks equally long without a hash, which hides who has a password.
pub(super) fn verify(hash: Option<&str>, password: &str) -> bool {
    let password = normalize(password);
    let Some(hash) = hash.and_then(|hash| PasswordHash::new(hash).ok()) else {
        let _only_for_its_time = std::hint::black_box(Argon2::default().hash_password(password.as_bytes()));
        return false;
    };
    Argon2::default()
        .verify_password(password.as_bytes(), &hash)
        .is_ok()
}

/// Returns a secret for an authenticator app, in Base32.
pub(super) fn new_totp_secret() -> String {
    Secret::new_stack(rand::random()).to_base32()
}

/// Keyboards and input methods encode the same characters differently.
fn normalize(text: &str) -> String {
    text.nfkc().collect()
}

/// Accepts the steps before and after the current one too.
fn step_of(secret: &str, code: &str, now_unix_s: u64) -> Option<u64> {
    let totp = Builder::new()
        .with_secret(Secret::try_from_base32(secret).ok()?)
        .with_skew(1)
        .build()
        .ok()?;
    totp.check(&normalize(code).replace(' ', ""), now_unix_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The secret, times and codes are those of RFC 6238, appendix B.
    fn login() -> (PasswordLogin, Vec<String>) {
        PasswordLogin::new(
            "caf\u{e9} au lait, please",
            "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ".to_owned(),
            "287082",
            59,
        )
        .unwrap()
    }

    #[test]
    fn password_matches_in_any_unicode_form() {
        let hash = login().0.hash.unwrap();
        assert!(hash.starts_with("$argon2id$"));
        assert!(verify(Some(&hash), "cafe\u{301} au lait, please"));
        assert!(!verify(Some(&hash), "cafe au lait, please") && !verify(None, ""));
    }

    #[test]
    fn each_code_works_once_and_only_in_its_time() {
        let (mut login, recovery) = login();
        let recovery = recovery[3].to_lowercase();
        for (code, now, is_valid) in [
            ("287082", 59, false),
            ("081804", 1_111_111_209, false),
            ("０８１ ８０４", 1_111_111_129, true),
            ("081804", 1_111_111_109, false),
            ("", 1_234_567_890, false),
            (&recovery, 1_234_567_890, true),
            (&recovery, 1_234_567_890, false),
        ] {
            assert_eq!(login.redeem(code, now), is_valid, "{code} at {now}");
        }
    }
}
