//! Images from which instances are created.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

use super::forward_compat::value_or_unknown;
use super::{ImageState, Mib, Timestamp};

/// A read-only, content-addressed image on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are independent members of a JSON object"
)]
pub struct Image {
    /// Image name for use in a spec, such as `tiny-linux`.
    pub name: String,
    /// Display name, such as `Tiny Linux`.
    pub title: String,
    /// One-line description.
    pub summary: String,
    /// SHA-256 of the manifest, in lower-case hex. Equal digests identify the same image on any host.
    pub digest: String,
    /// Total size of the image's files.
    pub size_mib: Mib,
    /// Minimum memory needed to boot.
    pub memory_min_mib: Mib,
    /// Minimum disk size of an instance, which is the size of the image's disk. 0 if the image needs no disk.
    pub disk_min_mib: Mib,
    /// Whether the image includes a kernel for direct boot, which microVMs require. Otherwise it boots
    /// through the disk's boot loader, on QEMU only.
    pub has_kernel: bool,
    /// Whether the image is an installation CD. Its instances get a blank disk and a graphical screen. Absent
    /// means false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_installer: bool,
    /// Whether the image is a CD that does not boot, such as a driver CD. It can be put in a CD drive, but no
    /// instance can be created from it. Absent means false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_data_cd: bool,
    /// Whether an image with a kernel runs the scripts and checks of a lab, as Tiny Linux does since release 0.4.0.
    /// Absent means false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_lab_agent: bool,
    /// For a container image: its digest in the registry, or that of its configuration if it came from an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub container_digest: Option<String>,
    /// Whether the image is usable.
    #[serde(deserialize_with = "value_or_unknown")]
    pub state: ImageState,
    /// Why the image is unusable, and how to fix it. Absent if it is usable.
    pub problem: Option<String>,
    /// Download source. Absent for catalogue images and for images that other hosts cannot download.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub origin: Option<ImageOrigin>,
    /// When the image was built or imported.
    pub created_at: Timestamp,
}

/// The public URL and checksum of an image file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct ImageOrigin {
    /// HTTPS URL.
    pub address: String,
    /// SHA-256 or SHA-512 of the file, in hex.
    pub digest: String,
}
