//! The web console that the pool's hosts serve, and its sessions.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Quota, Timestamp, UserRole};

/// Starts every session token, and no personal secret.
pub const SESSION_TOKEN_PREFIX: &str = "session.";

/// The settings of the web console, which all hosts share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct WebConsoleSettings {
    /// IDs of the hosts that serve it. If empty, all hosts do, including those that join later.
    pub hosts: Vec<Uuid>,
    /// TCP port.
    pub port: u16,
    /// Whether the port admits clients on the Internet, and not only the LAN and the reverse proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub public: Option<bool>,
    /// The DNS name at which users open it. Passkeys and OpenID Connect need one, and passkeys work only under it.
    pub domain: Option<String>,
    /// Hours after which a user must sign in again, 1 to 720.
    pub session_hours: u16,
    /// SSH public keys for the instances that are created in it.
    pub ssh_keys: Vec<String>,
    /// The identity provider, if there is one.
    pub oidc: Option<OidcSettings>,
}

impl Default for WebConsoleSettings {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            port: 4170,
            public: None,
            domain: None,
            session_hours: 12,
            ssh_keys: Vec::new(),
            oidc: None,
        }
    }
}

impl WebConsoleSettings {
    /// Returns whether the console's port admits clients on the Internet.
    pub fn is_public(&self) -> bool {
        self.public == Some(true)
    }

    /// Returns whether a host is to serve the console.
    pub fn includes(&self, host: Uuid) -> bool {
        self.hosts.is_empty() || self.hosts.contains(&host)
    }

    /// Returns the console's origin under a DNS name or an IPv4 address, as a browser writes it.
    pub fn origin(&self, host: &str) -> String {
        https_origin(host, self.port)
    }
}

/// An OpenID Connect provider. Its redirect URI is the console's URL under its domain, with the path `/`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct OidcSettings {
    /// The issuer's URL, exactly as the provider states it.
    pub issuer: String,
    /// The ID under which the console is registered with the provider.
    pub client_id: String,
    /// Responses omit it. If it is empty in a request, the stored one stays as long as the issuer does.
    pub client_secret: String,
    /// The claim that lists a user's groups. Defaults to `groups`.
    pub groups_claim: Option<String>,
    /// The role for each group. A user gets the highest of theirs, and cannot sign in without any.
    pub roles: BTreeMap<String, UserRole>,
    /// The quota that a user gets at their first sign-in.
    pub quota: Quota,
}

/// An LDAP directory, such as Active Directory, with whose accounts users sign in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct LdapSettings {
    /// One to four servers, in the order in which they are tried: `ldaps://HOST[:PORT]`, or `ldap://HOST[:PORT]` for
    /// STARTTLS. The scheme defaults to `ldaps`.
    pub servers: Vec<String>,
    /// The service account, which only needs to read: its DN, or in Active Directory also `NAME@DOMAIN`.
    pub user: String,
    /// The service account's password. Responses omit it. If it is empty in a request, the stored one stays, unless
    /// the request adds a server, or changes the account or the CA certificate.
    pub password: String,
    /// A certificate authority to trust besides those of the host, in PEM format.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ca_certificate: Option<String>,
    /// The role for each group, at most 64. A user gets the highest of theirs, and cannot sign in without any. A request
    /// may have a group's name, which is stored as its DN.
    pub roles: BTreeMap<String, UserRole>,
    /// The quota that a user gets at their first sign-in.
    pub quota: Quota,
}

#[doc(hidden)]
impl LdapSettings {
    /// Starts the key of each pool record that has the ID of a user's account in the directory.
    pub const ACCOUNTS_PREFIX: &str = "ldap-accounts/";

    /// Returns the key of the pool record that a user has if they come from the directory.
    pub fn account_key(user: Uuid) -> String {
        format!("{}{user}", Self::ACCOUNTS_PREFIX)
    }
}

/// A reverse proxy that serves the web console over HTTPS, under the console's domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WebConsoleProxy {
    /// The TCP port at which users reach the proxy.
    pub port: u16,
    /// The addresses from which it connects, at most 16. Only their `X-Forwarded-For` header is believed.
    #[schema(value_type = Vec<String>)]
    #[ts(type = "Array<string>")]
    pub addresses: Vec<IpAddr>,
}

