//! Links the identities of single sign-on and of the LDAP directory to the pool's users.
//!
//! An identity gets a user of its own at its first sign-in, and is never matched to an existing user by name, because
//! the pool does not control who gets which name there. The link outlasts the user, so that a removal holds until an
//! administrator admits the identity again.

use api::client::RequestContext;
use api::{LdapSettings, PoolRecord, Quota, RefusedIdentity, SetUsers, User, UserRole, UserSpec};
use millpond_backend::clock;
use serde_json::{Value, json};
use uuid::Uuid;

use super::WebConsole;
use super::credentials::context_of;
use super::error::AuthError;
use super::identity::{Identity, IdentityId};

impl WebConsole {
    /// Returns the user of an identity, after creating them with `quota` or bringing their role up to date.
    pub(super) async fn provision(
        &self,
        identity: &Identity,
        role: Option<UserRole>,
        quota: Quota,
    ) -> Result<User, AuthError> {
        let digest = identity.id.digest();
        let link_key = format!("{}{digest}", RefusedIdentity::LINKS_PREFIX);

        let _turn = self.credentials_turn.acquire().await;
        let linked: Option<Uuid> = self.record(&link_key).await?.as_ref().and_then(PoolRecord::parse);
        let users = self.users().await?;
        let existing = users.iter().find(|user| Some(user.id) == linked);

        let Some(role) = role else {
            if let Some(user) = existing {
                self.end_sessions(user).await?;
            }
            return Err(AuthError::NoRole);
        };
        if let Some(user) = existing {
            return self.set_role(user, role).await;
        }
        if let Some(removed) = linked {
            self.record_refusal(&digest, removed, identity.new_user(role, |_| false))
                .await?;
            return Err(AuthError::Removed);
        }

        let is_taken = |name: &str| users.iter().any(|user| user.spec.name == name);
        let request = SetUsers {
            users: vec![UserSpec {
                quota,
                ..identity.new_user(role, is_taken)
            }],
            update_existing: false,
        };
        let user = self.save_user(&request).await?;

        // Before the link, so that nobody can sign in as a user whose account is not watched.
        if let IdentityId::Ldap(account) = identity.id {
            self.store(&LdapSettings::account_key(user.id), json!(account))
                .await?;
        }
        self.store(&link_key, json!(user.id)).await?;
        Ok(user)
    }

    pub(super) async fn users(&self) -> Result<Vec<User>, AuthError> {
        let records = self.agent().user_set(&RequestContext::generate()).await?.users;
        Ok(records.into_iter().map(|record| record.user).collect())
    }

    pub(super) async fn set_role(&self, user: &User, role: UserRole) -> Result<User, AuthError> {
        if user.spec.role == role {
            return Ok(user.clone());
        }

        let request = SetUsers {
            users: vec![UserSpec {
                role,
                ..user.spec.clone()
            }],
            update_existing: true,
        };
        self.save_user(&request).await
    }

    /// Drops a new user's personal secret, so that nobody has it.
    async fn save_user(&self, request: &SetUsers) -> Result<User, AuthError> {
        let saved = self
            .agent()
            .set_users(&RequestContext::generate(), request)
            .await?
            .pop();
        Ok(saved.ok_or(AuthError::NoRole)?.user)
    }

    pub(super) async fn end_sessions(&self, user: &User) -> Result<(), AuthError> {
        let context = context_of(user);
        let sessions = self.agent().web_sessions(&context).await?;

        for session in sessions.iter().filter(|session| session.user == user.id) {
            self.agent()
                .end_web_session(&context, user.id, session.id)
                .await?;
        }
        Ok(())
    }

    async fn record_refusal(&self, digest: &str, removed: Uuid, claimed: UserSpec) -> Result<(), AuthError> {
        let refusal = RefusedIdentity {
            id: removed,
            name: claimed.name,
            display_name: claimed.display_name,
            refused_at: clock::now(),
        };
        self.store(
            &format!("{}{digest}", RefusedIdentity::REFUSALS_PREFIX),
            json!(refusal),
        )
        .await
    }

    pub(super) async fn record(&self, key: &str) -> Result<Option<PoolRecord>, AuthError> {
        let mut found = self
            .agent()
            .records(&RequestContext::generate(), key, None)
            .await?;
        Ok(found.records.pop())
    }

    pub(super) async fn store(&self, key: &str, value: Value) -> Result<(), AuthError> {
        let previous = self.record(key).await?.map(|record| record.version);

        let records = vec![PoolRecord::edited(key, value, previous, clock::now())];
        Ok(self
            .agent()
            .merge_records(&RequestContext::generate(), &records.into())
            .await?)
    }
}
