//! Contract types for signing in to the web console, and for a user's own credentials and sessions.

use api::{Timestamp, WebSession};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use uuid::Uuid;

use super::{QrSymbol, SessionGrant};

/// Response of `GET /api/sign-in`, which only the web console has.
#[derive(Debug, Clone, Serialize, TS)]
pub struct SignInOptions {
    /// The only origin at which passkeys and the identity provider work. `null` if the console has no domain.
    pub origin: Option<String>,
    pub has_identity_provider: bool,
    pub has_ldap: bool,
}

/// Body of the web console's `POST /api/login`.
#[derive(Deserialize, TS)]
#[serde(untagged)]
pub enum SignInProof {
    AccessKey {
        key: String,
    },
    /// `code` is a one-time code or a recovery code.
    Password {
        name: String,
        password: String,
        code: String,
    },
    /// `account` is a name in the LDAP directory. A user without an authenticator app is given a `totp_secret`, and
    /// repeats the request with it and its `code`.
    Ldap {
        account: String,
        password: String,
        code: String,
        #[ts(optional)]
        totp_secret: Option<String>,
    },
    Passkey {
        ceremony: String,
        #[ts(type = "unknown")]
        credential: Value,
    },
    /// `code` and `state` are what the identity provider has sent the browser back with.
    Oidc {
        ceremony: String,
        code: String,
        state: String,
    },
}

/// Response of the web console's `POST /api/login`.
#[derive(Serialize, TS)]
#[serde(untagged)]
pub enum SignInOutcome {
    Granted(SessionGrant),
    /// A user of the directory gets no session until they have set up an authenticator app.
    NeedsAuthenticator {
        totp: TotpSetup,
    },
    /// They have now done so.
    Enrolled {
        grant: SessionGrant,
        recovery_codes: Vec<String>,
    },
}

/// The first half of an exchange with an authenticator or with the identity provider.
#[derive(Debug, Serialize, TS)]
pub struct Challenge {
    /// Names the exchange in its second half. It works once.
    pub ceremony: String,
    /// The options for `navigator.credentials`, or the URL to send the browser to.
    #[ts(type = "unknown")]
    pub request: Value,
}

/// Response of `GET /api/account`.
#[derive(Debug, Serialize, TS)]
pub struct AccountOverview {
    pub passkeys: Vec<PasskeySummary>,
    /// The number of unused recovery codes, or `null` if the user has no password.
    pub recovery_codes: Option<u32>,
    pub current_session: WebSession,
    pub other_sessions: Vec<WebSession>,
}

#[derive(Debug, Clone, Serialize, Deserialize, TS)]
pub struct PasskeySummary {
    pub id: Uuid,
    pub name: String,
    pub created_at: Timestamp,
}

/// A new secret for an authenticator app.
#[derive(Serialize, TS)]
pub struct TotpSetup {
    /// In Base32.
    pub secret: String,
    pub qr: QrSymbol,
}

/// Body of `POST /api/account`. The response has the new recovery codes, if there are any.
#[derive(Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum AccountChange {
    AddPasskey {
        name: String,
        ceremony: String,
        #[ts(type = "unknown")]
        credential: Value,
    },
    RemovePasskey {
        id: Uuid,
    },
    /// `code` shows that the user's authenticator app has the secret.
    SetPassword {
        password: String,
        totp_secret: String,
        code: String,
    },
    /// Replaces the authenticator app and the recovery codes, but not the password.
    SetAuthenticator {
        totp_secret: String,
        code: String,
    },
    RemovePassword,
    EndSession {
        id: Uuid,
    },
}
