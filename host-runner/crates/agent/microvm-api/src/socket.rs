//! Routes, request bodies and response bodies of the control socket.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::DiskFormat;

/// Maximum number of files below a disk's top layer, at launch and in a [`BackingChainRequest`]. No request
/// has more file descriptors attached.
pub const BACKING_FILES_MAX: usize = 23;

/// An endpoint of the control socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// Returns the VM's identity and status as a [`VmInfo`].
    Machine,
    /// Pauses the vCPUs. Returns a [`VmStatus`], as the routes below do unless noted.
    Pause,
    /// Resumes the vCPUs.
    Resume,
    /// Presses the ACPI power button.
    Stop,
    /// Exits the VMM immediately. Returns an [`ExitReason`](crate::ExitReason).
    Kill,
    /// Writes a snapshot. Takes a [`SnapshotRequest`] and returns a [`SnapshotInfo`]. If exactly one file
    /// descriptor is attached (`SCM_RIGHTS`), the snapshot is written to that new file.
    Snapshots,
    /// Inflates or deflates the balloon. Takes a [`BalloonRequest`].
    Balloon,
    /// Enlarges a disk. Takes a [`DiskRequest`].
    Disks,
    /// Freezes a disk's top layer and redirects writes to a new overlay. Takes an [`OverlayRequest`], with
    /// the overlay attached as the only file descriptor (`SCM_RIGHTS`).
    Overlays,
    /// Returns device statistics.
    Stats,
    /// Streams one [`VmEvent`](crate::VmEvent) per line, with empty lines as keep-alives.
    Events,
    /// Replaces the files below a disk's top layer. Takes a [`BackingChainRequest`], with the files attached
    /// as file descriptors (`SCM_RIGHTS`). An older VMM responds with [`ErrorCode::NotFound`].
    BackingChains,
}

impl Route {
    /// Every route.
    pub const ALL: [Self; 12] = [
        Self::Machine,
        Self::Pause,
        Self::Resume,
        Self::Stop,
        Self::Kill,
        Self::Snapshots,
        Self::Balloon,
        Self::Disks,
        Self::Overlays,
        Self::Stats,
        Self::Events,
        Self::BackingChains,
    ];

    /// Returns the HTTP method.
    pub const fn method(self) -> &'static str {
        match self {
            Self::Machine | Self::Stats | Self::Events => "GET",
            Self::Pause | Self::Resume | Self::Stop | Self::Kill | Self::Snapshots | Self::Overlays => "POST",
            Self::Balloon | Self::Disks | Self::BackingChains => "PUT",
        }
    }

    /// Returns the request path.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Machine => "/v1/machine",
            Self::Pause => "/v1/pause",
            Self::Resume => "/v1/resume",
            Self::Stop => "/v1/stop",
            Self::Kill => "/v1/kill",
            Self::Snapshots => "/v1/snapshots",
            Self::Balloon => "/v1/balloon",
            Self::Disks => "/v1/disks",
            Self::Overlays => "/v1/overlays",
            Self::Stats => "/v1/stats",
            Self::Events => "/v1/events",
            Self::BackingChains => "/v1/backing-chains",
        }
    }
}

/// Response body of `GET /v1/machine`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmInfo {
    /// Properties fixed at startup.
    #[serde(flatten)]
    pub identity: VmIdentity,
    /// Current status.
    #[serde(flatten)]
    pub status: VmStatus,
}

/// Properties of a VM that never change while it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmIdentity {
    /// VM ID from the configuration.
    pub id: String,
    /// Number of vCPUs.
    pub vcpus: u8,
    /// Memory size in MiB.
    pub memory_mib: u32,
    /// VMM version.
    pub version: String,
}

/// Run state of a VM, and the cause of an automatic pause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmStatus {
    /// Current run state.
    pub state: RunState,
    /// ID of the disk that paused the VM because its writes ran out of space on the host. Resume the VM once
    /// space may be available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_disk: Option<String>,
}

/// Run state of a VM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// The vCPUs are running.
    Running,
    /// The vCPUs are paused. Unknown states also deserialize to this variant, so the guest is assumed not to
    /// be running.
    #[serde(other)]
    Paused,
}

/// Request body of `POST /v1/snapshots`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotRequest {
    /// Snapshot name, used as a subdirectory of the configured snapshot directory.
    pub name: String,
    /// Whether to save only the changes since the previous snapshot.
    #[serde(default)]
    pub incremental: bool,
}

/// Response body of `POST /v1/snapshots`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Directory of the snapshot. Empty if it was written to an attached file.
    pub directory: PathBuf,
    /// Whether it holds only the changes since the previous snapshot.
    pub incremental: bool,
    /// Amount of guest memory saved, in MiB, rounded up.
    pub memory_mib: u32,
}

