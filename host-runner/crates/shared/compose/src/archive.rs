//! Lists the files below a path of a project, and packs those that do not fit into the instance's record.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read as _, Write};
use std::path::{Path, PathBuf};

use api::stream_digest::StreamDigest;
use api::{ApiError, ErrorCode};
use tempfile::TempDir;

use crate::dockerignore::IgnoreRules;
use crate::folder_index::{ArchiveReference, Attributes, INDEX_FILE};
use crate::invocation::CHOSEN_FILE_MARKER;
use crate::paths::is_within;

/// The guest keeps the files twice, and receives them through its guest agent.
const BYTES_MAX: u64 = 1 << 30;
const ENTRIES_MAX: usize = 100_000;
const IGNORED_NAMES: [&str; 6] = [
    ".git",
    ".DS_Store",
    "Thumbs.db",
    "desktop.ini",
    CHOSEN_FILE_MARKER,
    INDEX_FILE,
];

/// A file, a directory or a symbolic link on this computer.
#[derive(Debug)]
pub(crate) struct Entry {
    pub local: PathBuf,
    pub metadata: Metadata,
}

/// Entries by their path in the project.
pub(crate) type Entries = BTreeMap<String, Entry>;

impl Entry {
    #[cfg(unix)]
    pub(crate) fn attributes(&self) -> Attributes {
        use std::os::unix::fs::MetadataExt as _;

        Attributes {
            mode: self.metadata.mode() & crate::folder_index::MODE_MASK,
            uid: self.metadata.uid(),
            gid: self.metadata.gid(),
        }
    }

    /// Windows cannot tell which files are programs, so Docker makes all of them executable there.
    #[cfg(not(unix))]
    pub(crate) fn attributes(&self) -> Attributes {
        Attributes {
            mode: 0o755,
            uid: 0,
            gid: 0,
        }
    }
}

/// Lists `local`, which is `name` in the project, and everything below it. Links are never followed.
pub(crate) fn scan(
    name: &str,
    local: &Path,
    ignored: &IgnoreRules,
    skipped: &[String],
) -> Result<Entries, ApiError> {
    let mut entries = Entries::new();
    let mut bytes = 0;
    let mut pending = vec![(name.to_owned(), local.to_owned())];

    while let Some((path, local)) = pending.pop() {
        let inner = path[name.len()..].trim_start_matches('/');
        let is_ignored = !inner.is_empty() && ignored.excludes(inner);
        let is_skipped = skipped.iter().any(|skipped| is_within(&path, skipped));
        if is_skipped || (is_ignored && !ignored.may_include_below(inner)) {
            continue;
        }

        let metadata = fs::symlink_metadata(&local).map_err(|error| unreadable(&local, &error))?;
        if metadata.is_dir() {
            pending.extend(children(&path, &local).map_err(|error| unreadable(&local, &error))?);
        }

        // Sockets and pipes belong to programs that run on this computer.
        let is_special = !(metadata.is_dir() || metadata.is_file() || metadata.is_symlink());
        if !is_ignored && !is_special && !path.is_empty() {
            bytes += content_bytes(&metadata);
            entries.insert(path, Entry { local, metadata });
            check_size(name, bytes, entries.len())?;
        }
    }
    Ok(entries)
}

fn children(path: &str, local: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let mut children = Vec::new();
    for child in fs::read_dir(local)? {
        let child = child?;
        let name = child.file_name().into_string().map_err(|name| {
            io::Error::other(format!("the name {} is not UTF-8; rename it", name.display()))
        })?;

        if !IGNORED_NAMES.contains(&name.as_str()) {
            let path = if path.is_empty() {
                name
            } else {
                format!("{path}/{name}")
            };
            children.push((path, child.path()));
        }
    }
    Ok(children)
}

fn content_bytes(metadata: &Metadata) -> u64 {
    if metadata.is_file() { metadata.len() } else { 0 }
}

/// Fails if `entries` exceed the limits of an archive, and blames `name`.
pub(crate) fn check_total(name: &str, entries: &Entries) -> Result<(), ApiError> {
    let bytes = entries.values().map(|entry| content_bytes(&entry.metadata)).sum();
    check_size(name, bytes, entries.len())
}

