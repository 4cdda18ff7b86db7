//! Warns when a guest falls back to user-mode networking on a host configured for pool networking.
//!
//! The cause is stored in the instance's runtime directory, so that it outlives the agent, like the guest.

use std::fs;
use std::path::PathBuf;

use api::{ApiError, ErrorCode, InstanceSpec, NetworkMode, NicAttachment};
use uuid::Uuid;

use super::ReconcilerContext;
use crate::host::pool_network_blocker;
use crate::state::db::InstanceRecord;
use crate::sys::fs::{remove_file_if_exists, write_private};

const FILE_NAME: &str = "network-fallback";

/// Why a guest did not get pool networking.
#[derive(Debug, Clone)]
pub struct NetworkFallback {
    cause: String,
    remedy: String,
}

impl NetworkFallback {
    pub fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            remedy: remedy.into(),
        }
    }

    /// Returns the reason why the whole host cannot use pool networking. Returns `None` if it can, or if
    /// user-mode networking was chosen.
    pub fn from_host_facts(context: &ReconcilerContext) -> Option<Self> {
        let facts = context.start_checks.facts.current();
        pool_network_blocker(&facts).map(|(cause, remedy)| Self::new(cause, remedy))
    }

    /// Describes a host that is configured for user-mode networking.
    pub fn configured() -> Self {
        Self::new(
            "this host uses user-mode networking",
            "start its agent with `--network pool`, or use another host",
        )
    }

    /// Describes a failed network setup step.
    pub fn from_setup_error(error: &dyn std::error::Error) -> Self {
        let cause = match error.source() {
            Some(source) => format!("{error}: {source}"),
            None => error.to_string(),
        };
        Self::new(cause, "fix that on the host (`millpondctl doctor` checks it)")
    }

    /// Builds the error for a `subject` that requires pool networking.
    pub fn to_error(&self, subject: &str) -> ApiError {
        let Self { cause, remedy } = self;
        let message = format!("{subject} needs pool networking, but {cause}; {remedy}");
        ApiError::new(ErrorCode::NoNetwork, message).with("remedy", remedy.as_str())
    }

    fn message(&self) -> String {
        let Self { cause, remedy } = self;
        format!(
            "this instance uses user-mode networking, with no pool address and no firewall. Cause: {cause}. Remedy: {remedy}, then restart the instance"
        )
    }
}

/// Returns whether the spec has a connected NIC that only a tap device can serve.
pub fn needs_taps(spec: &InstanceSpec) -> bool {
    let mut nics = spec.nic_attachments().enumerate();
    nics.any(|(index, attachment)| {
        attachment != NicAttachment::Pool && !spec.hardware().nic(index).disconnected
    })
}

fn path(context: &ReconcilerContext, id: Uuid) -> PathBuf {
    context.files.runtime_dir(id).join(FILE_NAME)
}

/// Records how the guest that was just launched got its network.
pub fn record(context: &ReconcilerContext, id: Uuid, fallback: Option<&NetworkFallback>) {
    let recorded = match fallback.map(NetworkFallback::message) {
        Some(message) => {
            tracing::warn!("{message}");
            write_private(&path(context, id), message.as_bytes())
        }
        None => remove_file_if_exists(&path(context, id)),
    };
    if let Err(error) = recorded {
        tracing::warn!(%error, "cannot record the instance's network mode");
    }
}

/// Returns the warning to show for a running guest that fell back.
pub fn warning(context: &ReconcilerContext, record: &InstanceRecord) -> Option<ApiError> {
    (record.launch.as_ref()).filter(|launch| !launch.has_port && launch.tap_number.is_none())?;
    if needs_taps(&record.spec) {
        // The NIC was disconnected at launch.
        let message = "a NIC on the LAN or on an isolated network has no connection, because pool networking was not \
                       available when the instance started; check the host with `millpondctl doctor`, then restart the instance";
        return Some(ApiError::new(ErrorCode::NoNetwork, message));
    }
    if !record.spec.is_on_pool_network() {
        return None;
    }
    let message = fs::read_to_string(path(context, record.id)).ok().or_else(|| {
        // A previous agent recorded no cause, or was configured for user-mode networking.
        let unrecorded = (context.start_checks.facts.current().network == NetworkMode::Pool).then(|| {
            NetworkFallback::new(
                "pool networking was not available when it started",
                "check the host with `millpondctl doctor`",
            )
        });
        Some(
            unrecorded
                .or_else(|| NetworkFallback::from_host_facts(context))?
                .message(),
        )
    })?;
    Some(ApiError::new(ErrorCode::NoNetwork, message))
}
