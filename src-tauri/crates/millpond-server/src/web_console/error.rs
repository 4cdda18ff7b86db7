//! Why a sign-in or a change of credentials fails.

use api::client::ClientError;
use api::{ApiError, ErrorCode};
use axum::response::{IntoResponse, Response};
use millpond_backend::commands::malformed_request;

use crate::call::error_response;
use crate::rejection::Rejection;

#[derive(Debug, thiserror::Error)]
pub(super) enum AuthError {
    /// Says no more, so that neither a name nor a password can be found out by itself.
    #[error("the user name, the password or the code is wrong; after five wrong codes, wait 15 minutes")]
    WrongPassword,
    #[error("the passkey is unknown or cannot be verified")]
    WrongPasskey,
    #[error("the sign-in took too long; try again")]
    CeremonyExpired,
    #[error("the web console is not set up for this way of signing in")]
    NotConfigured,
    #[error("cannot sign in through the identity provider: {0}")]
    Provider(String),
    /// The cause is only logged, because it names the directory's servers and its service account.
    #[error("the directory is unavailable; try again later, or sign in with a local account")]
    LdapUnavailable,
    #[error("none of your groups has a role in this pool; ask an administrator")]
    NoRole,
    #[error("your user has been removed from this pool; ask an administrator to admit you again")]
    Removed,
    #[error("sign in again to change your credentials")]
    StaleSession,
    #[error("your identity provider or directory manages your credentials")]
    ManagedByProvider,
    #[error("add another way to sign in before you remove this one")]
    LastCredential,
    #[error("you have as many passkeys as a user can; remove one")]
    TooManyPasskeys,
    #[error("a password must have 12 to 200 characters")]
    WeakPassword,
    #[error("an authenticator app goes with a password; set one first")]
    NoPassword,
    #[error("the code does not match; check the clocks of the phone and the host")]
    WrongCode,
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The agent's refusal, which has its own code.
    #[error(transparent)]
    Refused(ApiError),
}

impl From<ClientError> for AuthError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused { error, .. } if error.code == ErrorCode::NotAllowed => Self::Refused(error),
            error => {
                // The caller may be a stranger, and the message can name the host's files.
                tracing::warn!(%error, "the agent cannot help with a sign-in");
                Self::Rejected(Rejection::PoolUnreachable)
            }
        }
    }
}

impl IntoResponse for AuthError {
    fn into_response(self) -> Response {
        let mut response = malformed_request("");
        let why = match self {
            Self::Rejected(rejection) => return rejection.into_response(),
            Self::Refused(error) => {
                response.error = error;
                return error_response(response);
            }
            Self::WrongPassword => "wrong_password",
            Self::WrongPasskey => "wrong_passkey",
            Self::CeremonyExpired => "ceremony_expired",
            Self::NotConfigured => "not_configured",
            Self::Provider(_) => "provider",
            Self::LdapUnavailable => "ldap_unavailable",
            Self::NoRole => "no_role",
            Self::Removed => "removed",
            Self::StaleSession => "stale_session",
            Self::ManagedByProvider => "managed_by_provider",
            Self::LastCredential => "last_credential",
            Self::TooManyPasskeys => "too_many_passkeys",
            Self::WeakPassword => "weak_password",
            Self::NoPassword => "no_password",
            Self::WrongCode => "wrong_code",
        };
        response.error = ApiError::new(ErrorCode::NotAllowed, self.to_string()).with("why", why);
        error_response(response)
    }
}
