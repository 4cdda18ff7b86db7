//! Why a server of the directory cannot be used.

use api::{ApiError, ErrorCode};
use ldap3::LdapError;

const MESSAGE_CHARS_MAX: usize = 500;

#[derive(Debug, thiserror::Error)]
pub(super) enum LdapFault {
    #[error("it cannot be reached ({0}); check its name and port, and that it has a certificate")]
    Unreachable(String),
    #[error(
        "its certificate is not trusted ({0}); give its CA certificate, and a name that is in the certificate"
    )]
    Certificate(String),
    #[error(
        "it refuses the service account ({0}); check the password, and give the account's DN or NAME@DOMAIN"
    )]
    Login(String),
    #[error("it refuses a request ({0})")]
    Refused(String),
    #[error("its response is not valid LDAP")]
    Malformed,
    #[error("it shows the service account no naming context")]
    NoNamingContext,
    #[error("the service account finds no group {0}; in Active Directory, it must be a security group")]
    MissingGroup(String),
    #[error("several groups are called {0}; give the DN of one")]
    AmbiguousGroup(String),
}

impl From<LdapError> for LdapFault {
    fn from(error: LdapError) -> Self {
        match error {
            LdapError::LdapResult { result } => Self::Refused(result.to_string()),
            LdapError::Io { source } => {
                match source
                    .get_ref()
                    .and_then(|cause| cause.downcast_ref::<rustls::Error>())
                {
                    Some(rustls::Error::InvalidCertificate(problem)) => {
                        Self::Certificate(problem.to_string())
                    }
                    _ => Self::Unreachable(source.to_string()),
                }
            }
            error => Self::Unreachable(error.to_string()),
        }
    }
}

impl LdapFault {
    /// Returns the refusal of the settings that name `server`.
    pub(super) fn to_api(&self, server: &str) -> ApiError {
        let (why, group) = match self {
            Self::Unreachable(_) => ("unreachable", None),
            Self::Certificate(_) => ("certificate", None),
            Self::Login(_) => ("login", None),
            Self::Refused(_) | Self::Malformed | Self::NoNamingContext => ("unusable", None),
            Self::MissingGroup(group) => ("missing_group", Some(group)),
            Self::AmbiguousGroup(group) => ("ambiguous_group", Some(group)),
        };

        // A part of the text is the server's.
        let message = format!("cannot use {server}: {self}");
        let message: String = message
            .chars()
            .filter(|c| !c.is_control())
            .take(MESSAGE_CHARS_MAX)
            .collect();
        let error = ApiError::new(ErrorCode::MalformedRequest, message)
            .with("why", format!("web_console.ldap.{why}"))
            .with("address", server);
        match group {
            Some(group) => error.with("group", group.as_str()),
            None => error,
        }
    }
}
