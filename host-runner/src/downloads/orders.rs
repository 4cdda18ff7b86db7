//! What people have asked for, written down until it is there.

use std::path::Path;
use std::time::{Duration, SystemTime};

use api::DownloadImage;

use crate::files::failed;
use crate::state_file::{OnCorruption, StateFile};

/// How long it is kept what came in for a download that was called off.
const KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Ends the name of an order.
const END: &str = ".json";

fn order_file(folder: &Path, image: &str) -> StateFile<DownloadImage> {
    StateFile::new(folder.join(format!("{image}{END}")), 1, OnCorruption::Discard)
}

/// Writes an order down. One that cannot be is carried out all the same, by this agent.
pub(super) fn keep(folder: &Path, image: &str, order: &DownloadImage) {
    let file = order_file(folder, image);
    let created = std::fs::create_dir_all(folder).map_err(failed("create", folder));
    if let Err(error) = created.and_then(|()| file.save(order)) {
        tracing::warn!(%error, "a download is forgotten when the agent ends");
    }
}

/// Forgets an order.
pub(super) fn forget(folder: &Path, image: &str) {
    let file = order_file(folder, image);
    let path = file.path();
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "a download may begin again with the next agent");
        }
        _ => {}
    }
}

/// Removes what nobody has gone on with for a week.
pub(super) fn sweep(folder: &Path, now: SystemTime) {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()) {
        let changed = std::fs::metadata(&path).and_then(|metadata| metadata.modified());
        let age = changed.ok().and_then(|changed| now.duration_since(changed).ok());
        if age.is_some_and(|age| age > KEPT)
            && let Err(error) = std::fs::remove_file(&path)
        {
            tracing::warn!(path = %path.display(), %error, "what is left of a download stays");
        }
    }
}

/// The orders that no agent has carried out.
pub(super) fn kept(folder: &Path) -> Vec<(String, DownloadImage)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let order = |entry: std::fs::DirEntry| {
        let name = entry.file_name();
        let image = name.to_str()?.strip_suffix(END)?.to_owned();
        let order = order_file(folder, &image).load_or_log()?;
        Some((image, order))
    };
    entries.filter_map(order).collect()
}
