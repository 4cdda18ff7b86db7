//! In-memory file tree of a package, written as a reproducible tar archive.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{self, Write as _};

use flate2::Compression;
use flate2::write::GzEncoder;
use md5::{Digest as _, Md5};
use tar::{Builder, EntryType, Header};

/// Fixed modification time (1 January 2026), so that the same binaries yield the same package.
const MTIME: u64 = 1_767_225_600;

enum Entry<'a> {
    File { mode: u32, bytes: Cow<'a, [u8]> },
    Link { to: String },
}

/// Files and symlinks by path, without a leading slash.
#[derive(Default)]
pub(crate) struct FileTree<'a>(BTreeMap<String, Entry<'a>>);

impl<'a> FileTree<'a> {
    /// Adds a file.
    pub(crate) fn file(mut self, path: &str, mode: u32, bytes: impl Into<Cow<'a, [u8]>>) -> Self {
        let bytes = bytes.into();
        self.0.insert(path.to_owned(), Entry::File { mode, bytes });
        self
    }

    /// Adds a symbolic link.
    pub(crate) fn link(mut self, path: &str, to: &str) -> Self {
        self.0.insert(path.to_owned(), Entry::Link { to: to.to_owned() });
        self
    }

    /// Writes a gzipped tar archive that includes all parent directories. Everything is owned by root.
    pub(crate) fn to_tar_gz(&self) -> io::Result<Vec<u8>> {
        let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        let dirs: BTreeSet<&str> = self.0.keys().flat_map(|path| parent_dirs(path)).collect();
        append(&mut archive, EntryType::Directory, "./", 0o755, &[])?;
        for dir in dirs {
            append(
                &mut archive,
                EntryType::Directory,
                &format!("./{dir}/"),
                0o755,
                &[],
            )?;
        }
        for (path, entry) in &self.0 {
            let path = format!("./{path}");
            match entry {
                Entry::File { mode, bytes } => append(&mut archive, EntryType::Regular, &path, *mode, bytes)?,
                Entry::Link { to } => {
                    let mut header = header(EntryType::Symlink, 0o777, 0);
                    archive.append_link(&mut header, &path, to)?;
                }
            }
        }
        let mut compressed = archive.into_inner()?.finish()?;
        compressed.flush()?;
        Ok(compressed)
    }

    /// Returns the files' checksums in `md5sum` format, for `dpkg --verify`.
    pub(crate) fn md5_sums(&self) -> String {
        let mut text = String::new();
        for (path, entry) in &self.0 {
            if let Entry::File { bytes, .. } = entry {
                for byte in Md5::digest(bytes) {
                    let _infallible = write!(text, "{byte:02x}");
                }
                let _infallible = writeln!(text, "  {path}");
            }
        }
        text
    }

    pub(crate) fn installed_size_kib(&self) -> usize {
        let size = |entry: &Entry| match entry {
            Entry::File { bytes, .. } => bytes.len().div_ceil(1024),
            Entry::Link { .. } => 1,
        };
        self.0.values().map(size).sum()
    }
}

/// Returns the parent directories of a path, outermost first.
fn parent_dirs(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(at, _)| path.get(..at))
}

fn header(kind: EntryType, mode: u32, bytes: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(bytes as u64);
    header.set_mtime(MTIME);
    header.set_uid(0);
    header.set_gid(0);
    header
}

fn append(
    archive: &mut Builder<impl io::Write>,
    kind: EntryType,
    path: &str,
    mode: u32,
    bytes: &[u8],
) -> io::Result<()> {
    archive.append_data(&mut header(kind, mode, bytes.len()), path, bytes)
}
