//! A user's passkeys and password, as a pool record.
//!
//! Each used recovery code has a record of its own, and stays listed with the password. Using one is therefore no
//! change of the password, which could undo that of another host.

use api::client::{Client, ClientError, RequestContext};
use api::{Author, PoolRecord, Timestamp, User};
use millpond_backend::contract::PasskeySummary;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use webauthn_rs::prelude::Passkey;

use super::password::PasswordLogin;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Credentials {
    pub(super) passkeys: Vec<(PasskeySummary, Passkey)>,
    pub(super) password: Option<PasswordLogin>,
}

impl Credentials {
    fn recovery_codes(&self) -> &[String] {
        self.password.as_ref().map_or(&[], |login| &login.recovery_codes)
    }
}

pub(super) struct StoredCredentials {
    pub(super) user: User,
    pub(super) credentials: Credentials,
    /// The recovery codes that were unused when the record was read.
    loaded_codes: Vec<String>,
    record: PoolRecord,
}

impl StoredCredentials {
    /// Returns the credentials of the first user who matches.
    pub(super) async fn find(
        agent: &Client,
        matches: impl Fn(&User) -> bool,
    ) -> Result<Option<Self>, ClientError> {
        let context = RequestContext::generate();
        let users = agent.user_set(&context).await?.users;
        let Some(found) = users.into_iter().find(|record| matches(&record.user)) else {
            return Ok(None);
        };

        let key = found.credentials_key();
        let records = agent.records(&context, &key, None).await?.records;
        let record = records.iter().find(|record| record.key == key);

        let mut credentials: Credentials = record.and_then(PoolRecord::parse).unwrap_or_default();
        if let Some(login) = &mut credentials.password {
            let is_used = |digest: &str| {
                records
                    .iter()
                    .any(|record| record.key == used_code_key(&key, digest))
            };
            login.recovery_codes.retain(|digest| !is_used(digest));
        }

        Ok(Some(Self {
            user: found.user,
            loaded_codes: credentials.recovery_codes().to_vec(),
            credentials,
            record: record.cloned().unwrap_or_else(|| PoolRecord::absent(&key, 0)),
        }))
    }

    /// Returns whether the user has no credentials, not even ones that this version cannot read.
    pub(super) fn is_unset(&self) -> bool {
        self.record.value.is_null()
    }

    /// Returns the document to store.
    fn to_value(&self) -> Value {
        const CODES: &str = "/password/recovery_codes";
        let mut value = json!(self.credentials);

        let codes = self.credentials.recovery_codes();
        let has_new_codes = codes.iter().any(|code| !self.loaded_codes.contains(code));
        if !has_new_codes
            && let Some((codes, listed)) = value.pointer_mut(CODES).zip(self.record.value.pointer(CODES))
        {
            codes.clone_from(listed);
        }
        value
    }

    /// Stores a change that the user has made.
    pub(super) async fn save(&self, agent: &Client) -> Result<(), ClientError> {
        let context = context_of(&self.user);
        let author = Author::person(agent.host(&context).await?.id, millpond_backend::clock::now());

        let record = self.record.edited_by(author, self.to_value());
        agent.set_credentials(&context, self.user.id, &record).await
    }

    /// Stores that a credential has been used. It loses against a change, so that signing in on a host that was cut
    /// off does not bring back a removed passkey.
    pub(super) async fn save_use(&self, agent: &Client) -> Result<(), ClientError> {
        let context = context_of(&self.user);
        // Without a time, so that it also loses against a change through the previous release.
        let author = Author::pool(agent.host(&context).await?.id, Timestamp::default());
        let record = self.record.edited_by(author, self.to_value());

        let unused = self.credentials.recovery_codes();
        let used = self.loaded_codes.iter().filter(|digest| !unused.contains(digest));
        let now = millpond_backend::clock::now();
        let marks = used.map(|digest| {
            PoolRecord::edited(&used_code_key(&self.record.key, digest), json!(true), None, now)
        });

        let records: Vec<_> = marks.chain([record]).collect();
        agent.merge_records(&context, &records.into()).await
    }
}

/// Lies below the credentials' key, so that it is read and deleted with them.
fn used_code_key(credentials_key: &str, digest: &str) -> String {
    format!("{credentials_key}/used/{digest}")
}

/// Returns the context under which the audit log names a user.
pub(super) fn context_of(user: &User) -> RequestContext {
    RequestContext::generate().for_user(Some(&user.spec.name))
}
