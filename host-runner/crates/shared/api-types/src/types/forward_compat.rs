//! Forward-compatible deserialization of enum values that a newer version may add.
//!
//! Enums defined in this crate have a `#[serde(other)]` variant for this. Enums shared with the planner's
//! input files stay closed, so that typos in a file are reported; responses read them with
//! [`value_or_unknown`] instead.

use planner::inventory::{Affinity, AffinityKind, AffinityTarget, Mobility};
use planner::{HypervisorKind, ImageState};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

/// A type with a fallback value for variants added in a newer version.
pub(super) trait HasUnknown {
    /// The fallback value.
    const UNKNOWN: Self;
}

impl HasUnknown for HypervisorKind {
    const UNKNOWN: Self = Self::Unknown;
}
impl HasUnknown for ImageState {
    const UNKNOWN: Self = Self::Unknown;
}
impl HasUnknown for Mobility {
    const UNKNOWN: Self = Self::Unknown;
}
impl HasUnknown for Affinity {
    const UNKNOWN: Self = Self {
        kind: AffinityKind::Apart,
        target: AffinityTarget::Unknown,
        hard: true,
    };
}

#[derive(Deserialize)]
#[serde(untagged)]
enum MaybeKnown<T> {
    Known(T),
    Unknown(IgnoredAny),
}

impl<T: HasUnknown> MaybeKnown<T> {
    fn or_unknown(self) -> T {
        match self {
            Self::Known(value) => value,
            Self::Unknown(IgnoredAny) => T::UNKNOWN,
        }
    }
}

/// Deserializes a value, falling back to [`HasUnknown::UNKNOWN`] if it is not recognized.
pub(super) fn value_or_unknown<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + HasUnknown,
{
    MaybeKnown::deserialize(deserializer).map(MaybeKnown::or_unknown)
}

/// Deserializes a list, falling back to [`HasUnknown::UNKNOWN`] for each item that is not recognized.
pub(super) fn values_or_unknown<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + HasUnknown,
{
    let items = Vec::<MaybeKnown<T>>::deserialize(deserializer)?;
    Ok(items.into_iter().map(MaybeKnown::or_unknown).collect())
}
