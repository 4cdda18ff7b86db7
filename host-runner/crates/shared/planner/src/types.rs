//! Basic value types: sizes, hypervisor kinds and image availability.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// A size in MiB (2^20 bytes).
///
/// Serialized as a plain JSON number; a `u32` covers 4 PiB and is exact in every JSON parser.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, ToSchema, TS,
)]
#[serde(transparent)]
pub struct Mib(pub u32);

impl Mib {
    /// Zero MiB.
    pub const ZERO: Self = Self(0);

    /// Returns the size in bytes.
    pub fn bytes(self) -> u64 {
        u64::from(self.0) << 20
    }

    /// Converts from bytes, rounding down and saturating at `u32::MAX`.
    pub fn floor_from_bytes(bytes: u64) -> Self {
        Self(u32::try_from(bytes >> 20).unwrap_or(u32::MAX))
    }

    /// Converts from bytes, rounding up and saturating at `u32::MAX`.
    pub fn ceil_from_bytes(bytes: u64) -> Self {
        Self(u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX))
    }

    /// Subtracts `other`, saturating at zero.
    #[must_use]
    pub fn saturating_sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }

    /// Adds `other`, saturating at `u32::MAX`.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl std::iter::Sum for Mib {
    fn sum<I: Iterator<Item = Self>>(iter: I) -> Self {
        iter.fold(Self::ZERO, Self::saturating_add)
    }
}

/// Formats as MiB below 1 GiB, otherwise as GiB with at most one decimal ("512 MiB", "2.5 GiB", "64 GiB").
impl fmt::Display for Mib {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 < 1024 {
            return write!(f, "{} MiB", self.0);
        }
        let tenths = (u64::from(self.0) * 10) >> 10;
        match (tenths / 10, tenths % 10) {
            (gib, 0) => write!(f, "{gib} GiB"),
            (gib, fraction) => write!(f, "{gib}.{fraction} GiB"),
        }
    }
}

/// The hypervisor that runs a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = EngineKind)]
pub enum HypervisorKind {
    /// QEMU, controlled over QMP.
    Qemu,
    /// The microVM VMM, one small process per guest.
    Microvm,
    /// A hypervisor added in a later version. Invalid in files, but may appear in an agent's response.
    #[serde(skip_deserializing)]
    Unknown,
}

/// Whether an image on a host is usable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ImageState {
    /// The image is complete and its files match the digests in its manifest.
    Ready,
    /// A file is missing or does not match its digest.
    Corrupt,
    /// A state added in a later version, treated as unusable. Invalid in files, but may appear in an agent's
    /// response.
    #[serde(skip_deserializing)]
    Unknown,
}

/// An image on a host, as seen by the scheduler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImageAvailability {
    /// Image name, such as `tiny-linux`.
    pub name: String,
    /// Whether the image is usable.
    pub state: ImageState,
}
