//! Persists download requests until they finish, so that the agent can resume them after a restart.

use std::path::Path;
use std::time::{Duration, SystemTime};

use api::DownloadImage;

use crate::images::manifest::{from_file_stem, to_file_stem};
use crate::sys::fs::file_error;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// How long the files of an abandoned download are retained.
pub(super) const RETENTION_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);

const REQUEST_FILE_SUFFIX: &str = ".json";

fn request_file(dir: &Path, image: &str) -> StateFile<DownloadImage> {
    StateFile::declare(
        dir.join(to_file_stem(image) + REQUEST_FILE_SUFFIX),
        1,
        OnCorruption::Discard,
        BackupClass::Operation,
    )
}

/// Persists a request. On failure the download still runs, but does not survive an agent restart.
pub(super) fn save(dir: &Path, image: &str, request: &DownloadImage) {
    let file = request_file(dir, image);
    let created = std::fs::create_dir_all(dir).map_err(file_error("create", dir));
    if let Err(error) = created.and_then(|()| file.save(request)) {
        tracing::warn!(%error, "cannot save a download request; it will not be resumed after a restart");
    }
}

/// Removes a persisted request.
pub(super) fn remove(dir: &Path, image: &str) {
    let file = request_file(dir, image);
    let path = file.path();
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "cannot remove a download request; it may run again after a restart");
        }
        _ => {}
    }
}

/// Removes files that have not been modified for [`RETENTION_PERIOD`].
pub(super) fn prune_stale(dir: &Path, now: SystemTime) {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()) {
        let modified = std::fs::metadata(&path).and_then(|metadata| metadata.modified());
        let age = modified
            .ok()
            .and_then(|modified| now.duration_since(modified).ok());
        if age.is_some_and(|age| age > RETENTION_PERIOD)
            && let Err(error) = std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path))
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove a stale download file");
        }
    }
}

/// Returns the unfinished requests with their image names.
pub(super) fn load_all(dir: &Path) -> Vec<(String, DownloadImage)> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let request = |entry: std::fs::DirEntry| {
        let name = entry.file_name();
        let image = from_file_stem(name.to_str()?.strip_suffix(REQUEST_FILE_SUFFIX)?);
        let request = request_file(dir, &image).load_or_log()?;
        Some((image, request))
    };
    entries.filter_map(request).collect()
}
