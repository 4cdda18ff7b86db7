//! The image catalogue, and image downloads and uploads.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::Mib;
use crate::ApiError;

/// An operating system image that a host downloads on demand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CatalogueImage {
    /// Image name for use in a spec, such as `debian-13`.
    pub name: String,
    /// Display name, such as `Debian 13`.
    pub title: String,
    /// The distribution's documented default user.
    pub user: String,
    /// Minimum memory needed to boot.
    pub memory_min_mib: Mib,
    /// Recommended memory size.
    pub memory_mib: Mib,
    /// Recommended disk size.
    pub disk_mib: Mib,
}

/// Phase of an image download.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum DownloadStep {
    /// Queued behind other downloads.
    Waiting,
    /// Looking up the distribution's newest build.
    Finding,
    /// Receiving the file.
    Receiving,
    /// Verifying the file's checksum.
    Checking,
    /// Importing the file as an image.
    Importing,
    /// Failed; see `problem`.
    Failed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Status of an image download.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ImageDownload {
    /// Image name.
    pub image: String,
    /// Display name.
    pub title: String,
    /// Current phase.
    pub step: DownloadStep,
    /// Progress of the current phase from 0 to 100, if known.
    pub percent: Option<u8>,
    /// Amount received so far.
    pub received_mib: Mib,
    /// Total size, if known.
    pub total_mib: Option<Mib>,
    /// Transfer rate in KiB/s. Present only while receiving.
    pub kib_per_second: Option<u32>,
    /// Estimated time remaining at the current rate, in seconds.
    pub seconds_left: Option<u32>,
    /// Why the download failed, or why it is waiting for an automatic retry.
    pub problem: Option<ApiError>,
}

/// Maximum size of an uploaded chunk, in bytes.
pub const CHUNK_BYTES_MAX: usize = 8 << 20;

/// Position of a chunk within an uploaded file. Query parameters of `POST /v1/downloads/{image}/file`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct UploadChunk {
    /// Byte offset of the chunk.
    pub at: u64,
    /// File size, in bytes.
    pub total: u64,
    /// SHA-256 or SHA-512 of the file in hex, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// Display name. Defaults to the image name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// ID of the upload, chosen by the client and the same in all its chunks. An upload with an ID takes over from an
    /// unfinished one at once. One without must wait until that has been cancelled, or idle for a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upload: Option<Uuid>,
    /// Whether to replace the pool's image of this name. Absent means false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[param(required = false)]
    pub replace: bool,
    /// The distributor's version string, if the file is a build of the catalogue image. All users may use such an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
}

/// Body of `PUT /v1/downloads/{image}`. An empty object downloads the newest build of the catalogue image
/// with that name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct DownloadImage {
    /// HTTPS URL to download. Absent for a catalogue image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub address: Option<String>,
    /// ID of an instance on this host whose disk becomes the image. The instance must be stopped unless
    /// `snapshot` is set. Cannot be combined with `address` or `digest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub instance: Option<Uuid>,
    /// ID of the instance's snapshot to create the image from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub snapshot: Option<Uuid>,
    /// SHA-256 or SHA-512 of the file in hex, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub digest: Option<String>,
    /// Display name. Defaults to the image name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub title: Option<String>,
    /// Whether to replace the pool's image of this name. Absent means false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub replace: bool,
}

/// Body of `POST /v1/downloads/{image}/upload`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ImageFromUpload {
    /// ID of an upload below `/v1/imports/uploads`.
    pub upload: Uuid,
    /// Name of a complete file of that upload.
    pub file: String,
    /// Whether to replace the pool's image of this name. Absent means false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub replace: bool,
}
