//! API errors: a stable code for programs, a message for users, and structured details.

use std::collections::BTreeMap;
use std::fmt;

use planner::{HypervisorKind, Refusal};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// Stable error code. The set is closed, so programs can match on it exhaustively.
///
/// Agent, connection and desktop errors share one enum, so that the UI translates them in one place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// The request is not valid JSON, or has an unknown or missing field. Details: `field`, if known.
    MalformedRequest,
    /// The request body exceeds the size limit. Details: `limit_kib`.
    BodyTooLarge,
    /// A name violates the naming rules. Details: `field`, `rule`.
    InvalidName,
    /// A number is out of range. Details: `field`, `value`, `min`, `max`.
    OutOfRange,
    /// The path does not exist or does not support the method.
    NoSuchEndpoint,
    /// No instance has this ID. Details: `id`.
    InstanceNotFound,
    /// The instance has no such snapshot. Details: `id`.
    SnapshotNotFound,
    /// No task has this ID. Details: `id`.
    TaskNotFound,
    /// The backup is not open for browsing: its session was closed, or has expired.
    BackupSessionNotFound,
    /// No image has this name. Details: `image`.
    ImageNotFound,
    /// The image's files are missing or corrupt. Details: `image`, `file`, `remedy`.
    ImageCorrupt,
    /// The image is in use. Details: `image`, `instances` (names).
    ImageInUse,
    /// The file cannot be imported as an image. Details: `remedy`, if any.
    NoImage,
    /// The image cannot be downloaded. Details: `address`, if one caused the failure.
    DownloadFailed,
    /// Another instance on this host has the same name. Details: `name`.
    NameTaken,
    /// The spec's generation is older than the stored one. Details: `held`, `given`.
    StaleGeneration,
    /// The same generation was sent with different content, or the host has data under this ID that is not an
    /// instance. Details: `generation`, `field` or `path`, as applicable.
    ConflictingSpec,
    /// The action is not allowed in the instance's current state. Details: `state`, `action`.
    WrongState,
    /// The guest has not shut down in time, and is still on. It can be powered off with a forced stop.
    ShutdownTimedOut,
    /// The guest cannot migrate while it runs, and the request allows no restart. Details: `name`, `reason`.
    RestartRequired,
    /// Not enough allocatable memory. Details: `needed_mib`, `free_mib`.
    InsufficientMemory,
    /// Not enough allocatable disk space. Details: `needed_mib`, `free_mib`.
    InsufficientDisk,
    /// The instance has more vCPUs than the host has hardware threads. Details: `needed`, `threads`.
    TooManyVcpus,
    /// No hypervisor on this host can run the instance. Details: `remedy`.
    NoEngine,
    /// A placement rule excludes the host: its state, a pin, hardware, tags, sites, affinities, or capacity
    /// reserved for failover. Details: `rule`.
    PlacementRule,
    /// The hypervisor rejected the operation or exited unexpectedly. Details: `engine`, `log`.
    EngineFailed,
    /// The guest kernel panicked during boot. The hypervisor is still running.
    GuestPanicked,
    /// The host port of a port forward is already in use. Details: `port`.
    PortTaken,
    /// The host's disk is full. Details: `path`.
    DiskFull,
    /// The requested events are no longer buffered. Fetch the host snapshot again.
    EventsLost,
    /// The operation exceeded its deadline. Details: `deadline_ms`.
    TimedOut,
    /// Internal agent error. Search the agent's log for the request ID.
    Internal,
    /// The host's address cannot be resolved or reached. Details: `address` and, if known, `why` (`refused`,
    /// `silent`, `no_route` or `unknown_name`).
    Unreachable,
    /// The SSH host key is not known yet. Details: `address`, `key_type`, `fingerprint`.
    HostKeyUnknown,
    /// The SSH host key differs from the known one. Details: `address`, `key_type`, `fingerprint`,
    /// `known_hosts_line`.
    HostKeyChanged,
    /// The SSH server rejected every authentication method. Details: `user`, `tried`.
    AuthenticationFailed,
    /// A key file is encrypted and its passphrase is missing or wrong. Details: `path`.
    PassphraseNeeded,
    /// A file on the client, such as an SSH key or the SSH configuration, is unusable. Details: `path`.
    BadLocalFile,
    /// The host is reachable over SSH, but no agent responds. Details: `remedy`.
    AgentMissing,
    /// The agent uses an incompatible API version. Details: `desktop`, `host`.
    VersionMismatch,
    /// The agent's response violates the API contract.
    ProtocolViolation,
    /// The desktop app has no host with this ID. Details: `id`.
    MachineNotFound,
    /// The pool already has a host at this address. Details: `address`, `name`.
    MachineKnown,
    /// The agent on the host is not the one that the desktop app registered. Details: `known`, `found` (agent
    /// IDs).
    AnotherAgent,
    /// A storage pool that holds the instance's disks is unresponsive or no longer at its path. Details:
    /// `storage`, `path`.
    StorageLost,
    /// The instance's data is still being restored from a backup, and the operation or the guest has to wait for it.
    RestoreIncomplete,
    /// The directory cannot be used as a storage pool. Details: `path`, `remedy`.
    StorageUnfit,
    /// The storage pool still holds instance disks. Details: `storage`, `instances` (names).
    StorageInUse,
    /// The host lacks a LAN network that the instance is on. Details: `network`, `machine` (name).
    LanNetworkMissing,
    /// Instances are on the LAN network. Details: `network`, `instances` (names).
    LanNetworkInUse,
    /// A host, the virtual IP or another instance has the fixed address. Details: `address`, and `name` of the host or
    /// instance, or else `why` (`virtual_ip`).
    AddressTaken,
    /// A change of a host's interface was refused or undone. Details: `name`, `why` (`invalid`, `in_use`, `unsupported`,
    /// `not_now` or `undone`), and with `in_use`, `instances` (names).
    InterfaceChangeFailed,
    /// A waiting PC cannot be reached, installed or added. Details: `why` (`unreachable`, `malformed_words`, `wrong_words`,
    /// `too_many_guesses`, `wrong_stage`, `installation` or `not_restarted`).
    OnboardingFailed,
    /// A request to a Ceph cluster failed. Details, when attaching it: `why`, `remedy`.
    CephFailed,
    /// A network share cannot be mounted or unmounted. Details: `source`, `why`, `remedy`.
    MountFailed,
    /// A disk cannot be moved, or a disk move prevents the action. Details: `why` (`in_progress`, `has_snapshots`,
    /// `needs_qemu`, `shared_with_replica`, `too_busy` or `too_many_layers`).
    DiskMoveFailed,
    /// The notification could not be delivered.
    NotificationFailed,
    /// The host cannot perform the power action.
    PowerFailed,
    /// A rolling update cannot start or continue. Details: `why` and, as applicable, `host`, `instances` (names)
    /// and `reason`.
    UpdateFailed,
    /// A host replacement or a quorum recovery cannot start or continue. Details: `why` and, as applicable, `host`,
    /// `instances` (names) and `reason`.
    ReplacementFailed,
    /// A self-test cannot start, or has found failures. The detail `why` has the cause of a refusal.
    SelfTestFailed,
    /// The agent in the guest cannot do what was requested. Details: `why` (`no_channel`, `not_responding`,
    /// `disabled`, `refused` or `busy`).
    GuestAgentFailed,
    /// An app cannot be deployed. Details: `why` and, as applicable, `service` and `app_log` (the guest's output).
    AppFailed,
    /// A container does not work. Details: `why` (`unhealthy`, `restarting`, `exited` or `no_container`).
    ContainerFailed,
    /// A registry does not deliver a container image. Details: `why` (`unreachable`, `untrusted`, `denied`, `not_found`
    /// or `rate_limited`).
    PullFailed,
    /// The UPS cannot be read, or would shut the host down at once. Details: `why` (`unreachable`, `unknown_ups`,
    /// `access_denied`, `no_data`, `protocol` or `critical`).
    UpsFailed,
    /// The host cannot join the cluster network. Details: `remedy`, and `why` set to `no_wireguard` if
    /// WireGuard is available neither in the kernel nor in user space.
    LinkFailed,
    /// The host lacks the network that a NIC requires. Details: `remedy`.
    NoNetwork,
    /// Replication failed, or the replica does not exist. Details: `remedy`, if any.
    CopyFailed,
    /// A backup or restore failed, or the backup does not exist. Details: `remedy`, if any.
    BackupFailed,
    /// The source of an import cannot be read, or its VM cannot be imported. Details: `remedy`, if any.
    ImportFailed,
    /// An instance cannot be exported. Details: `why` (`no_boot_loader`, `in_progress` or `disk_changed`).
    ExportFailed,
    /// The instance may be running on the host that has its replica. Details: `machine` (host ID), `remedy`.
    MayRunElsewhere,
    /// The token or secret is missing, unknown or expired, or does not permit the request. Details: `right`, if a
    /// token lacks a permission, and `why` set to `expired` after a user's end date.
    NotAllowed,
    /// No user has this ID. Details: `id`.
    UserNotFound,
    /// The pool has no such lab, or no class of that name.
    LabNotFound,
    /// The request would exceed a user's quota. Details: `user`, `resource` (a field of the quota), `needed` (the
    /// increase), `used`, `limit`.
    QuotaExceeded,
    /// The desktop app's database failed.
    Storage,
    /// The caller cancelled the operation.
    Cancelled,
    /// A code added in a newer version. See the message for the cause.
    #[serde(other)]
    Unknown,
}