#[doc(hidden)]
impl WebConsoleSettings {
    /// Returns the origin under the console's domain, to which passkeys and the identity provider are bound.
    pub fn public_origin(&self, proxy: Option<&WebConsoleProxy>) -> Option<String> {
        let port = proxy.map_or(self.port, |proxy| proxy.port);
        Some(https_origin(self.domain.as_ref()?, port))
    }
}

fn https_origin(host: &str, port: u16) -> String {
    match port {
        443 => format!("https://{host}"),
        port => format!("https://{host}:{port}"),
    }
}

/// Someone whose user was removed, and who has since tried to sign in through the identity provider or the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RefusedIdentity {
    /// ID of the removed user.
    pub id: Uuid,
    /// The user name that follows from their account there.
    pub name: String,
    /// The full name in that account.
    pub display_name: String,
    /// Time of the last attempt.
    pub refused_at: Timestamp,
}

#[doc(hidden)]
impl RefusedIdentity {
    /// Starts the key of each pool record that links an identity to its user.
    pub const LINKS_PREFIX: &str = "identities/";
    /// Starts the key of each pool record with a refusal, which ends like that of the identity's link.
    pub const REFUSALS_PREFIX: &str = "refused-identities/";
}

/// The web console as one host sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WebConsoleStatus {
    /// `null` if the console is disabled.
    pub settings: Option<WebConsoleSettings>,
    /// Where users open it, best first: at its domain, at the virtual IP, and on each of its hosts.
    pub urls: Vec<String>,
    /// SHA-256 fingerprint of its certificate, if that is self-signed.
    pub fingerprint: Option<String>,
    /// Whether this host is serving it.
    pub is_running: bool,
    /// Why this host cannot serve it.
    pub problem: Option<String>,
    /// The reverse proxy in front of it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub proxy: Option<WebConsoleProxy>,
    /// The LDAP directory, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ldap: Option<LdapSettings>,
}

/// What the console's server needs, including the secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebConsoleConfig {
    /// The settings.
    pub settings: WebConsoleSettings,
    /// The best URL for users.
    pub url: String,
    /// The certificate, its chain and its key, in PEM format.
    pub certificate: String,
    /// The networks that are admitted even if the console is not public, such as `192.168.0.0/16`.
    #[serde(default)]
    pub lan: Vec<String>,
    /// The reverse proxy in front of it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<WebConsoleProxy>,
    /// The LDAP directory, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ldap: Option<LdapSettings>,
}

/// How a user has proved who they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum SignInMethod {
    /// With their personal link or its secret.
    AccessKey,
    /// With a passkey.
    Passkey,
    /// With a password and a one-time code.
    Password,
    /// Through the identity provider.
    Oidc,
    /// With the password of their account in the LDAP directory, and a one-time code.
    Ldap,
    /// A method added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Who has signed in, how, and from where. Body of `POST /v1/users/{id}/sessions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SessionOrigin {
    /// The method.
    pub method: SignInMethod,
    /// The client's IP address.
    pub address: String,
    /// The browser's `User-Agent`.
    pub user_agent: String,
}

/// A browser that is signed in to the web console. Its token works on every host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WebSession {
    /// Derived from the token; see [`id_of`](Self::id_of).
    pub id: Uuid,
    /// User ID.
    pub user: Uuid,
    /// User name.
    pub user_name: String,
    /// How it began.
    pub origin: SessionOrigin,
    /// Time of the sign-in.
    pub started_at: Timestamp,
    /// When it ends at the latest.
    pub expires_at: Timestamp,
}

impl WebSession {
    /// Returns the ID of the session that has this token: 128 bits of its SHA-256 digest.
    pub fn id_of(token: &str) -> Uuid {
        use sha2::Digest as _;
        Uuid::from_bytes(
            sha2::Sha256::digest(token)
                .first_chunk()
                .copied()
                .unwrap_or_default(),
        )
    }
}

/// A session that has just begun.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartedSession {
    /// The bearer token, which stands for the user in the pool API. It cannot be retrieved again.
    pub token: String,
}
