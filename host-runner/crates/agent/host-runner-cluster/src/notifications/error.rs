//! Why a notification could not be delivered.

use super::target::ParseTargetError;

/// No variant has a secret, because the text is logged and shown to every user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error("invalid notification target: {0}")]
    InvalidTarget(#[from] ParseTargetError),
    /// The connection failed or was interrupted.
    #[error("cannot reach {host}: {reason}")]
    Unreachable { host: String, reason: String },
    #[error("the TLS certificate of {host} is not trusted: {reason}")]
    Certificate { host: String, reason: String },
    /// Redirects are not followed.
    #[error("{host} redirects to another URL; use that URL instead if you trust it")]
    Redirected { host: String },
    #[error("{host} responded with HTTP status {status}")]
    Rejected { host: String, status: u16 },
    /// The status was that of a success.
    #[error("{host} refused the message: {reason}; check the webhook's URL and its security settings")]
    Refused { host: String, reason: String },
    /// The message would be exposed outside the local network.
    #[error("{host} is not on the local network, so the connection to it must use TLS")]
    NotLocal { host: String },
    #[error("this host cannot send email; set the pool's mail server, or use a webhook")]
    NoMailServer,
    #[error("cannot send the email: {reason}")]
    Sendmail { reason: String },
    #[error(
        "{host} issued no access token: {reason}; check the OAuth 2 settings, and that the secret has not expired"
    )]
    NoAccessToken { host: String, reason: String },
    #[error("{host} refused the mail server's credentials: {reply}")]
    Unauthenticated { host: String, reply: String },
    #[error("{host} refused the email: {reply}")]
    MailRejected { host: String, reply: String },
    #[error("cannot talk to {host}: {reason}; check the port and the encryption")]
    Protocol { host: String, reason: String },
}