impl ErrorCode {
    /// Returns the HTTP status for this code, in 400..=599. Source: RFC 9110, section 15; RFC 4918, section
    /// 11.5.
    pub fn http_status(self) -> u16 {
        match self {
            Self::MalformedRequest => 400,
            Self::AuthenticationFailed | Self::PassphraseNeeded | Self::NotAllowed => 403,
            Self::NoSuchEndpoint
            | Self::InstanceNotFound
            | Self::SnapshotNotFound
            | Self::TaskNotFound
            | Self::BackupSessionNotFound
            | Self::UserNotFound
            | Self::LabNotFound
            | Self::ImageNotFound
            | Self::MachineNotFound => 404,
            Self::ImageCorrupt
            | Self::ImageInUse
            | Self::NameTaken
            | Self::StaleGeneration
            | Self::ConflictingSpec
            | Self::WrongState
            | Self::ShutdownTimedOut
            | Self::RestartRequired
            | Self::InsufficientMemory
            | Self::InsufficientDisk
            | Self::TooManyVcpus
            | Self::NoEngine
            | Self::PlacementRule
            | Self::PortTaken
            | Self::MachineKnown
            | Self::AnotherAgent
            | Self::StorageLost
            | Self::RestoreIncomplete
            | Self::StorageInUse
            | Self::LanNetworkMissing
            | Self::LanNetworkInUse
            | Self::AddressTaken
            | Self::InterfaceChangeFailed
            | Self::OnboardingFailed
            | Self::CephFailed
            | Self::MountFailed
            | Self::DiskMoveFailed
            | Self::PowerFailed
            | Self::UpdateFailed
            | Self::ReplacementFailed
            | Self::SelfTestFailed
            | Self::GuestAgentFailed
            | Self::AppFailed
            | Self::ContainerFailed
            | Self::UpsFailed
            | Self::LinkFailed
            | Self::NoNetwork
            | Self::CopyFailed
            | Self::MayRunElsewhere
            | Self::BackupFailed
            | Self::ImportFailed
            | Self::ExportFailed
            | Self::QuotaExceeded
            | Self::Cancelled => 409,
            Self::EventsLost => 410,
            Self::BodyTooLarge => 413,
            Self::InvalidName | Self::OutOfRange | Self::NoImage | Self::StorageUnfit => 422,
            Self::EngineFailed
            | Self::GuestPanicked
            | Self::Internal
            | Self::Storage
            | Self::BadLocalFile
            | Self::Unknown => 500,
            Self::Unreachable
            | Self::DownloadFailed
            | Self::PullFailed
            | Self::NotificationFailed
            | Self::HostKeyUnknown
            | Self::HostKeyChanged
            | Self::AgentMissing
            | Self::VersionMismatch
            | Self::ProtocolViolation => 502,
            Self::TimedOut => 504,
            Self::DiskFull => 507,
        }
    }
}

