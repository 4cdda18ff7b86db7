//! Errors of the provider's operations, which OpenTofu shows below the resource's address.

use std::io;
use std::path::PathBuf;

use api::{ApiError, ErrorCode};
use ssh_client::SshAddressError;
use uuid::Uuid;

use crate::plugin::ValueError;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error("this provider has no type named {0}")]
    UnknownType(String),
    #[error(
        "the provider's settings depend on values that are not known yet; apply those first with -target"
    )]
    NotConfigured,
    #[error("invalid host address: {0}")]
    Address(#[from] SshAddressError),
    /// A request failed, or the work that it started.
    #[error("{host}: {error}{}", remedy(error.code))]
    Agent { host: String, error: Box<ApiError> },
    #[error("{0}")]
    InvalidArguments(&'static str),
    #[error("cannot read {}: {err}", path.display())]
    ReadFile { path: PathBuf, err: io::Error },
    #[error("the pool has no {kind} named {name}")]
    NotFound { kind: &'static str, name: String },
    #[error("the pool has more than one {kind} named {name}; use the ID instead")]
    Ambiguous { kind: &'static str, name: String },
    #[error("the pool already has the {kind} {name}; import it, or choose another name")]
    Exists { kind: &'static str, name: String },
    #[error("{name} is managed by its {owner}, which would undo any change")]
    Managed { name: String, owner: &'static str },
    #[error(
        "cannot reach the host {host}, which may have {object}; bring it back onto the cluster network, or remove it from the pool"
    )]
    HostUnreachable { host: String, object: String },
    #[error(
        "{name} was last seen on host {host}, which has never been in this pool; check the provider's `host`, or forget the instance with `tofu state rm`"
    )]
    OtherPool { name: String, host: Uuid },
    #[error("cannot place {name}: {reason}")]
    NoRoom { name: String, reason: String },
    #[error(
        "cannot shrink or remove a disk of {0}; raise `disks_mib` to the current sizes, or replace the instance and its disks with -replace"
    )]
    DiskShrink(String),
    #[error("cannot rename the stateful service {0}, because its members keep their data under their names")]
    StatefulRename(String),
    #[error("the pool rolled the update of {name} back: {cause}")]
    RolledBack { name: String, cause: String },
    #[error("cannot delete the image {image}, because the instance {instance} uses it")]
    ImageInUse { image: String, instance: String },
    #[error("gave up after {seconds} s (`timeout_s`): {status}")]
    Timeout { seconds: u64, status: String },
    #[error("interrupted; work that has started continues in the pool")]
    Interrupted,
}

impl Error {
    pub fn agent(host: &str, error: ApiError) -> Self {
        Self::Agent {
            host: host.to_owned(),
            error: Box::new(error),
        }
    }

    pub fn has_code(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Agent { error, .. } if error.code == code)
    }

    pub fn is_unreachable(&self) -> bool {
        self.has_code(ErrorCode::Unreachable) || self.has_code(ErrorCode::TimedOut)
    }

    /// Returns whether the agent refused a request, which therefore had no effect.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Agent { error, .. } if error.code.http_status() < 500)
    }
}

/// Returns the remedy for a login that would need a prompt, which a provider cannot show.
fn remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::HostKeyUnknown => " (connect with `ssh` once and verify the fingerprint)",
        ErrorCode::PassphraseNeeded => " (unlock the key with `ssh-add` first)",
        ErrorCode::AuthenticationFailed => " (install your key with `ssh-copy-id`)",
        _ => "",
    }
}
