//! Checks the one-time code that goes with every password, whether the pool or the LDAP directory has checked that.

use api::User;
use millpond_backend::contract::TotpSetup;
use millpond_backend::{clock, encode_qr};
use tokio::time::Instant;
use uuid::Uuid;

use super::WebConsole;
use super::credentials::StoredCredentials;
use super::error::AuthError;
use super::password::{PasswordLogin, new_totp_secret};

/// How far a right proof has brought a user.
pub(super) enum Verified {
    User(User),
    /// They have just set up their authenticator app.
    Enrolled {
        user: User,
        recovery_codes: Vec<String>,
    },
    NeedsAuthenticator(TotpSetup),
}

impl WebConsole {
    /// Uses up a code of a user who has given the right password. The caller has the turn for credentials.
    pub(super) async fn redeem_code(
        &self,
        mut stored: StoredCredentials,
        code: &str,
    ) -> Result<User, AuthError> {
        // Only someone who has the password counts against this limit, so a stranger cannot lock the user out.
        let is_accepted = self.wrong_codes.charge(stored.user.id, Instant::now())
            && (stored.credentials.password.as_mut()).is_some_and(|login| login.redeem(code, unix_seconds()));
        if !is_accepted {
            tracing::warn!(
                user = stored.user.spec.name,
                "the password is right, but the code is not"
            );
            return Err(AuthError::WrongPassword);
        }

        self.wrong_codes.refund(stored.user.id);
        stored.save_use(self.agent()).await?;
        Ok(stored.user)
    }

    /// Checks the code of a user whose password the directory has accepted, or sets up their authenticator app.
    pub(super) async fn redeem_code_or_enroll(
        &self,
        user: Uuid,
        code: &str,
        totp_secret: Option<String>,
    ) -> Result<Verified, AuthError> {
        let _turn = self.credentials_turn.acquire().await;
        let stored = StoredCredentials::find(self.agent(), |found| found.id == user).await?;
        let mut stored = stored.ok_or(AuthError::WrongPassword)?;

        // A secret in the request is ignored from now on, or the password alone could replace the second factor.
        if !stored.is_unset() {
            return self.redeem_code(stored, code).await.map(Verified::User);
        }
        let Some(totp_secret) = totp_secret else {
            return totp_setup(&stored.user.spec.name).map(Verified::NeedsAuthenticator);
        };

        let (login, recovery_codes) =
            PasswordLogin::with_authenticator(None, totp_secret, code, unix_seconds())?;
        stored.credentials.password = Some(login);
        stored.save(self.agent()).await?;
        Ok(Verified::Enrolled {
            user: stored.user,
            recovery_codes,
        })
    }
}

/// Returns a new secret. The server keeps nothing of it until the user sends it back with a code.
pub(super) fn totp_setup(user_name: &str) -> Result<TotpSetup, AuthError> {
    let secret = new_totp_secret();
    let qr = encode_qr(&format!(
        "otpauth://totp/Millpond:{user_name}?secret={secret}&issuer=Millpond"
    ));
    Ok(TotpSetup {
        secret,
        qr: qr.map_err(|error| AuthError::Refused(error.to_api()))?,
    })
}

pub(super) fn unix_seconds() -> u64 {
    clock::now().0.as_second().unsigned_abs()
}