/// Value of an error detail: a string or a 32-bit unsigned integer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(untagged)]
pub enum DetailValue {
    /// A count or size. The suffix of the detail's key names the unit.
    Number(u32),
    /// A string.
    Text(String),
}

impl From<u32> for DetailValue {
    fn from(value: u32) -> Self {
        Self::Number(value)
    }
}
impl From<planner::Mib> for DetailValue {
    fn from(value: planner::Mib) -> Self {
        Self::Number(value.0)
    }
}
impl From<&str> for DetailValue {
    fn from(value: &str) -> Self {
        Self::Text(value.to_owned())
    }
}
impl From<String> for DetailValue {
    fn from(value: String) -> Self {
        Self::Text(value)
    }
}

/// Body of every error response. Each error code documents the keys of its details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS, thiserror::Error)]
pub struct ApiError {
    /// Stable error code for programs.
    pub code: ErrorCode,
    /// English message that names the cause and, if there is one, the remedy.
    pub message: String,
    /// Structured details, by key.
    #[serde(default, deserialize_with = "deserialize_known_details")]
    pub details: BTreeMap<String, DetailValue>,
}

/// Deserializes the details, skipping values of unknown types so that the error itself stays readable.
fn deserialize_known_details<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, DetailValue>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum MaybeDetail {
        Known(DetailValue),
        Unknown(IgnoredAny),
    }
    let details = BTreeMap::<String, MaybeDetail>::deserialize(deserializer)?;
    let known = details.into_iter().filter_map(|(key, detail)| match detail {
        MaybeDetail::Known(value) => Some((key, value)),
        MaybeDetail::Unknown(IgnoredAny) => None,
    });
    Ok(known.collect())
}

