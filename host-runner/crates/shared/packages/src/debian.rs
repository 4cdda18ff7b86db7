//! The container format of Debian binary packages. Source: deb(5).

use std::io;

use crate::Platform;
use crate::tree::FileTree;

const AR_MAGIC: &[u8] = b"!<arch>\n";
const AR_HEADER_BYTES: usize = 60;

/// Metadata, maintainer scripts and files of a Debian package.
pub(crate) struct DebianPackage<'a> {
    pub(crate) name: &'a str,
    pub(crate) version: &'a str,
    pub(crate) platform: Platform,
    /// Additional lines of the control file, each terminated by a newline.
    pub(crate) control: String,
    /// Maintainer scripts such as `postinst`, as pairs of name and content.
    pub(crate) scripts: &'a [(&'a str, &'a str)],
    pub(crate) files: FileTree<'a>,
}

impl DebianPackage<'_> {
    /// Serializes the package as a `.deb` file.
    pub(crate) fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let Self {
            name,
            version,
            platform,
            control,
            scripts,
            files,
        } = self;
        let control = format!(
            "Package: {name}\nVersion: {version}\nArchitecture: {}\nMaintainer: Millpond\nInstalled-Size: {}\nSection: admin\n\
             Priority: optional\n{control}",
            platform.name(),
            files.installed_size_kib()
        );
        let control_files = FileTree::default()
            .file("control", 0o644, control.into_bytes())
            .file("md5sums", 0o644, files.md5_sums().into_bytes());
        let control_files = scripts.iter().fold(control_files, |control_files, (name, text)| {
            control_files.file(name, 0o755, text.as_bytes())
        });
        // Every dpkg supports gzip, whereas even Debian 11's lacks zstd.
        let mut package = AR_MAGIC.to_vec();
        append_ar_member(&mut package, "debian-binary", b"2.0\n");
        append_ar_member(&mut package, "control.tar.gz", &control_files.to_tar_gz()?);
        append_ar_member(&mut package, "data.tar.gz", &files.to_tar_gz()?);
        Ok(package)
    }
}

/// Appends a file to an `ar` archive: a 60-byte header, then the content padded to an even length.
fn append_ar_member(archive: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    let header = format!(
        "{name:<16}{:<12}{:<6}{:<6}{:<8}{:<10}`\n",
        0,
        0,
        0,
        100_644,
        bytes.len()
    );
    archive.extend_from_slice(header.as_bytes());
    archive.extend_from_slice(bytes);
    if bytes.len() % 2 == 1 {
        archive.push(b'\n');
    }
}

/// Returns the content of a file in an `ar` archive, or `None` if the archive lacks it or is cut short.
pub(crate) fn find_ar_member<'a>(archive: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut rest = archive.strip_prefix(AR_MAGIC)?;
    loop {
        let (header, body) = rest.split_at_checked(AR_HEADER_BYTES)?;
        let header = std::str::from_utf8(header).ok()?;
        let size: usize = header.get(48..58)?.trim().parse().ok()?;

        // GNU ar ends a name with a slash.
        if header.get(..16)?.trim_end().trim_end_matches('/') == name {
            return body.get(..size);
        }
        rest = body.get(size.checked_next_multiple_of(2)?..)?;
    }
}
