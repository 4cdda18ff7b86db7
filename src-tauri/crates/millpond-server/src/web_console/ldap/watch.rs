//! Keeps the signed-in users of the directory in step with their accounts. Every host that serves the console does so
//! for all sessions, so none depends on the host where it began.
//!
//! While the directory is down, nobody can tell whether an account has been disabled. Sessions outlast a restart of the
//! directory, and then end. A host that alone cannot reach it must not end them, so it reports the outage in a pool
//! record, which any host that gets an answer deletes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::client::RequestContext;
use api::{LdapSettings, User, UserRole};
use millpond_backend::clock;
use serde_json::Value;
use tokio::time::Instant;
use uuid::Uuid;

use super::directory::Directory;
use super::fault::LdapFault;
use crate::web_console::WebConsole;
use crate::web_console::error::AuthError;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A directory that takes longer for all signed-in users counts as down.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
const OUTAGE_MAX: Duration = Duration::from_secs(10 * 60);
const OUTAGE_KEY: &str = "ldap-outage";

/// A user who has a session, and the ID of their account.
struct SignedIn {
    user: User,
    account: Uuid,
}

/// The version of the outage's record, and since when this host has seen it.
#[derive(Default)]
struct Outage(Option<(i64, Instant)>);

impl Outage {
    /// Returns for how long no host has deleted the record.
    fn observe(&mut self, version: i64, now: Instant) -> Duration {
        self.0.take_if(|(known, _)| *known != version);
        let (_, since) = self.0.get_or_insert((version, now));
        now.duration_since(*since)
    }
}

/// Checks the accounts periodically, and at once after a change of the settings. Never returns.
pub(in crate::web_console) async fn watch_accounts(console: Arc<WebConsole>) {
    let mut updates = console.ldap.clone();
    let mut outage = Outage::default();

    loop {
        let settings = updates.borrow_and_update().clone();
        if let Err(error) = Box::pin(console.follow_directory(settings.as_ref(), &mut outage)).await {
            tracing::warn!(%error, "cannot check the signed-in users of the directory");
        }

        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            Ok(()) = updates.changed() => {}
        }
    }
}

impl WebConsole {
    async fn follow_directory(
        &self,
        settings: Option<&LdapSettings>,
        outage: &mut Outage,
    ) -> Result<(), AuthError> {
        let signed_in = self.signed_in_from_directory().await?;
        if signed_in.is_empty() {
            *outage = Outage::default();
            return Ok(());
        }

        let no_roles = vec![None; signed_in.len()];
        let roles = match settings {
            None => no_roles,
            Some(settings) => {
                let answer = read_roles(settings, &signed_in).await;
                let down_for = self.share_outage(answer.is_none(), outage).await?;
                match answer {
                    Some(roles) => roles,
                    None if down_for < OUTAGE_MAX => return Ok(()),
                    None => no_roles,
                }
            }
        };

        for (SignedIn { user, .. }, role) in signed_in.iter().zip(roles) {
            if let Err(error) = Box::pin(self.apply_role(user, role)).await {
                tracing::warn!(user = user.spec.name, %error, "cannot end the sessions of a user of the directory");
            }
        }
        Ok(())
    }

    async fn signed_in_from_directory(&self) -> Result<Vec<SignedIn>, AuthError> {
        let context = RequestContext::generate();
        let accounts = self
            .agent()
            .records(&context, LdapSettings::ACCOUNTS_PREFIX, None)
            .await?
            .records;
        if accounts.is_empty() {
            return Ok(Vec::new());
        }

        let sessions = self.agent().web_sessions(&context).await?;
        let with_session: BTreeSet<Uuid> = sessions.iter().map(|session| session.user).collect();

        let mut users = self.users().await?;
        users.retain(|user| with_session.contains(&user.id));
        let with_account = users.into_iter().filter_map(|user| {
            let key = LdapSettings::account_key(user.id);
            let account = accounts.iter().find(|record| record.key == key)?.parse()?;
            Some(SignedIn { user, account })
        });
        Ok(with_account.collect())
    }

    /// Tells the other hosts whether the directory is down for this one, and returns for how long it has been for all.
    async fn share_outage(&self, is_down: bool, outage: &mut Outage) -> Result<Duration, AuthError> {
        let record = self.record(OUTAGE_KEY).await?;
        match (is_down, record.filter(|record| !record.value.is_null())) {
            (true, Some(record)) => return Ok(outage.observe(record.version, Instant::now())),
            (true, None) => self.store(OUTAGE_KEY, Value::Bool(true)).await?,
            (false, Some(_)) => self.store(OUTAGE_KEY, Value::Null).await?,
            (false, None) => {}
        }
        Ok(Duration::ZERO)
    }

    /// Ends the user's sessions unless they have `role` afterwards.
    async fn apply_role(&self, user: &User, role: Option<UserRole>) -> Result<(), AuthError> {
        if let Some(role) = role
            && self.set_role(user, role).await.is_ok()
        {
            return Ok(());
        }

        tracing::info!(
            user = user.spec.name,
            "signing out a user whom the directory no longer confirms"
        );
        self.end_sessions(user).await
    }
}

/// Returns the role of each user, or `None` if the directory does not answer.
async fn read_roles(settings: &LdapSettings, signed_in: &[SignedIn]) -> Option<Vec<Option<UserRole>>> {
    let directory = Directory::connect(settings).await?;
    let asked = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(ask_roles(directory, signed_in))).await;

    asked
        .unwrap_or_else(|_| Err(LdapFault::Unreachable("it answers too slowly".to_owned())))
        .inspect_err(|fault| tracing::warn!(%fault, "cannot read the accounts of the signed-in users"))
        .ok()
}

async fn ask_roles(
    mut directory: Directory,
    signed_in: &[SignedIn],
) -> Result<Vec<Option<UserRole>>, LdapFault> {
    let mut roles = Vec::new();
    for user in signed_in {
        roles.push(match directory.find_by_id(user.account).await? {
            Some(account) => directory.role_of(&account, clock::now()).await?,
            None => None,
        });
    }
    Ok(roles)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_starts_anew_once_another_host_has_had_an_answer() {
        let mut outage = Outage::default();
        let start = Instant::now();

        assert_eq!(outage.observe(1, start), Duration::ZERO);
        assert_eq!(outage.observe(1, start + OUTAGE_MAX), OUTAGE_MAX);
        assert_eq!(outage.observe(3, start + OUTAGE_MAX), Duration::ZERO);
        assert_eq!(
            outage.observe(3, start + OUTAGE_MAX + CHECK_INTERVAL),
            CHECK_INTERVAL
        );
    }
}
