//! One build of an image, and how builds are named and ordered.

use url::Url;

use crate::Digest;

/// One build of an image. Builds are immutable and are removed after a few months.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Build {
    /// URL of the image file.
    pub address: Url,
    /// The distribution's version string, such as `20250210-2019`.
    pub version: String,
    /// The published digest, if any.
    pub digest: Option<Digest>,
}

pub(crate) fn file_name(address: &Url) -> String {
    let mut parts = address.path_segments().into_iter().flatten();
    parts.next_back().unwrap_or_default().to_owned()
}

/// Splits a version into numbers for comparison, so that 3.9 sorts before 3.24.
pub(crate) fn version_key(version: &str) -> Vec<u64> {
    let digits = version.split(|character: char| !character.is_ascii_digit());
    digits.filter_map(|number| number.parse().ok()).collect()
}
