//! The paths and headers of restic's REST protocol. Source: restic's manual, "REST backend", version 2.

use axum::http::HeaderMap;
use axum::http::header::RANGE;

/// Size limit for a pack file. restic writes 16 MiB packs by default, but can be configured to write larger
/// ones.
const PACK_BYTES_MAX: u64 = 160 << 20;
/// Size limit for every other repository file.
const OTHER_BYTES_MAX: u64 = 64 << 20;
/// Media type of a restic file listing that includes sizes.
pub const LIST_MEDIA_TYPE: &str = "application/vnd.x.restic.rest.v2";
/// The file types of a restic repository, except `config`.
pub const FILE_KINDS: [&str; 5] = ["data", "keys", "locks", "snapshots", "index"];

/// The resource that a restic REST request addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResticResource {
    /// The repository itself.
    Repository,
    /// The listing of all files of one kind.
    List(&'static str),
    File(ResticFile),
}

/// A validated path of a repository file, with the constraints on its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResticFile {
    /// Path relative to the repository, in the layout of restic's local backend.
    pub(super) path: String,
    /// Expected SHA-256 of the content, which is also the file name. `None` for `config`.
    pub(super) digest: Option<String>,
    pub(super) bytes_max: u64,
}

impl ResticResource {
    /// Parses the request path after the repository's URL. Returns `None` for a path that no repository can
    /// contain.
    pub fn parse(path: &str) -> Option<Self> {
        let kind = |name: &str| FILE_KINDS.into_iter().find(|kind| *kind == name);
        match path.split('/').collect::<Vec<_>>().as_slice() {
            [""] => Some(Self::Repository),
            ["config"] => Some(Self::File(ResticFile {
                path: "config".to_owned(),
                digest: None,
                bytes_max: OTHER_BYTES_MAX,
            })),
            [name, ""] => kind(name).map(Self::List),
            [name, file] => {
                let (kind, is_hex_digit) =
                    (kind(name)?, |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
                if file.len() != 64 || !file.bytes().all(is_hex_digit) {
                    return None;
                }
                let (path, bytes_max) = match kind {
                    "data" => (format!("data/{}/{file}", file.get(..2)?), PACK_BYTES_MAX),
                    kind => (format!("{kind}/{file}"), OTHER_BYTES_MAX),
                };
                Some(Self::File(ResticFile {
                    path,
                    digest: Some((*file).to_owned()),
                    bytes_max,
                }))
            }
            _ => None,
        }
    }
}

/// Parses the `Range` forms that restic sends, `bytes=2-5` and `bytes=2-`, into an offset and an optional
/// length.
pub fn parse_range(headers: &HeaderMap) -> Option<(u64, Option<u64>)> {
    let (start, end) = headers
        .get(RANGE)?
        .to_str()
        .ok()?
        .strip_prefix("bytes=")?
        .split_once('-')?;
    let start: u64 = start.parse().ok()?;
    match end {
        "" => Some((start, None)),
        end => {
            let last: u64 = end.parse().ok()?;
            Some((start, Some(last.checked_sub(start)?.saturating_add(1))))
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn parses_closed_and_open_ended_ranges() {
        let parse = |text: &'static str| {
            parse_range(&HeaderMap::from_iter([(RANGE, HeaderValue::from_static(text))]))
        };
        assert_eq!(parse("bytes=2-5"), Some((2, Some(4))));
        assert_eq!(parse("bytes=7-"), Some((7, None)));
        for invalid in [
            "bytes=-5",
            "bytes=5-2",
            "bytes=1-2,4-5",
            "lines=1-2",
            "bytes=99999999999999999999-",
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