/// Request body of `PUT /v1/balloon`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalloonRequest {
    /// Target size of the balloon in MiB.
    pub size_mib: u32,
}

/// Request body of `PUT /v1/disks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskRequest {
    /// Disk ID from the configuration.
    pub id: String,
    /// New size in MiB.
    pub size_mib: u32,
}

/// Request body of `POST /v1/overlays`.
///
/// The attached overlay must be an empty qcow2 version 3 image of the same size as the disk's current top
/// layer, and must name that layer and its format as its backing file. It must be open for reading and
/// writing, without `O_APPEND`, and with `O_DIRECT` only if the disk is `direct`. The client must close its
/// descriptor after the response, because the VMM's lock lasts as long as any descriptor refers to the same
/// open file description.
///
/// The request is idempotent: a client that missed the response can retry with the same file, and nothing
/// changes if it is already the top layer.
///
/// The VMM accepts a few more overlays than it could open at launch, so that a client can merge files and
/// send a [`BackingChainRequest`] afterwards. The client must keep the chain on disk within
/// [`BACKING_FILES_MAX`] backing files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OverlayRequest {
    /// Disk ID from the configuration.
    pub id: String,
}

/// Request body of `PUT /v1/backing-chains`.
///
/// The attached files replace all files below the disk's top layer, which the VMM then closes. They must form
/// a complete chain with the same contents as the current one; the VMM cannot verify the contents. Each must
/// be a regular file, open for reading only, and with `O_DIRECT` only if the disk is `direct`. Files that the
/// VMM already has open may be among them. The client must close its descriptors after the response, as for
/// an [`OverlayRequest`].
///
/// The request is idempotent, and is valid whether the VM is running or paused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackingChainRequest {
    /// Disk ID from the configuration.
    pub id: String,
    /// Format of each attached file, in the same order: uppermost first. At least one, and at most
    /// [`BACKING_FILES_MAX`].
    pub formats: Vec<DiskFormat>,
}

/// Response body of a request that failed or did not complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorResponse {
    /// Stable error code for programs.
    pub code: ErrorCode,
    /// Human-readable description.
    pub message: String,
}

/// Error codes of the control API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// The request or its body is malformed.
    BadRequest,
    /// The path does not exist.
    NotFound,
    /// The path does not support this method.
    MethodNotAllowed,
    /// The VMM is overloaded. The request was not executed and never will be.
    Busy,
    /// The request timed out, but is still being executed.
    Unfinished,
    /// The VMM is exiting.
    Ended,
    /// The request is invalid in the current run state.
    WrongState,
    /// The snapshot could not be written.
    SnapshotFailed,
    /// The VM has no balloon device.
    NoBalloon,
    /// The balloon size is out of range.
    OutOfRange,
    /// The VM has no such disk.
    NoDisk,
    /// The disk cannot grow to the requested size.
    CannotGrow,
    /// The disk does not support overlays, or rejected this one. It keeps its current top layer.
    CannotOverlay,
    /// The disk has no backing files, or rejected the new ones. It keeps its current files.
    CannotReopen,
    /// A code that this version does not recognize. Never sent by the VMM.
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_paths_are_versioned_and_unique() {
        for (index, route) in Route::ALL.into_iter().enumerate() {
            assert!(route.path().starts_with("/v1/"));
            assert!(
                Route::ALL[..index]
                    .iter()
                    .all(|other| other.path() != route.path())
            );
        }
    }

    #[test]
    fn vm_info_serializes_as_flat_object() {
        let json =
            r#"{"id":"x","vcpus":1,"memory_mib":64,"version":"0.1.0","state":"paused","full_disk":"disk"}"#;
        let info: VmInfo = serde_json::from_str(json).unwrap();
        assert_eq!(info.status.full_disk.as_deref(), Some("disk"));
        assert_eq!(serde_json::to_string(&info).unwrap(), json);
    }

    #[test]
    fn responses_from_newer_vmm_are_tolerated() {
        let json =
            r#"{"id":"x","vcpus":1,"memory_mib":64,"version":"9","state":"migrating","since":"today"}"#;
        let info: VmInfo = serde_json::from_str(json).unwrap();
        assert_eq!(info.status.state, RunState::Paused);
        let response: ErrorResponse =
            serde_json::from_str(r#"{"code":"too_hot","message":"it burns"}"#).unwrap();
        assert_eq!(response.code, ErrorCode::Unknown);
    }

    #[test]
    fn request_with_unknown_field_is_rejected() {
        assert!(serde_json::from_str::<SnapshotRequest>(r#"{"name":"a"}"#).is_ok());
        assert!(serde_json::from_str::<SnapshotRequest>(r#"{"name":"a","compress":true}"#).is_err());
    }
}
