//! Where a pool sends its notifications, and how it sends email.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

/// Maximum number of a pool's notification targets, besides the default one.
pub const NOTIFICATION_TARGETS_MAX: usize = 8;
/// Prefix of the pool records that hold the notification settings.
pub const NOTIFICATION_RECORDS: &str = "notifications/";

/// How urgent a notification is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum NotificationSeverity {
    /// It can wait for the next maintenance.
    Info,
    /// It becomes critical if nobody acts.
    Warning,
    /// Instances are down, data is at risk, or someone has weakened the pool's protection.
    Critical,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// One of the pool's notification targets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolNotificationTarget {
    /// Target ID. The nil UUID stands for the default target of `PUT /v1/notifications`.
    pub id: Uuid,
    /// An email address, or the abbreviated URL of a webhook.
    pub address: String,
    /// It gets no notifications that are less severe.
    pub min_severity: NotificationSeverity,
}

/// Body of `PUT /v1/notifications/targets/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetPoolNotificationTarget {
    /// An email address or a webhook URL. Absent keeps the target's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub address: Option<String>,
    /// It gets no notifications that are less severe.
    pub min_severity: NotificationSeverity,
}

/// How the connection to a mail server is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum MailEncryption {
    /// The server must upgrade the connection, usually on port 587.
    Starttls,
    /// TLS from the start, usually on port 465.
    Tls,
    /// Only for a relay on the local network that needs no authentication.
    None,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The SMTP server through which all hosts send email.
///
/// Responses have empty secrets. In a request, an empty secret keeps the stored one, provided that it would go to the
/// same server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct MailServer {
    /// DNS name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// How the connection is encrypted.
    pub encryption: MailEncryption,
    /// The sender's email address.
    pub sender: String,
    /// The account to authenticate as. Empty if the server needs no authentication.
    #[serde(default)]
    #[schema(required = false)]
    pub username: String,
    /// The account's password, unless `oauth2` is present.
    #[serde(default)]
    #[schema(required = false)]
    pub password: String,
    /// Authenticates with an access token instead of a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub oauth2: Option<MailOauth2>,
    /// A certificate authority to trust besides those of the host, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ca_certificate: Option<String>,
}

/// How to obtain an OAuth 2 access token for a mail server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct MailOauth2 {
    /// The provider's token endpoint.
    pub token_url: String,
    /// The application's client ID.
    pub client_id: String,
    /// The application's client secret.
    #[serde(default)]
    #[schema(required = false)]
    pub client_secret: String,
    /// The scope to request, if any.
    #[serde(default)]
    #[schema(required = false)]
    pub scope: String,
    /// A refresh token that does not rotate. Absent selects the client credentials grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub refresh_token: Option<String>,
}

/// Body of `PUT /v1/notifications/heartbeat`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetHeartbeatUrl {
    /// The URL that the pool requests every minute.
    pub url: String,
}

/// The pool's notification settings, without their secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct NotificationSettings {
    /// The targets, the default one first.
    pub targets: Vec<PoolNotificationTarget>,
    /// Absent if each host sends email through its own `sendmail`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub mail_server: Option<MailServer>,
    /// The abbreviated URL that the pool requests every minute, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub heartbeat_url: Option<String>,
}
