//! Signs users in with their accounts in an LDAP directory, such as Active Directory.
//!
//! The service account finds the user's account and groups, and a bind as that account checks the password. The user
//! says whether their account is local or in the directory, so no local password goes there, and no local sign-in waits
//! for it.

mod check;
mod directory;
mod entry;
mod fault;
mod schema;
mod start_tls;
mod watch;

use std::time::Duration;

use api::{LdapSettings, UserRole};
use millpond_backend::clock;
use tokio::time::Instant;

pub use self::check::check_ldap;
use self::directory::Directory;
use self::fault::LdapFault;
use self::schema::Account;
pub(super) use self::watch::watch_accounts;
use super::WebConsole;
use super::error::AuthError;
use super::second_factor::Verified;

/// Every refusal takes at least this long, so that its time does not tell how far the check has come.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// A server drops the connection at a huge request, and would thereby show that the account exists.
const LOGIN_BYTES_MAX: usize = 1024;

impl WebConsole {
    pub(super) async fn check_ldap_account(
        &self,
        name: &str,
        password: &str,
        code: &str,
        totp_secret: Option<String>,
    ) -> Result<Verified, AuthError> {
        let settings = self.ldap().ok_or(AuthError::NotConfigured)?;
        let name = name.trim();
        if name.is_empty() || name.len().max(password.len()) > LOGIN_BYTES_MAX {
            return Err(AuthError::WrongPassword);
        }

        let directory = Directory::connect(&settings)
            .await
            .ok_or(AuthError::LdapUnavailable)?;
        let refuse_at = Instant::now() + REFUSAL_DELAY;
        let checked = match authenticate(directory, name, password).await {
            Ok(Some((account, role))) => self.admit(&settings, &account, role, code, totp_secret).await,
            Ok(None) => Err(AuthError::WrongPassword),
            Err(fault) => {
                tracing::warn!(%fault, "cannot check an account in the directory");
                Err(AuthError::LdapUnavailable)
            }
        };

        if checked.is_err() {
            tokio::time::sleep_until(refuse_at).await;
        }
        checked
    }

    async fn admit(
        &self,
        settings: &LdapSettings,
        account: &Account,
        role: UserRole,
        code: &str,
        totp_secret: Option<String>,
    ) -> Result<Verified, AuthError> {
        let identity = account.identity();
        let user = Box::pin(self.provision(&identity, Some(role), settings.quota)).await?;
        Box::pin(self.redeem_code_or_enroll(user.id, code, totp_secret)).await
    }
}

/// Returns the account that has this name and password, if it has a role.
async fn authenticate(
    mut directory: Directory,
    name: &str,
    password: &str,
) -> Result<Option<(Account, UserRole)>, LdapFault> {
    let Some(account) = directory.find_by_name(name).await? else {
        return Ok(None);
    };

    // The role comes first, so that the console cannot be used to guess the passwords of the whole directory, or to
    // have its accounts locked.
    let Some(role) = directory.role_of(&account, clock::now()).await? else {
        return Ok(None);
    };

    let is_accepted = directory.accepts(&account, password).await?;
    Ok(is_accepted.then_some((account, role)))
}
