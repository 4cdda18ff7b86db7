//! The sessions of the web console. They are pool records, so that a user can continue on any host.
//!
//! A session, like a user's credentials, is stored below the time at which their personal secret was issued. Issuing a
//! new secret therefore voids both.

use api::{
    ApiError, ErrorCode, PoolRecord, SESSION_TOKEN_PREFIX, SessionOrigin, Timestamp, User, UserRecord,
    WebConsoleSettings, WebSession,
};
use serde_json::{Value, json};
use uuid::Uuid;

use super::UserManager;
use crate::cluster::records::WEB_CONSOLE_SETTINGS;
use crate::host::hex;

pub const SESSIONS_PREFIX: &str = "sessions/";
/// A further session ends the user's oldest.
const SESSIONS_PER_USER_MAX: usize = 16;
/// Ended sessions are remembered until they would have expired, so one user could otherwise fill the store.
const SIGN_INS_PER_USER_MAX: usize = 200;
const ORIGIN_CHARS_MAX: usize = 200;

fn prefix_of(record: &UserRecord) -> String {
    format!(
        "{SESSIONS_PREFIX}{}/{}/",
        record.user.id,
        record.digest.issued_at.unix_ms()
    )
}

impl UserManager {
    /// Starts a session for a user whom the web console has authenticated, and returns its token.
    pub async fn start_session(
        &self,
        user: Uuid,
        mut origin: SessionOrigin,
        now: Timestamp,
    ) -> Result<String, ApiError> {
        let records = &self.cluster_network.records;
        let refusal = |why, message| ApiError::new(ErrorCode::NotAllowed, message).with("why", why);
        let settings: WebConsoleSettings = records
            .get(WEB_CONSOLE_SETTINGS)
            .ok_or_else(|| refusal("disabled", "the web console is disabled"))?;
        let record = self
            .registry
            .record(user)
            .filter(|record| !record.user.has_expired(now));
        let record = record.ok_or_else(|| refusal("expired", "the user's access has ended"))?;
        let mut earlier = records.list(&prefix_of(&record));
        earlier.retain(|session| session.expires_at > Some(now));
        if earlier.len() >= SIGN_INS_PER_USER_MAX {
            return Err(refusal(
                "throttled",
                "the user has signed in too often; try again later, or issue a new personal link",
            ));
        }
        earlier.retain(|session| !session.value.is_null());
        earlier.sort_by_key(|session| std::cmp::Reverse(session.version));
        let oldest = earlier.iter().skip(SESSIONS_PER_USER_MAX - 1);
        let mut changes: Vec<PoolRecord> = oldest
            .map(|session| records.note(&session.key, Value::Null))
            .collect();

        for text in [&mut origin.address, &mut origin.user_agent] {
            *text = text
                .chars()
                .filter(|c| !c.is_control())
                .take(ORIGIN_CHARS_MAX)
                .collect();
        }
        let token = format!(
            "{SESSION_TOKEN_PREFIX}{user}.{}",
            hex(&rand::random::<[u8; 32]>())
        );
        let expires_at =
            Timestamp::from_unix_ms(now.unix_ms() + i64::from(settings.session_hours) * 3_600_000)
                .unwrap_or(now);
        let id = WebSession::id_of(&token);
        let session = WebSession {
            id,
            user,
            user_name: record.user.spec.name.clone(),
            origin,
            started_at: now,
            expires_at,
        };
        changes.push(PoolRecord {
            expires_at: Some(expires_at),
            ..records.note(&format!("{}{id}", prefix_of(&record)), json!(session))
        });
        self.cluster_network.publish(changes).await?;
        Ok(token)
    }

    /// Returns the user whose session has this token, even after their end date.
    pub fn find_by_session(&self, token: &str, now: Timestamp) -> Option<User> {
        let (user, _) = token.strip_prefix(SESSION_TOKEN_PREFIX)?.split_once('.')?;
        let record = self.registry.record(user.parse().ok()?)?;
        let session: WebSession = self.cluster_network.records.get(&format!(
            "{}{}",
            prefix_of(&record),
            WebSession::id_of(token)
        ))?;
        (now < session.expires_at).then_some(record.user)
    }

    /// Lists the valid sessions, newest first.
    pub fn sessions(&self, now: Timestamp) -> Vec<WebSession> {
        let users = self
            .registry
            .user_set()
            .users
            .into_iter()
            .filter(|record| !record.user.has_expired(now));
        let records = users.flat_map(|record| self.cluster_network.records.list(&prefix_of(&record)));
        let mut sessions: Vec<WebSession> = records.filter_map(|record| record.parse()).collect();
        sessions.retain(|session| now < session.expires_at);
        sessions.sort_by_key(|session| std::cmp::Reverse(session.started_at));
        sessions
    }

    pub async fn end_session(&self, user: Uuid, session: Uuid) -> Result<(), ApiError> {
        let key = self
            .registry
            .record(user)
            .map(|record| format!("{}{session}", prefix_of(&record)));
        let deletions = key.map(|key| self.cluster_network.records.deletions(&key));
        self.cluster_network.publish(deletions.unwrap_or_default()).await
    }

    /// Returns whether a user has set a passkey or a password, which takes the place of their personal secret.
    pub fn has_credentials(&self, user: Uuid) -> bool {
        self.registry.record(user).is_some_and(|record| {
            self.cluster_network
                .records
                .get::<Value>(&record.credentials_key())
                .is_some_and(|value| !value.is_null())
        })
    }

    /// Deletes the credentials of a user who has been removed or given a new secret, which no longer work.
    pub async fn delete_credentials(&self, user: Uuid) {
        let deletions = self
            .cluster_network
            .records
            .deletions(&UserRecord::credentials_prefix(user));
        super::log_failure(self.cluster_network.publish(deletions).await);
    }
}
