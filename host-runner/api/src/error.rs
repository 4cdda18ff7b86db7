//! Errors that cross the wire: a code for programs, a message for people, and the facts.

use std::collections::BTreeMap;
use std::fmt;

use planner::{EngineKind, Refusal};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// What went wrong, as a closed set: a program may match on it exhaustively.
///
/// Codes of the host, of the link to it, and of the desktop share one enum, so that a window has one place to translate them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// The request is not valid JSON, or has an unknown or missing field. Details: `field` where known.
    MalformedRequest,
    /// The request's body is larger than the limit. Details: `limit_kib`.
    BodyTooLarge,
    /// A name breaks the naming rules. Details: `field`, `rule`.
    InvalidName,
    /// A number is outside its range. Details: `field`, `value`, `min`, `max`.
    OutOfRange,
    /// No such path, or not with this method.
    NoSuchEndpoint,
    /// No instance has this id. Details: `id`.
    InstanceNotFound,
    /// The instance has no such snapshot. Details: `id`.
    SnapshotNotFound,
    /// No image has this name. Details: `image`.
    ImageNotFound,
    /// An image's files are missing or damaged. Details: `image`, `file`, `remedy`.
    ImageCorrupt,
    /// An image is in use. Details: `image`, `instances`: their names.
    ImageInUse,
    /// A file cannot become an image. Details: `remedy` where there is one.
    NoImage,
    /// An image cannot be fetched. Details: `address` where one is at fault.
    DownloadFailed,
    /// Another instance on this machine has the name. Details: `name`.
    NameTaken,
    /// The spec's generation is older than the one that the host holds. Details: `held`, `given`.
    StaleGeneration,
    /// The same generation arrived with another content, or the id has something on the machine that is no instance. Details:
    /// `generation`, `field` or `path` where one is at fault.
    ConflictingSpec,
    /// The action does not fit the instance's state. Details: `state`, `action`.
    WrongState,
    /// Too little memory to promise. Details: `needed_mib`, `free_mib`.
    InsufficientMemory,
    /// Too little disk to promise. Details: `needed_mib`, `free_mib`.
    InsufficientDisk,
    /// More vCPUs than the machine has threads. Details: `needed`, `threads`.
    TooManyVcpus,
    /// No engine on this machine can run the instance. Details: `remedy`.
    NoEngine,
    /// A rule keeps the instance from the machine: the machine's state, a pin, hardware, tags, sites, neighbours, or room that is kept
    /// for failures. Details: `rule`.
    PlacementRule,
    /// The engine refused or died. Details: `engine`, `log`.
    EngineFailed,
    /// The guest's kernel has panicked during its boot, and its engine runs on.
    GuestPanicked,
    /// A published port is taken. Details: `port`.
    PortTaken,
    /// The machine's disk is full. Details: `path`.
    DiskFull,
    /// The events asked for are no longer held; read the snapshot again.
    EventsLost,
    /// The operation took longer than its deadline. Details: `deadline_ms`.
    TimedOut,
    /// A defect of the host-runner; its log has the request id.
    Internal,
    /// The machine's address cannot be resolved or reached. Details: `address`, and `why` where that is known: `refused`, `silent`,
    /// `no_route`, `unknown_name`.
    Unreachable,
    /// The SSH server's key is not known yet. Details: `address`, `key_type`, `fingerprint`.
    HostKeyUnknown,
    /// The SSH server's key differs from the known one. Details: `address`, `key_type`, `fingerprint`, `known_hosts_line`.
    HostKeyChanged,
    /// The server accepted none of the ways to log in. Details: `user`, `tried`.
    AuthenticationFailed,
    /// A key file is encrypted and its passphrase is missing or wrong. Details: `path`.
    PassphraseNeeded,
    /// A file on the desktop cannot be used (an SSH key, the SSH configuration). Details: `path`.
    BadLocalFile,
    /// The machine answers SSH, but no host-runner. Details: `remedy`.
    AgentMissing,
    /// The host-runner speaks another version of the contract. Details: `desktop`, `host`.
    VersionMismatch,
    /// The machine's answer breaks the contract.
    ProtocolViolation,
    /// The desktop does not know this machine. Details: `id`.
    MachineNotFound,
    /// The pool already has a machine at this address. Details: `address`, `name`.
    MachineKnown,
    /// Another host-runner answers on the machine than the one that the desktop knows. Details: `known`, `found`: their ids.
    AnotherAgent,
    /// A storage with disks of an instance does not answer, or is not where it was. Details: `storage`, `path`.
    StorageLost,
    /// A folder cannot hold instances' disks. Details: `path`, `remedy`.
    StorageUnfit,
    /// Instances have disks on the storage. Details: `storage`, `instances`: their names.
    StorageInUse,
    /// A notification was not taken where it was to go.
    NotificationFailed,
    /// The machine cannot be switched so.
    PowerFailed,
    /// The machine cannot be linked with others. Details: `remedy`; `why`: `no_wireguard` where neither its kernel nor a program has it.
    LinkFailed,
    /// The machine has no network of the kind that a card is to be on. Details: `remedy`.
    NoNetwork,
    /// An instance is not copied to another machine, or a copy is not there. Details: `remedy` where there is one.
    CopyFailed,
    /// There is no backup, or nothing comes back from one. Details: `remedy` where there is one.
    BackupFailed,
    /// The instance may run on another machine, which has a copy of it. Details: `machine`: its id, `remedy`.
    MayRunElsewhere,
    /// A token is missing, unknown or has ended, or it does not allow that. Details: `right`: what it lacks, where that is it.
    NotAllowed,
    /// The desktop's own database failed.
    Storage,
    /// The caller gave up.
    Cancelled,
    /// One that this version does not know; the message says what went wrong.
    #[serde(other)]
    Unknown,
}

