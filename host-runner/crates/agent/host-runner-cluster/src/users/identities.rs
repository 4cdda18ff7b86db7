//! The users who come from single sign-on or from the LDAP directory.
//!
//! The web console refuses an identity that is linked to a user who no longer exists, and records that. Without the
//! link, the next sign-in creates a new user.

use api::{ApiError, LdapSettings, RefusedIdentity};
use serde_json::Value;
use uuid::Uuid;

use super::UserManager;

impl UserManager {
    /// Returns whether a user comes from the directory. They must have no personal secret, because it would still work
    /// after their account there has been disabled.
    pub fn is_ldap_user(&self, user: Uuid) -> bool {
        let account: Option<Uuid> = self.cluster_network.records.get(&LdapSettings::account_key(user));
        account.is_some()
    }

    /// Forgets which account in the directory a removed user had.
    pub async fn delete_ldap_account(&self, user: Uuid) {
        let deletions = self
            .cluster_network
            .records
            .deletions(&LdapSettings::account_key(user));
        super::log_failure(self.cluster_network.publish(deletions).await);
    }

    /// Lists the refused identities, latest first.
    pub fn refused_identities(&self) -> Vec<RefusedIdentity> {
        let mut refused: Vec<_> = self.refusals().map(|(_, identity)| identity).collect();
        refused.sort_by_key(|identity| std::cmp::Reverse(identity.refused_at));
        refused
    }

    pub async fn admit_identity(&self, removed_user: Uuid) -> Result<(), ApiError> {
        let records = &self.cluster_network.records;

        let mut deletions = Vec::new();
        for (digest, _) in self
            .refusals()
            .filter(|(_, identity)| identity.id == removed_user)
        {
            for prefix in [RefusedIdentity::LINKS_PREFIX, RefusedIdentity::REFUSALS_PREFIX] {
                deletions.push(records.edit(&format!("{prefix}{digest}"), Value::Null));
            }
        }
        self.cluster_network.publish(deletions).await
    }

    /// Returns each refusal with the digest of its identity.
    fn refusals(&self) -> impl Iterator<Item = (String, RefusedIdentity)> {
        let records = self
            .cluster_network
            .records
            .list(RefusedIdentity::REFUSALS_PREFIX);
        let refusals = records.into_iter().filter_map(|record| {
            let digest = record.key.strip_prefix(RefusedIdentity::REFUSALS_PREFIX)?;
            Some((digest.to_owned(), record.parse::<RefusedIdentity>()?))
        });

        // A host may have had the link before it had the user.
        refusals.filter(|(_, identity)| self.registry.record(identity.id).is_none())
    }
}
