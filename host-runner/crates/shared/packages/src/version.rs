//! Comparison of release versions.

/// Returns whether `version` precedes `than`. An unparsable version precedes every valid one.
pub fn is_older(version: &str, than: &str) -> bool {
    parse_version(version) < parse_version(than)
}

/// Returns the numbers of a version such as `0.2.0-rc.1`, without its suffix.
pub fn parse_version(version: &str) -> Option<Vec<u32>> {
    let release = version.split(['-', '+']).next()?;
    release.split('.').map(|part| part.parse().ok()).collect()
}