impl ErrorCode {
    /// The HTTP status that goes with the code, 400..=599, whoever answers. Source: RFC 9110, section 15; RFC 4918, section 11.5.
    pub fn http_status(self) -> u16 {
        match self {
            Self::MalformedRequest => 400,
            Self::AuthenticationFailed | Self::PassphraseNeeded | Self::NotAllowed => 403,
            Self::NoSuchEndpoint
            | Self::InstanceNotFound
            | Self::SnapshotNotFound
            | Self::ImageNotFound
            | Self::MachineNotFound => 404,
            Self::ImageCorrupt
            | Self::ImageInUse
            | Self::NameTaken
            | Self::StaleGeneration
            | Self::ConflictingSpec
            | Self::WrongState
            | Self::InsufficientMemory
            | Self::InsufficientDisk
            | Self::TooManyVcpus
            | Self::NoEngine
            | Self::PlacementRule
            | Self::PortTaken
            | Self::MachineKnown
            | Self::AnotherAgent
            | Self::StorageLost
            | Self::StorageInUse
            | Self::PowerFailed
            | Self::LinkFailed
            | Self::NoNetwork
            | Self::CopyFailed
            | Self::MayRunElsewhere
            | Self::BackupFailed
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

/// A fact beside an error: a text or a small number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(untagged)]
pub enum DetailValue {
    /// A count or a size; the key's suffix names the unit.
    Number(u32),
    /// A text.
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

/// The body of every refusal. Each code documents its details' keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS, thiserror::Error)]
pub struct ApiError {
    /// For programs.
    pub code: ErrorCode,
    /// For people, in English, naming the cause and where there is one the remedy.
    pub message: String,
    /// The facts, by key.
    #[serde(default, deserialize_with = "readable")]
    pub details: BTreeMap<String, DetailValue>,
}

/// Reads the facts that this version has a type for; an error without one of them is still an error.
fn readable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, DetailValue>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Read {
        Known(DetailValue),
        Later(IgnoredAny),
    }
    let facts = BTreeMap::<String, Read>::deserialize(deserializer)?;
    let known = facts.into_iter().filter_map(|(key, fact)| match fact {
        Read::Known(value) => Some((key, value)),
        Read::Later(IgnoredAny) => None,
    });
    Ok(known.collect())
}

impl ApiError {
    /// A machine does not take an instance: the code and the facts of one reason, in the caller's words.
    pub fn of_refusal(refusal: &Refusal, message: impl Into<String>) -> Self {
        let coded = |code| Self::new(code, message);
        match refusal {
            Refusal::Unreachable => coded(ErrorCode::Unreachable),
            Refusal::InsufficientMemory { needed_mib, free_mib } => coded(ErrorCode::InsufficientMemory)
                .with("needed_mib", *needed_mib)
                .with("free_mib", *free_mib),
            Refusal::InsufficientDisk { needed_mib, free_mib }
            | Refusal::StorageFull {
                needed_mib, free_mib, ..
            } => coded(ErrorCode::InsufficientDisk)
                .with("needed_mib", *needed_mib)
                .with("free_mib", *free_mib),
            Refusal::TooManyVcpus { needed, threads } => coded(ErrorCode::TooManyVcpus)
                .with("needed", *needed)
                .with("threads", *threads),
            Refusal::ImageMissing { image } => coded(ErrorCode::ImageNotFound).with("image", image.as_str()),
            Refusal::ImageCorrupt { image } => coded(ErrorCode::ImageCorrupt).with("image", image.as_str()),
            Refusal::NoEngine { needed } => coded(ErrorCode::NoEngine).with(
                "remedy",
                match needed {
                    Some(EngineKind::Microvm) => "choose a machine where microVMs run",
                    Some(EngineKind::Qemu | EngineKind::Unknown) | None => {
                        "install qemu-system-x86 and start host-runner again"
                    }
                },
            ),
            Refusal::NameTaken { name } => coded(ErrorCode::NameTaken).with("name", name.as_str()),
            Refusal::Draining
            | Refusal::Asleep
            | Refusal::PinnedElsewhere { .. }
            | Refusal::WrongHardware { .. }
            | Refusal::StorageMissing { .. }
            | Refusal::TooManyVcpusPromised { .. }
            | Refusal::TooBusy { .. }
            | Refusal::TagMissing { .. }
            | Refusal::TagForbidden { .. }
            | Refusal::SiteWrong { .. }
            | Refusal::SiteForbidden { .. }
            | Refusal::NotTogether { .. }
            | Refusal::NotApart { .. }
            | Refusal::BreaksRecovery { .. } => {
                coded(ErrorCode::PlacementRule).with("rule", refusal.to_string())
            }
        }
    }

    /// An error without details.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            details: BTreeMap::new(),
        }
    }

    /// Adds one fact.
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
    fn every_refusal_has_its_own_code_and_its_numbers() {
        let all = [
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
                    needed: Some(EngineKind::Microvm),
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
        for (refusal, code, facts) in all {
            let error = ApiError::of_refusal(&refusal, "no");
            assert_eq!((error.code, error.details.len()), (code, facts), "{refusal:?}");
        }
    }
}