impl ApiError {
    /// Converts a placement refusal to an error with the matching code and details and the given message.
    pub fn of_refusal(refusal: &Refusal, message: impl Into<String>) -> Self {
        let with_code = |code| Self::new(code, message);
        match refusal {
            Refusal::Unreachable => with_code(ErrorCode::Unreachable),
            Refusal::InsufficientMemory { needed_mib, free_mib } => with_code(ErrorCode::InsufficientMemory)
                .with("needed_mib", *needed_mib)
                .with("free_mib", *free_mib),
            Refusal::InsufficientDisk { needed_mib, free_mib }
            | Refusal::StorageFull {
                needed_mib, free_mib, ..
            } => with_code(ErrorCode::InsufficientDisk)
                .with("needed_mib", *needed_mib)
                .with("free_mib", *free_mib),
            Refusal::TooManyVcpus { needed, threads } => with_code(ErrorCode::TooManyVcpus)
                .with("needed", *needed)
                .with("threads", *threads),
            Refusal::ImageMissing { image } => {
                with_code(ErrorCode::ImageNotFound).with("image", image.as_str())
            }
            Refusal::ImageCorrupt { image } => {
                with_code(ErrorCode::ImageCorrupt).with("image", image.as_str())
            }
            Refusal::NoEngine { needed } => with_code(ErrorCode::NoEngine).with(
                "remedy",
                match needed {
                    Some(HypervisorKind::Microvm) => "choose a host that can run microVMs",
                    Some(HypervisorKind::Qemu | HypervisorKind::Unknown) | None => {
                        "unless the host is a witness, install qemu-system-x86 (qemu-system-arm on ARM) and restart host-runner"
                    }
                },
            ),
            Refusal::NetworkBlocked { .. } => with_code(ErrorCode::NoNetwork).with("why", "blocked"),
            Refusal::NameTaken { name } => with_code(ErrorCode::NameTaken).with("name", name.as_str()),
            Refusal::Draining
            | Refusal::Asleep
            | Refusal::PinnedElsewhere { .. }
            | Refusal::WrongHardware { .. }
            | Refusal::StorageMissing { .. }
            | Refusal::TooManyVcpusPromised { .. }
            | Refusal::TooBusy { .. }
            | Refusal::FeatureMissing { .. }
            | Refusal::InsufficientDevices { .. }
            | Refusal::TagMissing { .. }
            | Refusal::TagForbidden { .. }
            | Refusal::SiteWrong { .. }
            | Refusal::SiteForbidden { .. }
            | Refusal::NotTogether { .. }
            | Refusal::NotApart { .. }
            | Refusal::BreaksRecovery { .. } => {
                with_code(ErrorCode::PlacementRule).with("rule", refusal.to_string())
            }
        }
    }

    /// Creates an error without details.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            details: BTreeMap::new(),
        }
    }

    /// Adds a detail.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<DetailValue>) -> Self {
        self.details.insert(key.to_owned(), value.into());
        self
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::Mib;

    #[test]
    fn refusals_map_to_codes_and_details() {
        let cases = [
            (Refusal::Unreachable, ErrorCode::Unreachable, 0),
            (
                Refusal::InsufficientMemory {
                    needed_mib: Mib(4096),
                    free_mib: Mib(2560),
                },
                ErrorCode::InsufficientMemory,
                2,
            ),
            (
                Refusal::InsufficientDisk {
                    needed_mib: Mib(2),
                    free_mib: Mib(1),
                },
                ErrorCode::InsufficientDisk,
                2,
            ),
            (
                Refusal::TooManyVcpus {
                    needed: 8,
                    threads: 2,
                },
                ErrorCode::TooManyVcpus,
                2,
            ),
            (
                Refusal::ImageMissing { image: "x".into() },
                ErrorCode::ImageNotFound,
                1,
            ),
            (
                Refusal::ImageCorrupt { image: "x".into() },
                ErrorCode::ImageCorrupt,
                1,
            ),
            (Refusal::NoEngine { needed: None }, ErrorCode::NoEngine, 1),
            (
                Refusal::NoEngine {
                    needed: Some(HypervisorKind::Microvm),
                },
                ErrorCode::NoEngine,
                1,
            ),
            (
                Refusal::StorageFull {
                    storage: "fast".into(),
                    needed_mib: Mib(2),
                    free_mib: Mib(1),
                },
                ErrorCode::InsufficientDisk,
                2,
            ),
            (
                Refusal::NotApart { from: "db-1".into() },
                ErrorCode::PlacementRule,
                1,
            ),
        ];
        for (refusal, code, detail_count) in cases {
            let error = ApiError::of_refusal(&refusal, "no");
            assert_eq!(
                (error.code, error.details.len()),
                (code, detail_count),
                "{refusal:?}"
            );
        }
    }
}