fn check_size(name: &str, bytes: u64, entries: usize) -> Result<(), ApiError> {
    if bytes <= BYTES_MAX && entries <= ENTRIES_MAX {
        return Ok(());
    }

    let path = format!("./{name}");
    let message = format!(
        "with {path}, the project exceeds {} GiB or {ENTRIES_MAX} files; move data out of the folder, to a share or with \
         `millpondctl instance scp` later, and list what a build does not need in .dockerignore",
        BYTES_MAX >> 30
    );
    Err(ApiError::new(ErrorCode::AppFailed, message)
        .with("why", "folder_too_large")
        .with("path", path))
}

pub(crate) fn unreadable(path: &Path, cause: &dyn std::fmt::Display) -> ApiError {
    let path = path.display().to_string();
    ApiError::new(ErrorCode::BadLocalFile, format!("cannot use {path}: {cause}")).with("path", path)
}

/// A project's archive in a temporary file, which is deleted with this value.
#[derive(Debug)]
pub struct ProjectArchive {
    path: PathBuf,
    _dir: TempDir,
}

impl ProjectArchive {
    /// Packs the entries, and completes `reference`.
    pub(crate) fn pack(entries: &Entries, reference: &mut ArchiveReference) -> Result<Self, ApiError> {
        let failed = |error: io::Error| unreadable(&std::env::temp_dir(), &error);
        let dir = tempfile::tempdir().map_err(failed)?;
        let unnamed = dir.path().join("archive");

        let file = BufWriter::new(File::create(&unnamed).map_err(failed)?);
        let mut builder = tar::Builder::new(DigestingWriter(file, StreamDigest::default()));
        for (path, entry) in entries {
            append(&mut builder, path, entry).map_err(|error| unreadable(&entry.local, &error))?;
        }
        let DigestingWriter(mut file, digest) = builder.into_inner().map_err(failed)?;
        file.flush().map_err(failed)?;
        drop(file);

        reference.digest = digest.to_string();
        let path = dir.path().join(reference.file_name());
        fs::rename(&unnamed, &path).map_err(failed)?;
        Ok(Self { path, _dir: dir })
    }

    /// Returns the file, if it is the archive that `reference` means.
    pub fn path_of(&self, reference: &ArchiveReference) -> Option<&Path> {
        self.path.ends_with(reference.file_name()).then_some(&self.path)
    }
}

fn append(builder: &mut tar::Builder<impl Write>, path: &str, entry: &Entry) -> io::Result<()> {
    let Attributes { mode, uid, gid } = entry.attributes();
    let modified = entry.metadata.modified()?.duration_since(std::time::UNIX_EPOCH);

    let mut header = tar::Header::new_gnu();
    header.set_mode(mode);
    header.set_uid(uid.into());
    header.set_gid(gid.into());
    header.set_mtime(modified.unwrap_or_default().as_secs());
    header.set_size(content_bytes(&entry.metadata));

    if entry.metadata.is_symlink() {
        header.set_entry_type(tar::EntryType::Symlink);
        return builder.append_link(&mut header, path, fs::read_link(&entry.local)?);
    }
    if entry.metadata.is_dir() {
        header.set_entry_type(tar::EntryType::Directory);
        return builder.append_data(&mut header, path, io::empty());
    }

    // The header has the size already, so any other length would damage the archive.
    let mut content = File::open(&entry.local)?.take(entry.metadata.len());
    header.set_entry_type(tar::EntryType::Regular);
    builder.append_data(&mut header, path, &mut content)?;

    let after = content.get_ref().metadata()?;
    if content.limit() > 0
        || after.len() != entry.metadata.len()
        || after.modified()? != entry.metadata.modified()?
    {
        return Err(io::Error::other(
            "it changed while it was read; stop the program that writes it",
        ));
    }
    Ok(())
}

struct DigestingWriter<W>(W, StreamDigest);

impl<W: Write> Write for DigestingWriter<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let written = self.0.write(data)?;
        self.1.update(&data[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
