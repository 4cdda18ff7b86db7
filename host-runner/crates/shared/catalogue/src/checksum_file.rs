//! Parser for the checksum files that distributions publish next to their images.

use crate::Digest;

/// Returns the file names and digests in a checksum file.
///
/// Accepts `DIGEST  NAME` and `DIGEST *NAME` as written by sha256sum(1), and `SHA256 (NAME) = DIGEST`. Other
/// lines, such as comments, sizes and signatures, are ignored.
pub(crate) fn checksum_entries(text: &str) -> impl Iterator<Item = (&str, Digest)> {
    text.lines()
        .filter_map(|line| parse_gnu_line(line).or_else(|| parse_bsd_line(line)))
}

/// Returns the digest of `file` from a checksum file, which may also consist of just one digest.
pub(crate) fn find_digest(text: &str, file: &str) -> Option<Digest> {
    let bare_digest = || text.trim().parse().ok();
    checksum_entries(text)
        .find_map(|(name, digest)| (name == file).then_some(digest))
        .or_else(bare_digest)
}

fn parse_gnu_line(line: &str) -> Option<(&str, Digest)> {
    let (digest, name) = line.trim().split_once(char::is_whitespace)?;
    let name = name.trim_start();
    let name = name.strip_prefix('*').unwrap_or(name);
    Some((base_name(name), digest.parse().ok()?))
}

fn parse_bsd_line(line: &str) -> Option<(&str, Digest)> {
    let (name, digest) = line.split_once('(')?.1.rsplit_once(')')?;
    let digest = digest.trim_start().strip_prefix('=')?;
    Some((base_name(name), digest.trim().parse().ok()?))
}

fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_every_checksum_format() {
        let (a, b) = ("a".repeat(64), "B".repeat(128));
        let list = format!(
            "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n# one.qcow2: 645988352 bytes\nSHA256 (one.qcow2) = {a}\n{a} *two.img\n{b}  ./three.qcow2\r\n\
             -----BEGIN PGP SIGNATURE-----\n"
        );
        assert_eq!(find_digest(&list, "one.qcow2"), Some(Digest::Sha256(a.clone())));
        assert_eq!(find_digest(&list, "two.img"), Some(Digest::Sha256(a)));
        let long = Some(Digest::Sha512("b".repeat(128)));
        assert_eq!(find_digest(&list, "three.qcow2"), long);
        assert_eq!(find_digest(&list, "four"), None);
        assert_eq!(find_digest(&format!("{b}\n"), "whatever"), long);
        assert_eq!(checksum_entries(&list).count(), 3);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]
        #[test]
        fn parser_never_panics(text in "(?s).{0,200}") {
            let _ = find_digest(&text, "x");
        }
    }
}
